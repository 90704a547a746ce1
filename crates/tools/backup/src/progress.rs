//! The progress of an operation.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::Id;

/// The state of a running operation.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// The job to resume if the operation stops now.
    pub job: Option<Id>,
    /// Whether a backup began, but can never be completed.
    pub(crate) is_lost: bool,
    /// Spans for a backup; otherwise stored bytes.
    pub done: u64,
    pub total: u64,
    pub rows: u64,
    /// The size of the keys and values that a backup has read.
    pub bytes: u64,
}

/// A [`Status`] that an operation updates and its caller polls. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Progress(Arc<Mutex<Status>>);

impl Progress {
    pub fn status(&self) -> Status {
        self.0.lock().clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.0.lock());
    }
}
