//! Admits the writes of one job on a full disk.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::Interval;

use super::cache::bounds;
use super::{ROW_BYTES, Row, Savepoint, Txn, payload_bytes};
use crate::adapter::Result;

/// What a quota counts for a row besides its key and value.
const PREFIX_BYTES: usize = 22;
/// The first request for the rows of a discarded range asks for this many.
const DISCARDED_ROWS: usize = 64;

fn live_bytes(key: &[u8], row: Option<&Row>) -> usize {
    if row.is_some() { PREFIX_BYTES + payload_bytes(key, row) } else { 0 }
}

/// Why a job writes. As a disk fills into its reserved space, the purposes are refused in this order, so that consumers
/// can still drain their queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

    /// By how much the running job grows the live rows, or 0 if it does not. The ranges that it has
    /// [discarded](Txn::discard) count as removed. This may read the replaced rows, so call it only while space is short.
    pub async fn grown_bytes(&mut self) -> Result<usize> {
        let mut added = 0_usize;
        let mut removed = 0_usize;
        let mut unread = Vec::new();
        for key in BTreeSet::from_iter(self.writes.since(0)) {
            added += live_bytes(key, self.writes.rows()[key].as_ref());
            match self.writes.before_job(key).or_else(|| self.cache.get(key)) {
                Some(row) => removed += live_bytes(key, row),
                None => unread.push(key.clone()),
            }
        }
        while let Some(snapshot) = self.snapshot.as_ref().filter(|_| added > removed && !unread.is_empty()) {
            let rows = snapshot.get(&unread, self.now).await?;
            for (key, row) in unread.drain(..rows.len()).zip(rows) {
                removed += live_bytes(&key, row.as_ref());
            }
        }
        for index in self.discarded_before..self.discarded.len() {
            if added <= removed {
                break;
            }
            let visit = |key: &Bytes, row: &Row| {
                removed += live_bytes(key, Some(row));
                if added > removed { ControlFlow::Continue(0) } else { ControlFlow::Break(()) }
            };
            self.walk(self.discarded[index].clone(), false, DISCARDED_ROWS, visit).await?;
        }
        Ok(added.saturating_sub(removed))
    }

    /// The most by which the live rows have grown since `savepoint`, or minus the least by which they have shrunk. It
    /// reads nothing, so a row counts as removed only if the transaction had read it.
    pub fn growth_since(&self, savepoint: &Savepoint) -> isize {
        self.growth - savepoint.growth
    }

    pub(super) fn count_write(&mut self, key: &Bytes, row: Option<&Row>) {
        let old = self.known(key).flatten();
        self.growth += live_bytes(key, row).cast_signed() - live_bytes(key, old).cast_signed();
    }

    pub(super) fn count_discard(&mut self, range: &Interval) {
        let written = self.writes.rows();
        let read = self.cache.rows().range::<Bytes, _>(bounds(range)).filter(|(key, _)| !written.contains_key(*key));
        let rows = read.chain(written.range::<Bytes, _>(bounds(range)));
        self.growth -= rows.map(|(key, row)| live_bytes(key, row.as_ref())).sum::<usize>().cast_signed();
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
