//! All series of one metric, by their labels.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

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
/// had to lock one would wait for each other longer than the rest takes.
pub(crate) struct Family<const N: usize, Cell> {
    names: [&'static str; N],
    series: ArcSwapOption<All<N, Cell>>,
    /// Held by who makes the next map.
    changing: Mutex<()>,
}

type All<const N: usize, Cell> = HashMap<u64, Series<N, Cell>, BuildHasherDefault<AsIs>>;
type Series<const N: usize, Cell> = (Labels<N>, Arc<Cell>);

impl<const N: usize, Cell> Family<N, Cell> {
    pub(crate) const fn new(names: [&'static str; N]) -> Self {
        Self { names, series: ArcSwapOption::const_empty(), changing: Mutex::new(()) }
    }

    pub(crate) const fn names(&self) -> &[&'static str; N] {
        &self.names
    }

    fn change<T>(&self, change: impl FnOnce(&mut All<N, Cell>) -> T) -> T {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut series = self.series.load().as_deref().cloned().unwrap_or_default();
        let result = change(&mut series);
        self.series.store(Some(Arc::new(series)));
        result
    }

    /// Does something to the series with these labels.
    pub(crate) fn with<T>(&self, labels: [&str; N], new: impl Fn() -> Cell, act: impl FnOnce(&Cell) -> T) -> T {
        if let Some((_, cell)) = self.series.load().as_ref().and_then(|all| all.get(&hash(labels))) {
            return act(cell);
        }
        act(&self.cell(labels, new))
    }

    /// The series with these labels, made when it is not there.
    pub(crate) fn cell(&self, labels: [&str; N], new: impl Fn() -> Cell) -> Arc<Cell> {
        if let Some(all) = self.series.load().as_ref()
            && let Some((_, cell)) = all.get(&hash(self.place(all, labels)))
        {
            return Arc::clone(cell);
        }
        self.change(|all| {
            let labels = self.place(all, labels);
            let (_, cell) = all.entry(hash(labels)).or_insert_with(|| (labels.map(Arc::from), Arc::new(new())));
            Arc::clone(cell)
        })
    }

    /// Under which labels it is counted: those of users are not told apart any more once the family is full.
    fn place<'a>(&self, all: &All<N, Cell>, mut labels: [&'a str; N]) -> [&'a str; N] {
        if all.len() >= SERIES_MAX && !all.contains_key(&hash(labels)) {
            for (label, name) in labels.iter_mut().zip(self.names) {
                if FREE.contains(&name) {
                    *label = OTHER;
                }
            }
        }
        labels
    }

    /// Forgets all series but those with these labels.
    pub(crate) fn keep_only(&self, labels: &[[&str; N]]) {
        let kept: HashSet<u64> = labels.iter().map(|labels| hash(*labels)).collect();
        if self.series.load().as_ref().is_some_and(|all| all.keys().any(|hash| !kept.contains(hash))) {
            self.change(|series| series.retain(|hash, _| kept.contains(hash)));
        }
    }

    /// The same if it is nearly full; what was counted together stays, too.
    pub(crate) fn make_room(&self, labels: &[[&str; N]]) {
        let Some(all) = self.series.load_full().filter(|all| all.len() >= SERIES_MAX * 3 / 4) else { return };
        let known = all.values().map(|(labels, _)| labels.each_ref().map(|label| &**label));
        let kept: Vec<_> = known.filter(|labels| labels.contains(&OTHER)).chain(labels.iter().copied()).collect();
        self.keep_only(&kept);
    }

    /// In the order of their labels.
    pub(crate) fn all(&self) -> Vec<Series<N, Cell>> {
        let series = self.series.load();
        let mut all: Vec<_> = series.iter().flat_map(|all| all.values().cloned()).collect();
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
    use std::sync::atomic::{AtomicU64, Ordering};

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
