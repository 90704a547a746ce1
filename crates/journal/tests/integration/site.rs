//! A namespace under test.

use std::time::{Duration, Instant};

use drover_journal::{Int, Journal, List, Options, Result, Snapshot, Store};
use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;

use crate::stores::Tap;

pub const COUNT: Int = Int::new("count");
pub const LOG: List<i64> = List::new("log");
pub const NEVER: Duration = Duration::from_secs(86_400);
pub const SOON: Duration = Duration::from_millis(20);

/// Nothing happens in the background, and `compact` folds every segment.
pub fn manual() -> Options {
    Options::default().sync_interval(NEVER).timeout(NEVER).compaction_segments(1).compaction_age(Duration::ZERO)
}

pub async fn add(journal: &Journal, delta: i64) {
    journal.apply(COUNT.add(delta)).await.unwrap();
}

pub async fn flushed(journal: &Journal) -> i64 {
    COUNT.get(&journal.flush().await.unwrap())
}

pub async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition().await {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(SOON).await;
    }
}

pub struct Site {
    pub store: Store,
    pub namespace: String,
}

impl Site {
    pub fn new(store: &Store, namespace: &str) -> Self {
        Self { store: store.clone(), namespace: namespace.to_owned() }
    }

    pub fn memory() -> Self {
        Self::new(&Store::memory(), "test")
    }

    pub async fn open(&self) -> (Journal, Tap) {
        self.open_with(manual()).await
    }

    pub async fn open_with(&self, options: Options) -> (Journal, Tap) {
        let (store, tap) = Tap::on(&self.store);
        (Journal::open(store, &self.namespace, options).await.unwrap(), tap)
    }

    /// What a new process reads.
    pub async fn read(&self) -> Result<Snapshot> {
        Ok(Journal::open(self.store.clone(), &self.namespace, manual().read_only(true)).await?.snapshot())
    }

    pub async fn count(&self) -> i64 {
        COUNT.get(&self.read().await.unwrap())
    }

    pub fn path(&self, suffix: &str) -> Path {
        format!("{}{suffix}", self.namespace).into()
    }

    pub async fn segments(&self) -> Vec<Path> {
        let objects = self.store.objects().list(Some(&self.path("/seg")));
        let mut paths: Vec<Path> = objects.map_ok(|object| object.location).try_collect().await.unwrap();
        paths.sort();
        paths
    }

    pub async fn get(&self, path: &Path) -> String {
        String::from_utf8(self.store.objects().get(path).await.unwrap().bytes().await.unwrap().into()).unwrap()
    }

    pub async fn put(&self, path: &Path, text: &str) {
        self.store.objects().put(path, text.to_owned().into()).await.unwrap();
    }

    pub async fn delete(&self, path: &Path) {
        self.store.objects().delete(path).await.unwrap();
    }
}
