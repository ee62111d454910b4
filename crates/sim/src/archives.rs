//! The archive that all nodes of a run share. It is far away, and while things break it often fails, also when it has done
//! what it was asked for.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use archive::{Archive, Archives, MemoryStore, Part, Store, StoreError, Upload};
use async_trait::async_trait;
use base::Reached;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::clock::elapsed;
use crate::nemesis::CHAOS;

const URI: &str = "memory:/archive";
/// Of a request, and of its answer.
const WAY_MAX: Duration = Duration::from_millis(40);
/// So many of either are lost while things break.
const LOST: f64 = 0.1;

/// As the nodes have it, and as it is. Two runs in five have none.
pub(crate) fn of(seed: u64) -> (Archives, Option<Archive>) {
    let with = |store: Arc<dyn Store>| Archives::new(vec![(URI.to_owned(), store)]);
    if seed / 5 % 5 >= 3 {
        return (Archives::default(), None);
    }
    let (inner, way) = (MemoryStore::default(), Way(Arc::new(Mutex::new(StdRng::seed_from_u64(seed)))));
    (with(Arc::new(Far { inner: inner.clone(), way })), with(Arc::new(inner)).open(URI))
}

#[derive(Clone)]
struct Way(Arc<Mutex<StdRng>>);

impl Way {
    async fn there_and_back<T>(&self, there: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        self.go().await?;
        let answer = there.await?;
        self.go().await.map(|()| answer)
    }

    async fn go(&self) -> Result<(), StoreError> {
        let (takes, is_lost) = {
            let mut rng = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            (rng.random_range(Duration::ZERO..WAY_MAX), rng.random_bool(LOST))
        };
        tokio::time::sleep(takes).await;
        if is_lost && elapsed() < CHAOS {
            Reached::ArchiveFailed.note();
            return Err(StoreError("simulated loss".to_owned()));
        }
        Ok(())
    }
}

struct Far<T> {
    inner: T,
    way: Way,
}

#[async_trait]
impl Store for Far<MemoryStore> {
    async fn create(&self, name: &str) -> Result<Box<dyn Upload>, StoreError> {
        Ok(Box::new(Far { inner: self.inner.create(name).await?, way: self.way.clone() }))
    }

    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Part>, StoreError> {
        self.way.there_and_back(self.inner.read(name, range)).await
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.way.there_and_back(self.inner.directories(directory)).await
    }

    async fn list(&self, directory: &str, after: &str, wanted: usize) -> Result<Vec<String>, StoreError> {
        self.way.there_and_back(self.inner.list(directory, after, wanted)).await
    }
}

/// Objects are small here, and go in one request.
#[async_trait]
impl Upload for Far<Box<dyn Upload>> {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.inner.write(bytes).await
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        self.way.there_and_back(self.inner.finish()).await
    }

    async fn abort(&mut self) {
        self.inner.abort().await;
    }
}
