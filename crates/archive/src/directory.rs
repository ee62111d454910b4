//! A directory as a store: each object a file, which appears when it is durable.

use std::collections::{BTreeSet, BinaryHeap};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use base::Entropy;
use bytes::Bytes;
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt;

use crate::store::{Part, Store, StoreError, Upload};

/// No name of an object begins like that of a file that is being written.
const UNFINISHED: char = '.';
/// A file system lists in no order, so the first name costs all. A list gets so many for that, which are 3 MB.
pub(crate) const NAMES_AT_ONCE: usize = 32_768;
/// Directories that are remembered to be durable. Each workflow has one; the few above those are found again at once.
const DURABLE_MAX: usize = 1024;

pub(crate) struct Directory {
    tree: Arc<Tree>,
    entropy: Arc<dyn Entropy>,
}

struct Tree {
    root: PathBuf,
    /// That a directory is there does not make it so: who made it may be about to sync, or have failed to.
    durable: Mutex<BTreeSet<PathBuf>>,
}

struct FileUpload {
    /// Until it is finished.
    written: PathBuf,
    path: PathBuf,
    file: File,
}

impl Directory {
    pub(crate) fn open(root: &str, entropy: Arc<dyn Entropy>) -> Result<Self, StoreError> {
        let tree = Tree::new(root.into());
        tree.make(&tree.root, sync).map_err(|error| StoreError(format!("cannot make {root}: {error}")))?;
        Ok(Self { tree: Arc::new(tree), entropy })
    }

    /// None: there is no such path.
    async fn look<T: Send + 'static>(
        &self,
        name: &str,
        look: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, StoreError> {
        at(self.tree.root.join(name), |path| match look(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            found => found.map(Some),
        })
        .await
    }
}

impl Tree {
    const fn new(root: PathBuf) -> Self {
        Self { root, durable: Mutex::new(BTreeSet::new()) }
    }

    /// Afterwards the whole way to it is durable. A root that was there is the operator's, and taken to be.
    fn make(&self, directory: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
        let is_sure = |path: &Path| (self.root.starts_with(path) || self.durable().contains(path)) && path.exists();
        let unsure: Vec<_> = directory.ancestors().take_while(|path| !is_sure(path)).collect();
        // Somebody may have removed them since.
        unsure.iter().for_each(|path| _ = self.durable().remove(*path));
        std::fs::create_dir_all(directory)?;
        unsure.iter().try_for_each(|path| sync(parent(path)))?;
        let mut durable = self.durable();
        if durable.len() + unsure.len() > DURABLE_MAX {
            durable.clear();
        }
        durable.extend(unsure.into_iter().map(Path::to_owned));
        Ok(())
    }

    fn durable(&self) -> MutexGuard<'_, BTreeSet<PathBuf>> {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Store for Directory {
    async fn create(&self, name: &str) -> Result<Box<dyn Upload>, StoreError> {
        let (tree, path) = (Arc::clone(&self.tree), self.tree.root.join(name));
        let (directory, name) = (parent(&path), path.file_name().unwrap_or_default().to_string_lossy());
        at(directory.to_owned(), move |directory| tree.make(directory, sync)).await?;
        // Two nodes may write the same.
        let written = directory.join(format!("{UNFINISHED}{}-{name}", self.entropy.next_u64()));
        let file = File::create(&written).await.map_err(|error| failed(&written, &error))?;
        Ok(Box::new(FileUpload { written, path, file }))
    }

    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Part>, StoreError> {
        self.look(name, move |path| read(path, range)).await
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let names = self.look(directory, |path| first_names(path, true, "", usize::MAX));
        Ok(names.await?.unwrap_or_default())
    }

    async fn list(&self, directory: &str, after: &str, wanted: usize) -> Result<Vec<String>, StoreError> {
        let after = after.to_owned();
        let names = self.look(directory, move |path| first_names(path, false, &after, wanted.max(NAMES_AT_ONCE)));
        Ok(names.await?.unwrap_or_default())
    }
}

#[async_trait]
impl Upload for FileUpload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.file.write_all(&bytes).await.map_err(|error| failed(&self.written, &error))
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        let finished = async {
            self.file.flush().await?;
            self.file.sync_all().await?;
            fs::rename(&self.written, &self.path).await
        };
        finished.await.map_err(|error| failed(&self.written, &error))?;
        at(parent(&self.path).to_owned(), sync).await
    }

    async fn abort(&mut self) {
        // What is left is no object.
        let _ = fs::remove_file(&self.written).await;
    }
}

fn read(path: &Path, range: Range<u64>) -> io::Result<Part> {
    let file = std::fs::File::open(path)?;
    let size = file.metadata()?.len();
    let length = range.end.min(size).saturating_sub(range.start);
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(Part { bytes: bytes.into(), size })
}

/// Of directories, or else of objects; in order.
fn first_names(directory: &Path, is_dir: bool, after: &str, limit: usize) -> io::Result<Vec<String>> {
    // The first so far, the last of them on top.
    let mut first = BinaryHeap::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        let is_late = first.len() >= limit && first.peek().is_some_and(|last| name > *last);
        if is_late || name.as_str() <= after || name.starts_with(UNFINISHED) {
            continue;
        }
        match entry.file_type() {
            Ok(kind) if kind.is_dir() == is_dir => first.push(name),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        if first.len() > limit {
            first.pop();
        }
    }
    let mut names = first.into_vec();
    names.sort_unstable();
    Ok(names)
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Makes the names in a directory durable.
fn sync(directory: &Path) -> io::Result<()> {
    std::fs::File::open(directory)?.sync_all()
}

/// All of it in one go on a thread that may block: to change threads costs more than a call of the file system.
async fn at<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    let done = tokio::task::spawn_blocking(move || work(&path).map_err(|error| failed(&path, &error)));
    done.await.map_err(|error| StoreError(format!("work on a directory was broken off: {error}")))?
}

fn failed(path: &Path, error: &io::Error) -> StoreError {
    StoreError(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The directories that were synced for it, from `top` on.
    fn synced(tree: &Tree, top: &Path, name: &str) -> Vec<String> {
        let mut synced = Vec::new();
        let note = |path: &Path| {
            synced.push(path.strip_prefix(top).unwrap().display().to_string());
            Ok(())
        };
        tree.make(&tree.root.join(name), note).unwrap();
        synced
    }

    #[test]
    fn each_directory_is_made_durable_once_whoever_has_made_it() {
        let top = tempfile::tempdir().unwrap();
        let tree = Tree::new(top.path().join("root"));
        let synced = |name| synced(&tree, top.path(), name);
        assert_eq!(synced("a/b"), ["root/a", "root", ""]);
        assert!(synced("a/b").is_empty());
        assert_eq!(synced("a/c"), ["root/a"]);
        std::fs::create_dir_all(tree.root.join("of/another")).unwrap();
        assert_eq!(synced("of/another"), ["root/of", "root"]);
        // Removed, and made again with a sync that fails.
        std::fs::remove_dir_all(tree.root.join("a")).unwrap();
        tree.make(&tree.root.join("a/b"), |_| Err(ErrorKind::Other.into())).unwrap_err();
        assert_eq!(synced("a/b"), ["root/a", "root"]);
    }

    #[test]
    fn few_directories_are_remembered() {
        let top = tempfile::tempdir().unwrap();
        let tree = Tree::new(top.path().to_owned());
        let syncs: usize = (0..2 * DURABLE_MAX).map(|run| synced(&tree, top.path(), &format!("a/{run}")).len()).sum();
        assert!(tree.durable().len() <= DURABLE_MAX && syncs <= 2 * DURABLE_MAX + 3, "{syncs} syncs");
    }

    #[test]
    fn the_first_names_are_of_one_sort_and_finished() {
        let folder = tempfile::tempdir().unwrap();
        for name in (10..100).map(|number| number.to_string()).chain([".1-10".to_owned()]) {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        std::fs::create_dir(folder.path().join("11a")).unwrap();
        let first = |is_dir, after| first_names(folder.path(), is_dir, after, 3).unwrap();
        assert_eq!(first(false, ""), ["10", "11", "12"]);
        assert_eq!(first(false, "50"), ["51", "52", "53"]);
        assert_eq!(first(false, "98"), ["99"]);
        assert_eq!(first(true, ""), ["11a"]);
    }
}
