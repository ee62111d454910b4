//! All series of one metric, by their labels.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwapOption;
use xxhash_rust::xxh3::xxh3_64;

use crate::OTHER;

/// Series that one metric may have. What comes later is counted together.
pub const SERIES_MAX: usize = 2000;

/// Labels whose values users choose. All others have a few values that the code knows.
const FREE: [&str; 4] = ["namespace", "taskqueue", "workflowType", "peer"];

pub(crate) type Labels<const N: usize> = [Arc<str>; N];

/// Series are found by the hash of their labels. Should two of them ever have the same one,
/// they are counted as one.
///
/// They are looked up all the time and hardly ever change, so a change makes a new map: readers that
/// had to lock one would wait for each other longer than the rest takes. There are several, so that each is soon copied.
pub(crate) struct Family<const N: usize, Cell> {
    names: [&'static str; N],
    maps: [ArcSwapOption<Map<N, Cell>>; MAPS],
    /// In all of them.
    count: AtomicUsize,
    /// Held by who makes the next of any.
    changing: Mutex<()>,
}

const MAPS: usize = 32;

type Map<const N: usize, Cell> = HashMap<u64, Series<N, Cell>, BuildHasherDefault<AsIs>>;
type Series<const N: usize, Cell> = (Labels<N>, Arc<Cell>);

impl<const N: usize, Cell> Family<N, Cell> {
    pub(crate) const fn new(names: [&'static str; N]) -> Self {
        let maps = [const { ArcSwapOption::const_empty() }; MAPS];
        Self { names, maps, count: AtomicUsize::new(0), changing: Mutex::new(()) }
    }

    pub(crate) const fn names(&self) -> &[&'static str; N] {
        &self.names
    }

    /// By bits that the map itself has no use for.
    fn map_of(&self, hash: u64) -> &ArcSwapOption<Map<N, Cell>> {
        &self.maps[(hash >> 32) as usize % MAPS]
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does something to the series with these labels.
    pub(crate) fn with<T>(&self, labels: [&str; N], new: impl Fn() -> Cell, act: impl FnOnce(&Cell) -> T) -> T {
        let hash = hash(labels);
        if let Some((_, cell)) = self.map_of(hash).load().as_ref().and_then(|map| map.get(&hash)) {
            return act(cell);
        }
        act(&self.cell(labels, new))
    }

    /// The series with these labels, made when it is not there.
    pub(crate) fn cell(&self, labels: [&str; N], new: impl Fn() -> Cell) -> Arc<Cell> {
        if let Ok(cell) = self.find(labels) {
            return cell;
        }
        let _changing = self.lock();
        self.find(labels).unwrap_or_else(|labels| {
            let (hash, cell) = (hash(labels), Arc::new(new()));
            let mut map = self.map_of(hash).load().as_deref().cloned().unwrap_or_default();
            map.insert(hash, (labels.map(Arc::from), Arc::clone(&cell)));
            self.map_of(hash).store(Some(Arc::new(map)));
            self.count.fetch_add(1, Ordering::Relaxed);
            cell
        })
    }

    /// Where it is counted, or the labels of the series that is to be made for it. Those of users are not told apart any
    /// more once the family is full.
    fn find<'a>(&self, mut labels: [&'a str; N]) -> Result<Arc<Cell>, [&'a str; N]> {
        let get = |labels| {
            let hash = hash(labels);
            Some(Arc::clone(&self.map_of(hash).load().as_ref()?.get(&hash)?.1))
        };
        if let Some(cell) = get(labels) {
            return Ok(cell);
        }
        if self.count.load(Ordering::Relaxed) < SERIES_MAX {
            return Err(labels);
        }
        for (label, _) in labels.iter_mut().zip(self.names).filter(|(_, name)| FREE.contains(name)) {
            *label = OTHER;
        }
        get(labels).ok_or(labels)
    }

    /// Forgets all series but those with these labels.
    pub(crate) fn keep_only(&self, labels: &[[&str; N]]) {
        self.forget_others(labels, |_| false);
    }

    /// The same if it is nearly full; what was counted together stays, too.
    pub(crate) fn make_room(&self, labels: &[[&str; N]]) {
        if self.count.load(Ordering::Relaxed) >= SERIES_MAX * 3 / 4 {
            self.forget_others(labels, |labels| labels.iter().any(|label| **label == *OTHER));
        }
    }

    fn forget_others(&self, labels: &[[&str; N]], is_spared: impl Fn(&Labels<N>) -> bool) {
        let kept: HashSet<u64, BuildHasherDefault<AsIs>> = labels.iter().map(|labels| hash(*labels)).collect();
        let stays = |(hash, (labels, _)): &(&u64, &Series<N, Cell>)| kept.contains(*hash) || is_spared(labels);
        let _changing = self.lock();
        for place in &self.maps {
            let Some(map) = place.load_full().filter(|map| !map.iter().all(|entry| stays(&entry))) else { continue };
            let rest: Map<N, Cell> = map.iter().filter(stays).map(|(hash, series)| (*hash, series.clone())).collect();
            self.count.fetch_sub(map.len() - rest.len(), Ordering::Relaxed);
            place.store(Some(Arc::new(rest)));
        }
    }

    /// In the order of their labels.
    pub(crate) fn all(&self) -> Vec<Series<N, Cell>> {
        let mut all = Vec::new();
        for map in &self.maps {
            all.extend(map.load().iter().flat_map(|map| map.values().cloned()));
        }
        all.sort_by(|(left, _), (right, _)| left.cmp(right));
        all
    }
}

/// Of each label for itself, so that their borders count.
fn hash<const N: usize>(labels: [&str; N]) -> u64 {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    labels.iter().fold(ODD, |hash, label| (hash.rotate_left(23) ^ xxh3_64(label.as_bytes())).wrapping_mul(ODD))
}

/// The keys are hashes already.
#[derive(Default)]
pub(crate) struct AsIs(u64);

impl Hasher for AsIs {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only for u64");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    fn add<const N: usize>(family: &Family<N, AtomicU64>, labels: [&str; N]) {
        family.with(labels, AtomicU64::default, |cell| cell.fetch_add(1, Ordering::Relaxed));
    }

    #[test]
    fn users_cannot_make_it_grow_for_ever() {
        let family = Family::new(["operation", "namespace"]);
        for number in 0..SERIES_MAX + 100 {
            add(&family, ["Poll", &format!("n{number}")]);
        }
        add(&family, ["Start", "new"]);
        add(&family, ["Poll", "n7"]);
        let all = family.all();
        assert_eq!(all.len(), SERIES_MAX + 2);
        let count = |operation: &str, namespace: &str| {
            let found = all.iter().find(|(labels, _)| *labels == [operation.into(), namespace.into()]);
            found.map(|(_, cell)| cell.load(Ordering::Relaxed))
        };
        assert_eq!(count("Poll", OTHER), Some(100));
        assert_eq!(count("Start", OTHER), Some(1), "what the code knows stays apart");
        assert_eq!(count("Poll", "n7"), Some(2), "who was there before stays there");
    }

    #[test]
    fn series_that_are_over_go_only_when_room_is_short() {
        let family = Family::new(["taskqueue"]);
        let names = || family.all().iter().map(|([name], _)| name.to_string()).collect::<Vec<_>>();
        add(&family, ["old"]);
        family.make_room(&[]);
        assert_eq!(names(), ["old"]);
        (0..SERIES_MAX).for_each(|number| add(&family, [&format!("q{number}")]));
        family.make_room(&[["q7"]]);
        add(&family, ["new"]);
        assert_eq!(names(), [OTHER, "new", "q7"]);
    }

    #[test]
    fn a_new_series_copies_few_others() {
        let family = Family::new(["namespace"]);
        (0..SERIES_MAX).for_each(|number| add(&family, [&format!("tenant-{number}")]));
        let largest = family.maps.iter().filter_map(|map| Some(map.load().as_ref()?.len())).max();
        assert!(largest < Some(2 * SERIES_MAX / MAPS), "{largest:?}");
    }

    #[test]
    fn labels_have_borders() {
        let family = Family::new(["a", "b"]);
        for labels in [["x", "yz"], ["xy", "z"], ["yz", "x"], ["", "xyz"], ["xyz", ""]] {
            add(&family, labels);
        }
        assert_eq!(family.all().len(), 5);
        family.keep_only(&[["xy", "z"]]);
        assert_eq!(family.all().iter().map(|(labels, _)| &*labels[0]).collect::<Vec<_>>(), ["xy"]);
    }
}
