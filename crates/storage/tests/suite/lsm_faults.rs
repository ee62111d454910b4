//! The default engine on a disk that loses what was not synced: the power is cut at every
//! single write, and what comes back is the state after some batch, not before the last
//! checkpoint. Damage on the medium is reported, never read over.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use storage::{Batch, Disk, DiskReserve, Kv, KvError, LsmConfig, LsmKv, MemoryDisk, Op, OpenMode, Scan};

use crate::ends::End;
use crate::engines::PREFIXES;
use crate::random::Random;

type State = BTreeMap<Bytes, Bytes>;

const CONFIG: LsmConfig = LsmConfig {
    memtable_bytes: 60_000,
    cache_bytes: 1 << 20,
    fence_cache_bytes: 0,
    filter_bytes_max: 0,
    // Some files have an outline.
    outlined_bytes_min: 130,
    front_deletions_min: 1,
    has_thread: false,
    prefixes: PREFIXES,
    reserve: DiskReserve::Automatic,
};
const KEYS: u64 = 40;
const STEPS: u64 = 60;

/// Long values, so that files have several blocks and a few flushes are worth a merge.
fn batch(random: &mut Random) -> Batch {
    let mut batch = Batch::default();
    let key = |number: u64| Bytes::from(format!("key-{number:02}"));
    for _ in 0..=random.below(4) {
        let number = random.below(KEYS);
        match random.below(8) {
            0 | 1 => batch.delete(key(number)),
            2 => batch.delete_range(key(number), key(number + random.below(5))),
            _ => {
                let len = random.below(9_000) as usize;
                batch.put(key(number), random.bytes(len));
            }
        }
    }
    batch
}

fn apply(state: &mut State, batch: &Batch) {
    for op in batch.ops.clone() {
        match op {
            Op::Put { key, value } => drop(state.insert(key, value)),
            Op::Delete { key } => drop(state.remove(&key)),
            Op::DeleteRange { start, end } => state.retain(|key, _| !(start <= *key && *key < end)),
        }
    }
}

fn content(kv: &dyn Kv) -> State {
    kv.scan(&Scan::prefix(Bytes::new(), usize::MAX)).unwrap().into_iter().collect()
}

/// What may be there after a crash: the state at the last checkpoint, and after each batch since.
struct Possible(Vec<State>);

/// Writes until the power goes, or to the end.
fn live(disk: &MemoryDisk, random: &mut Random, possible: &mut Possible) -> Result<(), KvError> {
    let kv = LsmKv::open(Arc::new(disk.clone()), CONFIG)?;
    let found = content(&kv);
    assert!(possible.0.contains(&found), "not the state after any batch since the checkpoint");
    possible.0 = vec![found];
    for _ in 0..STEPS {
        let batch = batch(random);
        let mut next = possible.0.last().unwrap().clone();
        apply(&mut next, &batch);
        possible.0.push(next);
        kv.write(batch)?;
        if random.below(5) == 0 {
            kv.checkpoint()?;
            possible.0.drain(..possible.0.len() - 1);
        }
        if random.below(10) == 0 {
            let snapshot = kv.snapshot()?;
            kv.write(Batch::default())?;
            let pairs = snapshot.scan(&Scan::prefix(Bytes::new(), usize::MAX))?;
            assert!(pairs.into_iter().eq(possible.0.last().unwrap().clone()));
        }
    }
    Ok(())
}

#[test]
fn no_power_cut_loses_a_checkpoint_or_half_a_batch() {
    for seed in 0..4 {
        let whole = MemoryDisk::new();
        live(&whole, &mut Random::new(seed), &mut Possible(vec![State::new()])).unwrap();
        assert!(whole.list().unwrap().iter().any(|name| name.ends_with(".outline")));
        let writes = whole.writes();
        assert!(writes > 60, "{writes}");
        for cut in 0..=writes {
            let disk = MemoryDisk::new();
            let mut possible = Possible(vec![State::new()]);
            disk.stop_after_writes(cut);
            // A disk that is out of writes is no verdict.
            let verdict = |outcome: Result<(), KvError>| match outcome {
                Ok(()) | Err(KvError::Engine(_)) => {}
                Err(error) => panic!("seed {seed}, cut {cut} of {writes}: {error}"),
            };
            verdict(live(&disk, &mut Random::new(seed), &mut possible));
            let mut random = Random::new(seed << 32 | cut);
            disk.power_cut(&mut || random.next());
            disk.stop_after_writes(disk.writes() + random.below(40));
            verdict(live(&disk, &mut random, &mut possible));
            disk.power_cut(&mut || random.next());
            let kv = LsmKv::open(Arc::new(disk.clone()), CONFIG).unwrap();
            assert!(possible.0.contains(&content(&kv)), "seed {seed}, cut {cut}");
        }
    }
}

#[test]
fn what_a_start_finds_in_the_page_cache_survives_a_power_cut() {
    let (undisturbed, mut random) = (MemoryDisk::new(), Random::new(0));
    live(&undisturbed, &mut Random::new(1), &mut Possible(vec![State::new()])).unwrap();
    for end in End::all(&undisturbed) {
        let (disk, mut possible) = (MemoryDisk::new(), Possible(vec![State::new()]));
        end.comes_to(&disk);
        drop(live(&disk, &mut Random::new(1), &mut possible));
        for again in (0..8).map(End::Killed).chain((1..8).map(End::SyncFails)) {
            let (disk, mut possible) = (disk.copy(), Possible(possible.0.clone()));
            again.comes_to(&disk);
            let outcome = live(&disk, &mut random, &mut possible);
            assert!(matches!(outcome, Err(KvError::Engine(_))), "{end:?}, {again:?}: {outcome:?}");
            disk.power_cut(&mut || random.next());
            let kv = LsmKv::open(Arc::new(disk), CONFIG).unwrap_or_else(|error| panic!("{end:?}, {again:?}: {error}"));
            assert!(possible.0.contains(&content(&kv)), "{end:?}, {again:?}");
        }
    }
}

/// One read fails, so the second try does not.
fn tried_again<T>(failed: &mut u64, read: impl Fn() -> Result<T, KvError>) -> T {
    read().unwrap_or_else(|error| {
        assert!(matches!(error, KvError::Busy(_)), "{error}");
        *failed += 1;
        read().unwrap()
    })
}

/// How often it was told of a failure.
fn live_and_read(disk: &MemoryDisk) -> u64 {
    let (mut random, mut state, mut failed) = (Random::new(5), State::new(), 0);
    for _ in 0..2 {
        let kv = tried_again(&mut failed, || LsmKv::open(Arc::new(disk.clone()), CONFIG));
        for _ in 0..6 {
            let batch = Batch { ops: (0..3).flat_map(|_| batch(&mut random).ops).collect() };
            apply(&mut state, &batch);
            kv.write(batch).and_then(|()| kv.checkpoint()).unwrap();
            for key in (0..KEYS).map(|number| Bytes::from(format!("key-{number:02}"))) {
                assert!(tried_again(&mut failed, || kv.get(&key)).as_ref() == state.get(&key), "{key:?}");
            }
            let all = Scan::prefix(Bytes::new(), usize::MAX);
            assert!(tried_again(&mut failed, || kv.scan(&all)).into_iter().eq(state.clone()));
        }
    }
    assert!(disk.list().unwrap().iter().filter(|name| name.ends_with(".sst")).count() < 12, "some were merged");
    failed
}

#[test]
fn a_read_that_fails_is_told_or_made_again_and_changes_nothing() {
    let whole = MemoryDisk::new();
    assert_eq!(live_and_read(&whole), 0);
    let (mut tried, mut told) = (0, 0);
    // All would take minutes.
    for number in (1..=whole.reads()).step_by(19) {
        let disk = MemoryDisk::new();
        disk.fail_read(number);
        (tried, told) = (tried + 1, told + live_and_read(&disk));
    }
    // The others are those of merges and of their surveys.
    assert!(0 < told && told < tried, "{told} of {tried}");
}

#[test]
fn a_full_disk_stops_merges_but_not_the_store() {
    let disk = MemoryDisk::new();
    let kv = LsmKv::open(Arc::new(disk.clone()), CONFIG).unwrap();
    let mut random = Random::new(7);
    let mut put = |number: u64| {
        let mut batch = Batch::default();
        batch.put(format!("key-{number}"), random.bytes(20_000));
        kv.write(batch).unwrap();
        kv.checkpoint().unwrap();
    };
    (0..7).for_each(&mut put);
    // Room for the next file, but not for all of them a second time.
    disk.set_capacity(Some(disk.used() + 60_000));
    put(7);
    assert_eq!(disk.list().unwrap().iter().filter(|name| name.ends_with(".sst")).count(), 8);
    disk.set_capacity(None);
    put(8);
    assert_eq!(disk.list().unwrap().iter().filter(|name| name.ends_with(".sst")).count(), 1);
    assert_eq!(content(&kv).len(), 9);
}

#[test]
fn every_flipped_bit_is_noticed_and_can_be_flipped_back() {
    let disk = MemoryDisk::new();
    let kv = LsmKv::open(Arc::new(disk.clone()), CONFIG).unwrap();
    let mut random = Random::new(3);
    let mut batch = Batch::default();
    (0..10).for_each(|number| batch.put(format!("key-{number}"), random.bytes(200)));
    kv.write(batch).unwrap();
    kv.checkpoint().unwrap();
    let mut batch = Batch::default();
    batch.delete_range("key-3", "key-5");
    kv.write(batch).unwrap();
    kv.checkpoint().unwrap();
    let expected = content(&kv);
    assert_eq!(expected.len(), 8);
    drop(kv);
    for name in disk.list().unwrap() {
        let len = disk.open(&name, OpenMode::Existing).unwrap().len().unwrap();
        for offset in 0..len {
            let copy = disk.copy();
            copy.corrupt(&name, offset, 1 << (offset % 8)).unwrap();
            let open = || LsmKv::open(Arc::new(copy.clone()), CONFIG);
            let outcome = open().and_then(|kv| kv.scan(&Scan::prefix(Bytes::new(), usize::MAX)));
            assert!(matches!(outcome, Err(KvError::Damaged(_))), "{name}, byte {offset}: {outcome:?}");
            copy.corrupt(&name, offset, 1 << (offset % 8)).unwrap();
            assert_eq!(open().map(|kv| content(&kv)).ok().as_ref(), Some(&expected), "{name}, byte {offset}");
        }
        let copy = disk.copy();
        copy.remove(&name).unwrap();
        assert!(matches!(LsmKv::open(Arc::new(copy), CONFIG), Err(KvError::Damaged(_))), "{name} is missing");
    }
}

#[test]
fn the_state_of_another_engine_is_refused_and_left_alone() {
    let disk = MemoryDisk::new();
    for name in ["0.jnl", "version"] {
        disk.open(name, OpenMode::CreateNew).unwrap();
    }
    let Err(error) = LsmKv::open(Arc::new(disk.clone()), CONFIG) else { panic!("it opened") };
    assert!(matches!(error, KvError::Foreign(_)) && error.to_string().contains("fjall"), "{error}");
    assert_eq!(disk.list().unwrap(), ["0.jnl", "version"]);
}
