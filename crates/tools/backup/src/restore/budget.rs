//! Divides each limit of a restore equally among the lanes that run.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The number of running lanes. It only falls, so a share only grows, and no lane waits for another's memory.
#[derive(Debug, Clone)]
pub struct Budget(Arc<AtomicUsize>);

impl Budget {
    pub fn new(lanes: usize) -> Self {
        Self(Arc::new(lanes.into()))
    }

    /// One lane's share of `total`, and at least 1.
    pub fn share(&self, total: usize) -> usize {
        (total / self.0.load(Relaxed)).max(1)
    }

    /// Returns this lane's share, which raises that of the others.
    pub fn release(self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
