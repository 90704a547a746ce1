//! How far the outgoing snapshots are, for the node's status.

use std::sync::{Arc, Weak};

use drover_wire::proto::v1::SnapshotProgress;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Outgoing(Mutex<Vec<Weak<Mutex<SnapshotProgress>>>>);

impl Outgoing {
    /// Lists a transfer until the result is dropped.
    pub(super) fn track(&self, start: SnapshotProgress) -> Arc<Mutex<SnapshotProgress>> {
        let progress = Arc::new(Mutex::new(start));
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&progress));
        progress
    }

    pub(crate) fn list(&self) -> Vec<SnapshotProgress> {
        self.0.lock().iter().filter_map(Weak::upgrade).map(|progress| *progress.lock()).collect()
    }
}
