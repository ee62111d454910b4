//! Files that were damaged: the log's and the state's. They are refused, or what is read of them is what was
//! written; the end of a log may be missing, as after a power cut.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use storage::{
    Batch, Disk as _, Kv as _, LogEntry, LsmConfig, LsmKv, MemoryDisk, MetaKey, OpenMode, PrefixExtractor, Scan, Wal,
    WalConfig,
};

const GROUPS: u64 = 3;
const ENTRIES: u64 = 40;
const ROWS: u32 = 2_000;
/// Bytes of one damage: a file, a place, what is done there.
const DAMAGE_BYTES: usize = 6;

fn payload(group: u64, index: u64) -> Bytes {
    vec![u8::try_from(group * 64 + index).unwrap_or(0); usize::try_from(index * 31 % 700).unwrap_or(0)].into()
}

/// Nothing is changed: then everything must be there.
fn is_harmless(input: &[u8]) -> bool {
    input.len() < DAMAGE_BYTES
}

/// Changes a bit for each six bytes, or cuts the file there.
fn damage(disk: &MemoryDisk, input: &[u8]) {
    let names = disk.list().expect("it is in memory");
    for damage in input.chunks_exact(DAMAGE_BYTES) {
        let name = &names[usize::from(damage[0]) % names.len()];
        let file = disk.open(name, OpenMode::Existing).expect("it was listed");
        let length = file.len().expect("it is in memory");
        let place = u64::from(u32::from_be_bytes([damage[1], damage[2], damage[3], damage[4]])) % length.max(1);
        match damage[5] {
            0 => file.set_len(place).expect("it is in memory"),
            mask if length > 0 => disk.corrupt(name, place, mask).expect("it is in memory"),
            _ => {}
        }
    }
}

pub(crate) fn damages() -> Vec<Vec<u8>> {
    let one = |file: u8, place: u32, what: u8| [&[file][..], &place.to_be_bytes(), &[what]].concat();
    let places = [0, 8, 100, 4_000, 20_000, 60_000];
    let single = (0..4).flat_map(|file| places.map(|place| one(file, place, 1)));
    let cuts = (0..4).map(|file| one(file, 1_000, 0));
    single.chain(cuts).chain([Vec::new(), [one(0, 9, 3), one(1, 70, 8)].concat()]).collect()
}

fn wal_config() -> WalConfig {
    WalConfig { segment_bytes: 8 << 10, ..WalConfig::default() }
}

/// Some segments, written and closed in an orderly way.
fn written_log() -> &'static MemoryDisk {
    static LOG: OnceLock<MemoryDisk> = OnceLock::new();
    LOG.get_or_init(|| {
        let disk = MemoryDisk::new();
        let wal = Wal::open(Arc::new(disk.clone()), wal_config()).expect("a new log");
        wal.pack_entries();
        let writer = wal.spawn_writer_thread().expect("a thread");
        for index in 1..=ENTRIES {
            for group in 1..=GROUPS {
                let log = wal.group(group);
                log.append(vec![LogEntry { index, payload: payload(group, index) }], Box::new(drop));
                log.save_meta(MetaKey::Vote, payload(group, index), Box::new(drop));
            }
        }
        wal.shutdown();
        writer.join().expect("the writer ends");
        disk
    })
}

pub(crate) fn log(input: &[u8]) {
    let disk = written_log().copy();
    damage(&disk, input);
    let wal = match Wal::open(Arc::new(disk), wal_config()) {
        Ok(wal) => wal,
        Err(error) => return assert!(!is_harmless(input), "a whole log is refused: {error}"),
    };
    let mut read = 0;
    for group in wal.groups() {
        let log = wal.group(group);
        let Some((first, last)) = log.bounds() else { continue };
        let Ok(entries) = log.read(first..last + 1, usize::MAX) else { continue };
        for entry in entries {
            assert_eq!(entry.payload, payload(group, entry.index), "group {group}, entry {}", entry.index);
            read += 1;
        }
    }
    assert!(read == GROUPS * ENTRIES || !is_harmless(input), "{read} entries are left of a whole log");
}

fn key(row: u32) -> Vec<u8> {
    [&b"key"[..], &row.to_be_bytes()].concat()
}

fn value(row: u32) -> Vec<u8> {
    row.to_le_bytes().repeat(usize::try_from(row % 40).unwrap_or(0))
}

fn state_config() -> LsmConfig {
    let prefixes = PrefixExtractor { name: "fuzz", prefix_of: |key| key.get(..3), ..PrefixExtractor::NONE };
    LsmConfig {
        memtable_bytes: 16 << 10,
        cache_bytes: 1 << 20,
        outlined_bytes_min: 512,
        has_thread: false,
        prefixes,
        ..LsmConfig::default()
    }
}

fn written_state() -> &'static MemoryDisk {
    static STATE: OnceLock<MemoryDisk> = OnceLock::new();
    STATE.get_or_init(|| {
        let disk = MemoryDisk::new();
        let kv = LsmKv::open(Arc::new(disk.clone()), state_config()).expect("a new state");
        for rows in (0..ROWS).collect::<Vec<_>>().chunks(500) {
            let mut batch = Batch::default();
            rows.iter().for_each(|row| batch.put(key(*row), value(*row)));
            kv.write(batch).expect("it is in memory");
            kv.checkpoint().expect("it is in memory");
        }
        let names = disk.list().expect("it is in memory");
        assert!(names.iter().any(|name| name.ends_with(".outline")), "outlines are to be damaged, too: {names:?}");
        disk
    })
}

pub(crate) fn state(input: &[u8]) {
    let disk = written_state().copy();
    damage(&disk, input);
    let rows =
        LsmKv::open(Arc::new(disk), state_config()).and_then(|kv| kv.scan(&Scan::prefix(b"key".to_vec(), usize::MAX)));
    let rows = match rows {
        Ok(rows) => rows,
        Err(error) => return assert!(!is_harmless(input), "a whole state is refused: {error}"),
    };
    let wanted: BTreeMap<Vec<u8>, Vec<u8>> = (0..ROWS).map(|row| (key(row), value(row))).collect();
    for (key, value) in &rows {
        assert_eq!(wanted.get(&key[..]).map(Vec::as_slice), Some(&value[..]), "of the row {key:?}");
    }
    assert_eq!(rows.len(), wanted.len(), "rows are missing, and nobody is told");
}
