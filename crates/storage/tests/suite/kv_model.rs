//! Random batches on each engine against a map of the standard library.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use storage::{Batch, Depth, Engine, Kv, LsmConfig, LsmKv, MemoryDisk, Op, Pairs, Scan};

use crate::engines::{ENGINES, PREFIXES, Store};

type Model = BTreeMap<Bytes, Bytes>;

#[derive(Clone, Debug)]
enum Step {
    Write(Batch),
    Scan(Scan),
    Snapshot,
    CheckpointAndReopen,
}

fn key() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(prop::sample::select(vec![0u8, 1, 2, 255]), 1..4).prop_map(Bytes::from)
}

fn small() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..6).prop_map(Bytes::from)
}

fn op(value: impl Strategy<Value = Bytes>) -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => (key(), value).prop_map(|(key, value)| Op::Put { key, value }),
        2 => key().prop_map(|key| Op::Delete { key }),
        1 => (key(), key()).prop_map(|(start, end)| Op::DeleteRange { start, end }),
    ]
}

fn bound() -> impl Strategy<Value = Bound<Bytes>> {
    prop_oneof![Just(Bound::Unbounded), key().prop_map(Bound::Included), key().prop_map(Bound::Excluded),]
}

fn any_scan() -> impl Strategy<Value = Scan> {
    let bytes_max = prop_oneof![Just(usize::MAX), 0..12usize];
    (bound(), bound(), any::<bool>(), 0..8usize, bytes_max, prop::bool::weighted(0.2)).prop_map(
        |(start, end, reverse, limit, bytes_max, keys_only)| Scan {
            reverse,
            bytes_max,
            keys_only,
            ..Scan::between(start, end, limit)
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::collection::vec(op(small()), 0..6).prop_map(|ops| Step::Write(Batch { ops })),
        6 => any_scan().prop_map(Step::Scan),
        2 => Just(Step::Snapshot),
        1 => Just(Step::CheckpointAndReopen),
    ]
}

fn write(model: &mut Model, batch: &Batch) {
    for op in &batch.ops {
        match op.clone() {
            Op::Put { key, value } => drop(model.insert(key, value)),
            Op::Delete { key } => drop(model.remove(&key)),
            Op::DeleteRange { start, end } => model.retain(|key, _| !(start <= *key && *key < end)),
        }
    }
}

fn scan(model: &Model, scan: &Scan) -> Pairs {
    let inside = |key: &Bytes| {
        (match &scan.start {
            Bound::Unbounded => true,
            Bound::Included(start) => key >= start,
            Bound::Excluded(start) => key > start,
        }) && (match &scan.end {
            Bound::Unbounded => true,
            Bound::Included(end) => key <= end,
            Bound::Excluded(end) => key < end,
        })
    };
    let mut pairs: Pairs =
        model.iter().filter(|(key, _)| inside(key)).map(|(key, value)| (key.clone(), value.clone())).collect();
    if scan.reverse {
        pairs.reverse();
    }
    if scan.keys_only {
        pairs.iter_mut().for_each(|(_, value)| value.clear());
    }
    pairs.truncate(scan.limit);
    let mut bytes = 0;
    let full = pairs.iter().position(|(key, value)| {
        bytes += key.len() + value.len();
        bytes >= scan.bytes_max
    });
    pairs.truncate(full.map_or(pairs.len(), |last| last + 1));
    pairs
}

fn check(engine: Engine, steps: &[Step]) {
    let mut store = Store::new(engine);
    let mut model = Model::new();
    let mut snapshots = Vec::new();
    for step in steps {
        match step {
            Step::Write(batch) => {
                store.kv().write(batch.clone()).unwrap();
                write(&mut model, batch);
            }
            Step::Scan(range) => {
                assert_eq!(store.kv().scan(range).unwrap(), scan(&model, range));
                for (snapshot, model) in &snapshots {
                    let snapshot: &Arc<dyn storage::KvSnapshot> = snapshot;
                    assert_eq!(snapshot.scan(range).unwrap(), scan(model, range));
                }
            }
            Step::Snapshot => snapshots.push((store.kv().snapshot().unwrap(), model.clone())),
            Step::CheckpointAndReopen => {
                snapshots.clear();
                store.kv().checkpoint().unwrap();
                store.reopen();
            }
        }
    }
    let everything = Scan::prefix(Bytes::new(), usize::MAX);
    assert_eq!(store.kv().scan(&everything).unwrap(), scan(&model, &everything));
}

fn runner(cases: u32) -> TestRunner {
    let config = Config { cases, failure_persistence: None, max_shrink_iters: 200, ..Config::default() };
    let seed = proptest::test_runner::TestRng::deterministic_rng(config.rng_algorithm);
    TestRunner::new_with_rng(config, seed)
}

#[test]
fn engines_behave_like_a_map() {
    for engine in ENGINES {
        let mut runner = runner(if engine == Engine::Memory { 256 } else { 16 });
        let steps = prop::collection::vec(step(), 1..40);
        let outcome = runner.run(&steps, |steps| {
            check(engine, &steps);
            Ok(())
        });
        outcome.unwrap();
    }
}

/// Each batch becomes a file of several blocks, and they are enough to be merged.
#[test]
fn so_do_files_with_rows_of_any_size() {
    let lengths = prop::sample::select(vec![5 << 10, (32 << 10) - 1, 32 << 10, 40 << 10]);
    let long = (any::<u8>(), lengths).prop_map(|(byte, len)| Bytes::from(vec![byte; len]));
    let ops = prop::collection::vec(op(prop_oneof![small(), long]), 0..24);
    let rounds = prop::collection::vec((ops, prop::collection::vec((any_scan(), key()), 24)), 1..12);
    // No filter is held, only the second, or both.
    let filter_bytes_max = prop::sample::select(vec![0, 8, 64]);
    let outlined = prop::sample::select(vec![0, u64::MAX]);
    let depths = [Depth::Newest, Depth::Recent(4 << 10), Depth::Recent(64 << 10), Depth::All];
    let found = depths.map(|_| std::cell::Cell::new(0));
    let outcome =
        runner(96).run(&(rounds, filter_bytes_max, outlined), |(rounds, filter_bytes_max, outlined_bytes_min)| {
            let config = LsmConfig {
                has_thread: false,
                filter_bytes_max,
                outlined_bytes_min,
                prefixes: PREFIXES,
                ..LsmConfig::default()
            };
            let (disk, mut model) = (MemoryDisk::new(), Model::new());
            for (ops, reads) in rounds {
                let (kv, batch) = (LsmKv::open(Arc::new(disk.clone()), config).unwrap(), Batch { ops });
                write(&mut model, &batch);
                kv.write(batch).unwrap();
                kv.checkpoint().unwrap();
                for (range, key) in reads {
                    prop_assert!(kv.scan(&range).unwrap() == scan(&model, &range), "{range:?}");
                    prop_assert!(kv.get(&key).unwrap().as_ref() == model.get(&key), "{key:?}");
                    for (depth, found) in depths.into_iter().zip(&found) {
                        let shallow = kv.scan(&Scan { keys_only: false, ..range.clone() }.to_depth(depth)).unwrap();
                        prop_assert!(shallow.iter().all(|(key, value)| model.get(key) == Some(value)), "{key:?}");
                        found.set(found.get() + shallow.len());
                    }
                    let from = kv.scan(&Scan::prefix(key.clone(), 3).to_depth(Depth::OfStart)).unwrap();
                    prop_assert!(
                        from.first().filter(|row| row.0 == key).map(|row| &row.1) == model.get(&key),
                        "{key:?}"
                    );
                }
            }
            Ok(())
        });
    assert!(outcome.is_ok(), "{:.500}", outcome.unwrap_err().to_string());
    let [newest, less, more, all] = found.map(std::cell::Cell::into_inner);
    assert!(0 < newest && newest < all && less < more && more <= all, "{newest}, {less}, {more} and {all} rows");
}
