//! Admits the writes of one job on a full disk.

use super::{ROW_BYTES, Txn};
use crate::node::Result;

/// Why a job writes. As a disk fills into its reserved space, the purposes are refused in this order, so that consumers
/// can still drain their queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// It adds data, which a full disk refuses.
    Adds,
    /// It takes work from a queue.
    Takes,
    /// It removes data for good.
    Frees,
    /// It completes work that was taken, which a refusal could lose.
    Finishes,
}

impl Txn {
    /// Declares why the running job writes. The default is [`Purpose::Frees`] if it only deletes, and otherwise
    /// [`Purpose::Adds`].
    pub fn admit_as(&mut self, purpose: Purpose) {
        self.purpose = Some(purpose);
    }

    /// Whether the disks would now admit what the running job has written, for `purpose`.
    pub fn has_space(&self, purpose: Purpose) -> bool {
        self.check_space(purpose).is_ok()
    }

    /// Whether the keyspace has kept growing since it exceeded its quota. The protocol should then admit additions only
    /// from clients that it knows to be draining a queue.
    pub fn is_quota_overrun(&self) -> bool {
        let store = self.snapshot.as_ref().map(|snapshot| &snapshot.store);
        store.is_some_and(|store| store.background.is_quota_overrun(store.attachment().id()))
    }

    pub(super) fn admit_job(&self) -> Result<()> {
        let only_deletes = || self.writes.since(0).all(|key| self.writes.rows()[key].is_none());
        self.check_space(self.purpose.unwrap_or(Purpose::Adds)).or_else(|error| match self.purpose {
            None if only_deletes() => self.check_space(Purpose::Frees),
            _ => Err(error),
        })
    }

    /// Checks the running job's writes against the free disk space. They are the writes since the outermost savepoint.
    fn check_space(&self, purpose: Purpose) -> Result<()> {
        let Some(store) = self.snapshot.as_ref().map(|snapshot| &snapshot.store) else { return Ok(()) };
        let session = match purpose {
            Purpose::Adds => &store.background,
            Purpose::Takes => &store.background.taking(),
            Purpose::Frees => &store.background.freeing(),
            Purpose::Finishes => &store.background.finishing(),
        };
        // The size matters only for a large transaction, which could use up all the space reserved for its purpose.
        // Each row is written three times: to the log, as a lock and as a version.
        let stored_bytes = 3 * (self.writes.payload_bytes() + self.writes.rows().len() * ROW_BYTES);
        let bytes = if self.is_large() { stored_bytes as u64 } else { 0 };
        session.check_space(store.attachment().id(), self.writes.since(0), bytes)
    }
}
