//! What lists show of closed executions, the newest first.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};

use crate::Archive;
use crate::name::part;
use crate::store::{Part, Store, StoreError};

/// A directory has the executions that closed within 2^44 ns, about five hours.
const SPAN_BITS: u32 = 44;
/// Objects read at a time.
const READS: usize = 32;
/// For one answer, a list begins no further read once it has so many.
const NEXT_BYTES_MAX: usize = 8 << 20;
/// Longer ones are not written.
const INFO_BYTES_MAX: u64 = 64 << 20;

/// One execution.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Closed {
    /// Where the list goes on behind it.
    pub place: String,
    /// As it was written.
    pub info: Bytes,
}

/// A list that is being read. It keeps the names that its store has given beyond those it was asked for.
pub struct ClosedList<'a> {
    store: &'a dyn Store,
    directory: String,
    /// Places that come before all of the names.
    unread: VecDeque<String>,
    /// It is in the first of them.
    spans: VecDeque<String>,
    /// The next ones of that span.
    names: VecDeque<String>,
    /// Behind which name that span is listed on. None: it has no more.
    after: Option<String>,
}

impl Archive {
    /// `nanos` is when it closed, since 1970.
    pub async fn write_closed(
        &self,
        namespace_id: &str,
        nanos: u64,
        run_id: &str,
        info: Bytes,
    ) -> Result<(), StoreError> {
        let name = format!("{}{}-{}", self.closed_directory(namespace_id), place_of(nanos), part(run_id));
        let mut upload = self.store.create(&name).await?;
        upload.write(info).await?;
        upload.finish().await
    }

    /// The executions behind a place: that of the last one that was seen, or [`place_of`] a time.
    pub async fn list_closed(&self, namespace_id: &str, after: &str) -> Result<ClosedList<'_>, StoreError> {
        let directory = self.closed_directory(namespace_id);
        let (first, after) = after.split_once('/').unwrap_or_default();
        let mut spans = VecDeque::from(self.store.directories(directory.trim_end_matches('/')).await?);
        spans.retain(|span| span.as_str() >= first);
        let after = if spans.front().is_some_and(|span| span == first) { after } else { "" };
        let (unread, names) = Default::default();
        Ok(ClosedList { store: &*self.store, directory, unread, spans, names, after: Some(after.to_owned()) })
    }

    fn closed_directory(&self, namespace_id: &str) -> String {
        format!("{}{}/closed/", self.prefix, part(namespace_id))
    }
}

impl ClosedList<'_> {
    /// Up to so many, and fewer if they are large. None: the list has ended.
    pub async fn next(&mut self, limit: usize) -> Result<Vec<Closed>, StoreError> {
        let (mut found, bytes) = (Vec::new(), AtomicUsize::new(0));
        while found.is_empty() {
            let more = self.next_places(limit.saturating_sub(self.unread.len())).await?;
            self.unread.extend(more);
            if self.unread.is_empty() {
                break;
            }
            let store = self.store;
            let names: Vec<_> =
                self.unread.iter().take(limit).map(|place| format!("{}{place}", self.directory)).collect();
            let names = names.into_iter().take_while(|_| bytes.load(Ordering::Relaxed) < NEXT_BYTES_MAX);
            let reads = names.map(|name| async move { store.read(&name, 0..INFO_BYTES_MAX).await });
            let mut parts = stream::iter(reads).buffered(READS);
            while let Some(part) = parts.try_next().await? {
                let place = self.unread.pop_front().expect("one for each read");
                // Somebody may have cleaned up.
                let Some(Part { bytes: info, .. }) = part else { continue };
                bytes.fetch_add(info.len(), Ordering::Relaxed);
                found.push(Closed { place, info });
            }
        }
        Ok(found)
    }

    async fn next_places(&mut self, limit: usize) -> Result<Vec<String>, StoreError> {
        let mut places = Vec::new();
        while let Some(span) = self.spans.front().filter(|_| places.len() < limit) {
            if let Some(name) = self.names.pop_front() {
                places.push(format!("{span}/{name}"));
            } else if let Some(after) = &self.after {
                let wanted = limit - places.len();
                self.names = self.store.list(&format!("{}{span}", self.directory), after, wanted).await?.into();
                self.after = self.names.back().filter(|_| self.names.len() >= wanted).cloned();
            } else {
                self.spans.pop_front();
                self.after = Some(String::new());
            }
        }
        Ok(places)
    }
}

/// Behind it comes what closed at this time or before: nanoseconds since 1970.
#[must_use]
pub fn place_of(nanos: u64) -> String {
    let inverted = u64::MAX - nanos;
    format!("{:05x}/{inverted:016x}", inverted >> SPAN_BITS)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::SeededEntropy;

    use super::*;
    use crate::directory::{Directory, NAMES_AT_ONCE};
    use crate::{Archives, MemoryStore};

    const BEGIN: u64 = 1_700_000_000_000_000_000;
    const HOUR: u64 = 3_600_000_000_000;

    fn archive(store: impl Store) -> Archive {
        Archives::new(vec![("x:".to_owned(), Arc::new(store))]).open("x:/deep/er").expect("below")
    }

    fn in_directory(folder: &tempfile::TempDir) -> Archive {
        let root = format!("{}/not/yet", folder.path().display());
        archive(Directory::open(&root, Arc::new(SeededEntropy::new(1))).expect("opened"))
    }

    /// Each has its number as its content. They are not written in the order of their times.
    async fn write_fifty(archive: &Archive, nanos_apart: u64) {
        for number in (0..50_u64).map(|index| index * 7 % 50) {
            let info = Bytes::from(number.to_string());
            archive.write_closed("ns", BEGIN + number * nanos_apart, "run", info).await.expect("written");
        }
    }

    fn numbers(page: &[Closed]) -> Vec<u64> {
        page.iter().map(|closed| String::from_utf8_lossy(&closed.info).parse().expect("a number")).collect()
    }

    async fn page(archive: &Archive, after: &str, limit: usize) -> Vec<Closed> {
        archive.list_closed("ns", after).await.expect("begun").next(limit).await.expect("listed")
    }

    async fn check(archive: Archive) {
        assert_eq!(page(&archive, "", 9).await, []);
        write_fifty(&archive, HOUR).await;
        archive.write_closed("other", 1, "run", Bytes::new()).await.expect("written");
        for limit in [1, 2, 7] {
            let mut list = archive.list_closed("ns", "").await.expect("begun");
            let (mut seen, mut after) = (Vec::new(), String::new());
            loop {
                let next = list.next(limit).await.expect("listed");
                assert_eq!((next.len(), &next), (limit.min(50 - seen.len()), &page(&archive, &after, limit).await));
                let Some(last) = next.last() else { break };
                after.clone_from(&last.place);
                seen.extend(numbers(&next));
            }
            assert_eq!(seen, (0..50).rev().collect::<Vec<_>>());
        }
        assert_eq!(numbers(&page(&archive, &place_of(BEGIN + 7 * HOUR), 2).await), [7, 6]);
        assert_eq!(numbers(&page(&archive, &place_of(BEGIN + 99 * HOUR), 2).await), [49, 48]);
    }

    #[tokio::test]
    async fn the_newest_come_first_whatever_the_store() {
        check(archive(MemoryStore::default())).await;
        check(in_directory(&tempfile::tempdir().expect("a directory"))).await;
    }

    #[tokio::test]
    async fn large_ones_come_a_few_at_a_time() {
        let archive = archive(MemoryStore::default());
        for number in 0..100 {
            let info = vec![number; NEXT_BYTES_MAX / 16].into();
            archive.write_closed("ns", BEGIN + u64::from(number) * HOUR, "run", info).await.expect("written");
        }
        let (mut list, mut seen) = (archive.list_closed("ns", "").await.expect("begun"), Vec::new());
        for (limit, count) in [(90, 15 + READS), (1, 1), (90, 15 + READS), (90, 5), (90, 0)] {
            let next = list.next(limit).await.expect("listed");
            assert_eq!(next.len(), count);
            seen.extend(next.iter().map(|closed| closed.info[0]));
        }
        assert_eq!(seen, (0..100).rev().collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_list_goes_on_behind_the_names_that_a_directory_gives_at_once() {
        let folder = tempfile::tempdir().expect("a directory");
        let archive = in_directory(&folder);
        write_fifty(&archive, 1).await;
        let places: Vec<_> =
            (0..NAMES_AT_ONCE as u64 + 70).rev().map(|number| place_of(BEGIN + number) + "-run").collect();
        // The archive would sync each.
        for place in &places {
            std::fs::write(folder.path().join("not/yet/deep/er/ns/closed").join(place), "").expect("written");
        }
        let mut list = archive.list_closed("ns", "").await.expect("begun");
        for expected in places.chunks(1000).chain([&[][..]]) {
            assert!(list.next_places(1000).await.expect("listed") == expected);
        }
    }

    #[tokio::test]
    async fn a_directory_is_not_read_again_for_names_that_it_has_given() {
        let folder = tempfile::tempdir().expect("a directory");
        let archive = in_directory(&folder);
        write_fifty(&archive, 2).await;
        let mut list = archive.list_closed("ns", "").await.expect("begun");
        assert_eq!(numbers(&list.next(2).await.expect("listed")), [49, 48]);
        archive.write_closed("ns", BEGIN + 2 * 45 - 1, "run", Bytes::from("99")).await.expect("written");
        for number in [47, 46] {
            let name = format!("not/yet/deep/er/ns/closed/{}-run", place_of(BEGIN + 2 * number));
            std::fs::remove_file(folder.path().join(name)).expect("removed");
        }
        assert_eq!(numbers(&list.next(2).await.expect("listed")), [45, 44]);
    }
}
