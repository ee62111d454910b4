//! Stores as nothing but the sizes of their files.

use base::{Entropy, SeededEntropy};

use super::*;

const FLUSH_BYTES: u64 = 32 << 20;
const VAST: u64 = u64::MAX;

fn file(bytes: u64) -> Size {
    Size { bytes, garbage: 0 }
}

/// Of a flush, with so many sixteenths of garbage.
fn littered(sixteenths: u64) -> Size {
    Size { bytes: FLUSH_BYTES, garbage: FLUSH_BYTES / 16 * sixteenths }
}

/// On a disk that has nothing else.
fn chosen(files: &[Size], total: u64) -> Option<Range<usize>> {
    chosen_with(DiskReserve::Automatic, files, total)
}

fn chosen_with(reserve: DiskReserve, files: &[Size], total: u64) -> Option<Range<usize>> {
    let store = Size::of_all(files);
    choose(files, Limits::new(store, Space { free: total - store.bytes, total }, reserve))
}

#[derive(Default)]
struct Store {
    files: Vec<Size>,
    merged_bytes: u64,
    files_max: usize,
    bytes_max: u64,
}

impl Store {
    /// The oldest bytes beyond `kept` become garbage.
    fn flush(&mut self, bytes: u64, kept: u64, total: u64) {
        self.files.insert(0, file(bytes));
        let mut left = kept;
        for file in &mut self.files {
            file.garbage = file.bytes - file.live().min(left);
            left -= file.live();
        }
        while let Some(range) = chosen(&self.files, total) {
            let written = Size::of_all(&self.files[range.clone()]).live();
            self.merged_bytes += written;
            self.bytes_max = self.bytes_max.max(Size::of_all(&self.files).bytes + written);
            self.files.splice(range, (written > 0).then_some(file(written)));
        }
        self.files_max = self.files_max.max(self.files.len());
    }
}

#[test]
fn rows_are_written_again_once_for_each_factor_of_eight() {
    // Whatever the size of flushes, and although no two are the same.
    for mean in (16..=128).step_by(8).map(|mebibytes| mebibytes << 20) {
        let (mut store, entropy) = (Store::default(), SeededEntropy::new(mean));
        (0..512).for_each(|_| store.flush(mean - mean / 8 + entropy.next_u64() % (mean / 4), VAST, VAST));
        assert_eq!((store.files.len(), store.files_max), (1, 3 * 7));
        assert_eq!(store.merged_bytes, 3 * store.files[0].bytes);
    }
}

#[test]
fn a_store_that_is_older_than_its_retention_does_with_a_third_more_room() {
    for flushes in [30, 64, 100, 300, 512, 1000, 4096] {
        let (mut store, kept) = (Store::default(), flushes * FLUSH_BYTES);
        let room = kept + kept / 3;
        let total = room + DiskReserve::Automatic.ample_again(room);
        (0..4 * flushes).for_each(|_| store.flush(FLUSH_BYTES, kept, total));
        let (times, Store { bytes_max, files_max, .. }) = (store.merged_bytes as f64 / (4 * kept) as f64, store);
        assert!(bytes_max <= room, "{flushes}: {bytes_max} of {room}");
        assert!(files_max <= 32 && times <= (flushes as f64).log(8.0) + 0.5, "{flushes}: {files_max}, {times}");
    }
}

#[test]
fn neighbours_of_like_size_are_merged() {
    let (big, small) = (file(FLUSH_BYTES), file(100));
    let mut files = [big, small].repeat(7);
    assert_eq!(chosen(&files, VAST), None);
    files.push(big);
    assert_eq!(chosen(&files, VAST), Some(0..15), "with what is between them");
    let mut files = vec![small; 8];
    files.insert(3, big);
    assert_eq!(chosen(&files, VAST), None, "a big one is not written again for small ones");
    files.extend([small; 3]);
    assert_eq!(chosen(&files, VAST), Some(4..12));
}

#[test]
fn a_setback_ends_with_more_room_or_less_to_keep_or_time() {
    let flushes = |bytes, free| {
        let mut setback = Setback::new(file(8000), file(8000), 800);
        (1..1000).find(|_| setback.is_over(file(bytes), free))
    };
    assert_eq!([flushes(8000, 900), flushes(7000, 800), flushes(7100, 899)], [1, 1, SETBACK_LOOKS].map(Some));
    assert!(Setback::new(file(400), file(8000), 800).is_over(file(8000), 800));
}

#[test]
fn a_merge_that_fits_only_by_its_estimate_is_not_tried_again_at_once() {
    let merged = Size { bytes: 8000, garbage: 7900 };
    assert!(!Setback::new(merged, merged, 800).is_over(merged, 800));
}

#[test]
fn a_disk_is_full_by_the_reserve_of_the_node_or_else_by_the_automatic_one() {
    let on =
        |percent, flushes| chosen_with(DiskReserve::Percent(percent), &[0, 4, 0].map(littered), flushes * FLUSH_BYTES);
    assert_eq!([on(0, 10), on(60, 10), on(0, 4)], [None, Some(1..2), Some(1..2)]);
}

#[test]
fn a_file_is_cleaned_sooner_when_the_store_is_littered_or_the_disk_full() {
    let on = |sixteenths: [u64; 3], total| chosen(&sixteenths.map(littered), total);
    assert_eq!([on([0, 13, 0], VAST), on([0, 14, 0], VAST)], [None, Some(1..2)]);
    assert_eq!([on([7, 9, 7], VAST), on([6, 12, 6], VAST)], [None, Some(1..2)]);
    assert_eq!([on([0, 3, 0], 4 * FLUSH_BYTES), on([0, 4, 0], 4 * FLUSH_BYTES)], [None, Some(1..2)]);
}

#[test]
fn neighbours_that_are_nearly_due_go_along() {
    assert_eq!(chosen(&[0, 0, 0, 11, 12, 14, 13, 11].map(littered), VAST), Some(4..7));
}

#[test]
fn one_that_fits_is_cleaned_before_a_better_one_that_does_not() {
    let files = [littered(8), Size { bytes: 8 * FLUSH_BYTES, garbage: 7 * FLUSH_BYTES }];
    assert_eq!([10, 11].map(|flushes| chosen(&files, flushes * FLUSH_BYTES)), [Some(0..1), Some(1..2)]);
}

#[test]
fn what_earlier_cleanings_have_left_goes_along_while_it_is_small() {
    let files = [littered(0), littered(16), file(FLUSH_BYTES / 10), file(100), file(FLUSH_BYTES / 10)];
    assert_eq!(chosen(&files, VAST), Some(1..4));
}
