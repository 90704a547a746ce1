//! Lets a test block a log's disk writes. Not part of the API.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use drover_rafttypes::Entry;
use drover_types::GroupId;
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use crate::engine::{self, Change, LogEngine, Recovered};
use crate::error::LogError;
use crate::node_log::NodeLog;
use crate::options::LogOptions;

/// A gate between the writer thread and the engine. Every batch passes it before its write and fsync.
#[derive(Default)]
pub struct FsyncGate {
    closed: Mutex<bool>,
    opened: Condvar,
    /// Number of batches that have reached the gate, and number that have passed it.
    batches: watch::Sender<(usize, usize)>,
}

impl FsyncGate {
    /// Blocks all batches until the returned value is dropped.
    pub fn close(self: &Arc<Self>) -> Closed {
        *self.closed.lock() = true;
        Closed(Arc::clone(self))
    }

    /// Waits until a batch is blocked at the gate, and returns the number of batches that passed before it.
    pub async fn wait_for_batch(&self) -> usize {
        let mut batches = self.batches.subscribe();
        let blocked = batches.wait_for(|(arrived, passed)| arrived > passed).await;
        blocked.map_or(0, |batches| batches.1)
    }

    /// Returns the number of batches that have passed.
    pub fn passed(&self) -> usize {
        self.batches.borrow().1
    }
}

/// Keeps the gate closed until dropped.
#[must_use = "the gate reopens when this is dropped"]
pub struct Closed(Arc<FsyncGate>);

impl Drop for Closed {
    fn drop(&mut self) {
        *self.0.closed.lock() = false;
        self.0.opened.notify_all();
    }
}

/// Like [`NodeLog::open`], but adds a gate, which is initially open.
///
/// # Errors
/// As [`NodeLog::open`].
pub fn open(dir: &Path, options: LogOptions) -> Result<(NodeLog, Arc<FsyncGate>), LogError> {
    let gate = Arc::new(FsyncGate::default());
    Ok((open_hooked(dir, options, Arc::clone(&gate))?, gate))
}

/// What a test runs ahead of the engine's calls.
pub(crate) trait Hooks: Send + Sync + 'static {
    /// An error takes the place of the write.
    fn before_write(&self, changes: &[(GroupId, Change)]) -> Result<(), LogError>;

    fn before_reclaim(&self) {}
}

impl Hooks for FsyncGate {
    fn before_write(&self, _: &[(GroupId, Change)]) -> Result<(), LogError> {
        self.batches.send_modify(|(arrived, _)| *arrived += 1);
        self.opened.wait_while(&mut self.closed.lock(), |closed| *closed);
        self.batches.send_modify(|(_, passed)| *passed += 1);
        Ok(())
    }
}

pub(crate) fn open_hooked(dir: &Path, options: LogOptions, hooks: Arc<impl Hooks>) -> Result<NodeLog, LogError> {
    let engine = engine::open(dir, &options)?;
    NodeLog::with_engine(Box::new(Hooked { engine, hooks }), options)
}

struct Hooked {
    engine: Box<dyn LogEngine>,
    hooks: Arc<dyn Hooks>,
}

impl LogEngine for Hooked {
    fn write(&self, changes: &[(GroupId, Change)]) -> Result<u64, LogError> {
        self.hooks.before_write(changes)?;
        self.engine.write(changes)
    }

    fn read(&self, group: GroupId, range: Range<u64>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        self.engine.read(group, range, max_bytes)
    }

    fn groups(&self) -> Result<Vec<GroupId>, LogError> {
        self.engine.groups()
    }

    fn recover(&self, group: GroupId) -> Result<Recovered, LogError> {
        self.engine.recover(group)
    }

    fn reclaim(&self) -> Result<Vec<GroupId>, LogError> {
        self.hooks.before_reclaim();
        self.engine.reclaim()
    }
}
