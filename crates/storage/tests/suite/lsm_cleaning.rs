//! Files are written again one by one, without what newer ones hide.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use storage::{Batch, Disk, Kv, KvError, LsmConfig, LsmKv, MemoryDisk, PrefixExtractor, Scan, behind_prefix};

use crate::random::Random;

/// Like history's: `cell | table | run | row`, and those of one table are deleted by their prefix.
const PREFIXES: PrefixExtractor = PrefixExtractor {
    name: "runs",
    prefix_of: |key| key.get(..6).filter(|key| key[1] == EVENTS),
    ..PrefixExtractor::NONE
};
const CURRENT: u8 = 1;
const EVENTS: u8 = 2;
const EVENTS_BYTES: u64 = 2000;

struct Store {
    disk: MemoryDisk,
    kv: LsmKv,
    batch: Batch,
    random: Random,
    model: BTreeMap<Bytes, Bytes>,
}

fn open(disk: &MemoryDisk) -> LsmKv {
    LsmKv::open(Arc::new(disk.clone()), LsmConfig { has_thread: false, prefixes: PREFIXES, ..LsmConfig::default() })
        .unwrap()
}

/// No two runs are neighbours, whose deleted ranges would become one.
fn key(table: u8, run: u32) -> Vec<u8> {
    [&[run as u8 % 16, table][..], &run.to_be_bytes()].concat()
}

fn content(kv: &LsmKv) -> BTreeMap<Bytes, Bytes> {
    kv.scan(&Scan::prefix(Vec::new(), usize::MAX)).unwrap().into_iter().collect()
}

impl Store {
    fn new() -> Self {
        let disk = MemoryDisk::new();
        Self { kv: open(&disk), disk, batch: Batch::default(), random: Random::new(1), model: BTreeMap::new() }
    }

    fn add(&mut self, runs: impl Iterator<Item = u32>) -> &mut Self {
        for (key, bytes) in runs.flat_map(|run| [(key(CURRENT, run), 20), (key(EVENTS, run), EVENTS_BYTES)]) {
            let value = Bytes::from(self.random.bytes(bytes as usize));
            self.batch.put(key.clone(), value.clone());
            self.model.insert(key.into(), value);
        }
        self
    }

    fn remove(&mut self, runs: impl Iterator<Item = u32>) -> &mut Self {
        for (current, events) in runs.map(|run| (key(CURRENT, run), key(EVENTS, run))) {
            self.model.remove(&current[..]);
            self.model.remove(&events[..]);
            self.batch.delete(current);
            self.batch.delete_range(events.clone(), behind_prefix(&events).unwrap());
        }
        self
    }

    fn remove_cells(&mut self, cells: Range<u8>) -> &mut Self {
        self.model.retain(|key, _| !cells.contains(&key[0]));
        self.batch.delete_range(vec![cells.start], vec![cells.end]);
        self
    }

    fn try_flush(&mut self) -> Result<(), KvError> {
        self.kv.write(std::mem::take(&mut self.batch))?;
        self.kv.checkpoint()?;
        self.kv.check()
    }

    fn flush(&mut self) {
        self.try_flush().unwrap();
        self.disk.sync_dir().unwrap();
    }

    fn files(&self) -> Vec<String> {
        self.disk.list().unwrap().into_iter().filter(|name| name.ends_with(".sst")).collect()
    }

    fn check(&self) {
        assert!(content(&self.kv) == self.model, "rows are lost, or have come back");
    }
}

fn hundred(round: u32) -> Range<u32> {
    100 * round..100 * (round + 1)
}

#[test]
fn what_goes_in_the_order_in_which_it_came_has_no_other_file_written_again() {
    let mut store = Store::new();
    (0..5).for_each(|round| store.add(hundred(round)).flush());
    for round in 5..20 {
        let before = store.files();
        store.add(hundred(round)).remove(hundred(round - 5)).flush();
        assert_eq!(store.files().split_last().unwrap().1, &before[1..]);
    }
    store.check();
}

#[test]
fn the_few_runs_that_stay_do_not_keep_a_file_each() {
    let mut store = Store::new();
    (0..3).for_each(|round| store.add(hundred(round)).flush());
    for round in 3..10 {
        store.add(hundred(round)).remove(hundred(round - 3).skip(1)).flush();
        assert_eq!(store.files().len(), 3 + 1);
    }
    store.check();
}

#[test]
fn a_file_that_hides_rows_of_many_is_not_read_again_for_each() {
    let mut store = Store::new();
    (0..6).for_each(|file| store.add((file..6000).step_by(6 + 1)).flush());
    let (read, used) = (store.disk.read_bytes(), store.disk.used());
    store.add((0..6000).filter(|run| run % 19 != 0)).flush();
    assert!(store.disk.used() < used * 5 / 4);
    // Twice for the merge. The rest is for samples, which are a large part of such small files.
    let times = (store.disk.read_bytes() - read) as f64 / used as f64;
    assert!(times < 5.0, "{times}");
}

#[test]
fn a_disk_that_the_store_has_filled_gets_room_from_its_oldest_runs() {
    let mut store = Store::new();
    store.disk.set_capacity(Some(16_000_000));
    let mut rounds = 0..;
    while store.disk.used() < 15_000_000 {
        store.add(hundred(rounds.next().unwrap())).flush();
    }
    store.remove(0..1600).flush();
    assert!(store.disk.used() < 12_500_000, "{}", store.disk.used());
    store.check();
}

#[test]
fn deletions_go_when_all_is_gone_that_they_hid() {
    let mut store = Store::new();
    store.add((0..32_000).step_by(16)).flush();
    let stays = store.files();
    let others = |round| hundred(round).filter(|run| run % 16 != 0);
    store.add(others(0)).flush();
    store.remove_cells(1..16).flush();
    assert_eq!(store.files(), stays);
    store.add(others(1)).flush();
    store.remove(others(1)).flush();
    // But for the errors of filters.
    let rest = store.files().into_iter().filter(|name| !stays.contains(name));
    let bytes: u64 = rest.map(|name| store.disk.open(&name, storage::OpenMode::Existing).unwrap().len().unwrap()).sum();
    assert!(bytes < 500, "{bytes}");
    store.check();
}

#[test]
fn garbage_is_found_again_after_a_start() {
    let mut store = Store::new();
    store.add(0..100).flush();
    store.add(100..400).remove(0..70).flush();
    store.kv = open(&store.disk);
    let before = store.files();
    store.remove(70..100).flush();
    assert!(!store.files().contains(&before[0]) && store.files().contains(&before[1]));
}

#[test]
fn damage_that_only_the_estimate_meets_is_left_to_who_reads_there() {
    let mut store = Store::new();
    store.add(0..100).flush();
    store.disk.corrupt(&store.files()[0], 100, 1).unwrap();
    store.kv = open(&store.disk);
    store.add(100..101).flush();
    assert!(matches!(store.kv.get(&key(CURRENT, 0)), Err(KvError::Damaged(_))));
}

#[test]
fn a_filter_that_errs_costs_no_row() {
    let mut store = Store::new();
    store.add(0..4000).flush();
    store.remove((0..4000).filter(|run| run % 5 < 3)).flush();
    assert!(store.disk.used() < 2000 * EVENTS_BYTES);
    store.check();
}

/// Runs come again after their deletion, so that files in the middle are cleaned while others have older rows of the same keys.
#[test]
fn no_row_is_lost_or_comes_back_whatever_is_cleaned_and_whenever_the_power_goes() {
    for seed in 0..12 {
        let (mut store, mut random) = (Store::new(), Random::new(seed));
        store.add(0..300).flush();
        for _ in 0..60 {
            let before = store.model.clone();
            for _ in 0..=random.below(3) {
                let first = random.below(60) as u32;
                let runs = (first..first + random.below(60) as u32).step_by(1 + random.below(2) as usize);
                let cell = random.below(16) as u8;
                match random.below(20) {
                    0 => store.remove_cells(cell..cell + 1),
                    1..10 => store.remove(runs),
                    _ => store.add(runs),
                };
            }
            if random.below(3) > 0 {
                store.flush();
            } else {
                store.disk.stop_after_writes(store.disk.writes() + random.below(12));
                let is_durable = store.try_flush().is_ok();
                store.disk.power_cut(&mut || random.next());
                store.kv = open(&store.disk);
                if !is_durable && content(&store.kv) == before {
                    store.model = before;
                }
            }
            store.check();
        }
    }
}
