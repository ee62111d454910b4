//! The seam: where objects lie.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;

/// Objects with names like paths.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Begins an object. Nothing is seen of it before it is finished; then it takes the place of one with its name.
    async fn create(&self, name: &str) -> Result<Box<dyn Upload>, StoreError>;

    /// A part of an object, as far as there is so much of it. None: there is no such object.
    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Part>, StoreError>;

    /// Names of the directories in a directory, in order.
    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError>;

    /// Names of the first objects of a directory, in order, of those that come behind `after`. Fewer than `wanted` are all
    /// there are. A store gives more if it would have to do the same work again for them.
    async fn list(&self, directory: &str, after: &str, wanted: usize) -> Result<Vec<String>, StoreError>;
}

/// An object that is being written.
#[async_trait]
pub trait Upload: Send {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError>;

    /// Returns once the object is durable.
    async fn finish(&mut self) -> Result<(), StoreError>;

    /// Leaves nothing behind, as far as that can be done.
    async fn abort(&mut self);
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    pub bytes: Bytes,
    /// Of the whole object.
    pub size: u64,
}

/// The store is away, or refuses. Asking again may help.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the archive fails: {0}")]
pub struct StoreError(pub String);
