//! What a start reads of large files, and that nothing depends on an outline being there or whole.

use std::ops::Range;
use std::sync::Arc;

use storage::{Batch, Disk, Kv, KvError, LsmConfig, LsmKv, MemoryDisk, OpenMode, PrefixExtractor, Scan};

/// A key is a run of four bytes, which is its date and its prefix, and one of its rows. A bare run has no date.
const PREFIXES: PrefixExtractor = PrefixExtractor {
    name: "outlined",
    prefix_of: |key| key.get(..4),
    date_of: |key| key.first_chunk().filter(|_| key.len() > 4).map(|run| u32::from_be_bytes(*run).into()),
    is_read_alone: |_, _| true,
    is_timeline: |name| name[2] < 2,
};
const ROWS_OF_RUN: u8 = 8;
const FEW: Range<u32> = 0..20;

/// Only the second filters of a few runs are held, and no leaf.
fn config() -> LsmConfig {
    LsmConfig {
        cache_bytes: 0,
        fence_cache_bytes: 0,
        filter_bytes_max: 63,
        outlined_bytes_min: 0,
        has_thread: false,
        prefixes: PREFIXES,
        ..LsmConfig::default()
    }
}

/// Like a version that knows no outlines.
fn plain() -> LsmConfig {
    LsmConfig { outlined_bytes_min: u64::MAX, ..config() }
}

fn open(disk: &MemoryDisk, config: LsmConfig) -> Result<LsmKv, KvError> {
    LsmKv::open(Arc::new(disk.clone()), config)
}

fn key(run: u32, row: u8) -> Vec<u8> {
    [&run.to_be_bytes()[..], &[row]].concat()
}

/// One more file. It hides the run before its own.
fn fill(disk: &MemoryDisk, config: LsmConfig, runs: Range<u32>) {
    let (kv, mut batch) = (open(disk, config).unwrap(), Batch::default());
    if let Some(before) = runs.start.checked_sub(1) {
        batch.delete_range(key(before, 0), key(before, u8::MAX));
    }
    runs.for_each(|run| (0..ROWS_OF_RUN).for_each(|row| batch.put(key(run, row), vec![row; 40])));
    kv.write(batch).and_then(|()| kv.checkpoint()).unwrap();
}

fn filled(config: LsmConfig, runs: Range<u32>) -> MemoryDisk {
    let disk = MemoryDisk::new();
    fill(&disk, config, runs);
    disk
}

/// Those of the runs that are there, by key and by prefix alike.
fn found(kv: &LsmKv, runs: Range<u32>) -> Result<Vec<u32>, KvError> {
    let mut found = Vec::new();
    for run in runs {
        let rows = kv.scan(&Scan::prefix(run.to_be_bytes().to_vec(), usize::MAX))?.len();
        let is_there = kv.get(&key(run, 1))?.is_some_and(|value| value == vec![1; 40]);
        assert_eq!(rows, if is_there { ROWS_OF_RUN.into() } else { 0 }, "of {run}");
        found.extend(is_there.then_some(run));
    }
    Ok(found)
}

fn names(disk: &MemoryDisk, suffix: &str) -> Vec<String> {
    disk.list().unwrap().into_iter().filter_map(|name| name.strip_suffix(suffix).map(str::to_owned)).collect()
}

fn only(disk: &MemoryDisk, suffix: &str) -> String {
    let [name] = &names(disk, suffix)[..] else { panic!("one is wanted: {:?}", disk.list()) };
    format!("{name}{suffix}")
}

fn bytes_of(disk: &MemoryDisk, name: &str) -> Vec<u8> {
    let file = disk.open(name, OpenMode::Existing).unwrap();
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_at(0, &mut bytes).unwrap();
    bytes
}

fn replace(disk: &MemoryDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(name, OpenMode::Existing).unwrap();
    file.set_len(0).and_then(|()| file.write_at(0, bytes)).unwrap();
}

fn bytes_of_start(disk: &MemoryDisk, config: LsmConfig) -> u64 {
    let before = disk.read_bytes();
    drop(open(disk, config).unwrap());
    disk.read_bytes() - before
}

#[test]
fn a_start_reads_a_small_part_of_an_index_also_of_a_file_that_had_no_outline() {
    const MANY: Range<u32> = 0..20_000;
    let disk = filled(plain(), MANY);
    let whole = bytes_of_start(&disk, plain());
    assert!(names(&disk, ".outline").is_empty() && bytes_of_start(&disk, config()) >= whole);
    for disk in [disk, filled(config(), MANY)] {
        let outlined = bytes_of_start(&disk, config());
        assert!(outlined < whole / 50, "{outlined} of {whole}");
    }
}

#[test]
fn reads_cost_what_they_do_after_a_start_without_outlines() {
    const RUNS: Range<u32> = 0..4_000;
    let disk = filled(config(), 0..2_000);
    fill(&disk, config(), 2_000..3_000);
    // Which filters are held, and how many leaves.
    for (filter_bytes_max, fence_cache_bytes) in [(0, 0), (1_000, 0), (1 << 20, 0), (0, 4_000), (0, 1 << 20)] {
        let [with, without] = [config(), plain()].map(|config| {
            let config = LsmConfig { filter_bytes_max, fence_cache_bytes, ..config };
            // That one finds the outlines of other settings.
            drop(open(&disk, config).unwrap());
            let (kv, before) = (open(&disk, config).unwrap(), disk.reads());
            (found(&kv, RUNS).unwrap(), disk.reads() - before)
        });
        assert!(with.0.iter().copied().eq((0..3_000).filter(|run| *run != 1_999)));
        assert!(with == without, "{} reads for {}", with.1, without.1);
    }
}

#[test]
fn one_that_is_damaged_or_cut_short_is_made_again() {
    let disk = filled(config(), FEW);
    let name = only(&disk, ".outline");
    let whole = bytes_of(&disk, &name);
    // An index does not tell the timelines.
    disk.remove(&name).unwrap();
    drop(open(&disk, config()).unwrap());
    let again = bytes_of(&disk, &name);
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        for damaged in [&flipped, &whole[..at]] {
            replace(&disk, &name, damaged);
            assert!(found(&open(&disk, config()).unwrap(), FEW).unwrap().into_iter().eq(FEW), "at {at}");
            assert!(bytes_of(&disk, &name) == again, "at {at}");
        }
    }
}

/// A version that knows no outlines leaves them, and may give the number of one to another file.
#[test]
fn that_of_another_file_or_extractor_is_not_believed() {
    let (disk, other) = (filled(config(), FEW), filled(config(), 100..120));
    let name = only(&disk, ".outline");
    replace(&disk, &name, &bytes_of(&other, &name));
    assert!(found(&open(&disk, config()).unwrap(), FEW).unwrap().into_iter().eq(FEW));
    let prefixes = PrefixExtractor { name: "later", date_of: |_| Some(u64::MAX), ..PREFIXES };
    assert!(found(&open(&disk, LsmConfig { prefixes, ..config() }).unwrap(), FEW).unwrap().into_iter().eq(FEW));
}

#[test]
fn damage_that_a_start_no_longer_meets_is_told_by_the_read_that_does() {
    let disk = filled(config(), FEW);
    let name = only(&disk, ".sst");
    let mut told_by_reads = 0;
    for at in 0..bytes_of(&disk, &name).len() as u64 {
        let disk = disk.copy();
        disk.corrupt(&name, at, 1 << (at % 8)).unwrap();
        match open(&disk, config()).map(|kv| found(&kv, FEW)) {
            Err(KvError::Damaged(_)) => {}
            Ok(Err(KvError::Damaged(why))) => told_by_reads += u32::from(!why.contains("the block")),
            // The outline has a copy of that byte.
            Ok(Ok(found)) => assert!(found.into_iter().eq(FEW), "at {at}"),
            other => panic!("at {at}: {other:?}"),
        }
    }
    assert!(told_by_reads > 100, "{told_by_reads}");
}

#[test]
fn they_go_with_their_files() {
    let disk = MemoryDisk::new();
    for file in 0..10 {
        fill(&disk, config(), 10 * file..10 * file + 10);
        assert_eq!(names(&disk, ".outline"), names(&disk, ".sst"));
    }
    assert!(names(&disk, ".sst").len() < 8, "some were merged");
    disk.open("0000000000000001.outline", OpenMode::CreateNew).unwrap();
    drop(open(&disk, config()).unwrap());
    assert_eq!(names(&disk, ".outline"), names(&disk, ".sst"));
}

#[test]
fn a_start_needs_no_room_for_them() {
    let disk = filled(plain(), FEW);
    disk.set_capacity(Some(disk.used()));
    assert!(found(&open(&disk, config()).unwrap(), FEW).unwrap().into_iter().eq(FEW));
    assert!(names(&disk, ".outline").is_empty());
}

/// If this fails for a change that was meant, `FORMAT` has to change, too.
#[test]
fn the_recorded_one_is_what_is_written() {
    let disk = filled(config(), 0..1_000);
    let written = bytes_of(&disk, &only(&disk, ".outline"));
    assert!(written == include_bytes!("../../testdata/recorded.outline"));
}
