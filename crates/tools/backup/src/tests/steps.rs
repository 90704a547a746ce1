//! Numbers the calls that one simulated process makes to the store and the cluster, and stops it at one of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use async_trait::async_trait;
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub struct Steps {
    /// The calls left before the process stops. `None` never stops it.
    pub left: Mutex<Option<usize>>,
    pub stopped: CancellationToken,
    pub woken: CancellationToken,
    /// The writes left before the disk is full.
    pub space: Mutex<Option<usize>>,
    pub written: Mutex<BTreeSet<Path>>,
    /// Files that a stopped listing misses, because it had passed their names when they were written.
    pub missed: Mutex<BTreeSet<Path>>,
    pub commits: AtomicUsize,
}

fn is_used_up(counter: &Mutex<Option<usize>>) -> bool {
    counter.lock().as_mut().is_some_and(|left| std::mem::replace(left, left.saturating_sub(1)) == 0)
}

impl Steps {
    /// Returns whether the call was stopped.
    pub async fn step(&self) -> bool {
        let stops = is_used_up(&self.left) && !self.woken.is_cancelled();
        if stops {
            self.stopped.cancel();
            self.woken.cancelled().await;
        }
        stops
    }

    pub fn commits(&self) -> usize {
        self.commits.load(SeqCst)
    }
}

#[derive(Debug, Clone, derive_more::Display)]
#[display("memory")]
pub struct SteppedStore(pub Arc<InMemory>, pub Arc<Steps>);

#[async_trait]
impl ObjectStore for SteppedStore {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.1.step().await;
        if is_used_up(&self.1.space) {
            return Err(object_store::Error::Generic { store: "memory", source: "No space left on device".into() });
        }
        self.1.written.lock().insert(path.clone());
        self.0.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("a multipart upload cannot be conditional")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        // What a read of the catalog returns is decided by its listing.
        if path.as_ref().starts_with("data/") {
            self.1.step().await;
        }
        self.0.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let steps = Arc::clone(&self.1);
        let stepped = paths.and_then(move |path| {
            let steps = Arc::clone(&steps);
            async move {
                steps.step().await;
                Ok(path)
            }
        });
        self.0.delete_stream(stepped.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let Self(store, steps) = self.clone();
        let prefix = prefix.cloned();
        let listing = async move {
            let missed = if steps.step().await { steps.missed.lock().clone() } else { BTreeSet::new() };
            store.list(prefix.as_ref()).try_filter(move |file| ready(!missed.contains(&file.location)))
        };
        stream::once(listing).flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.1.step().await;
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("nothing is copied")
    }
}
