//! Tracks the rows that may expire while a transaction runs, and deletes the [overdue](super::postponed) ones.
//!
//! A job that has fetched an overdue row gets its result only if that row is deleted. The deletion waits for the
//! reservation of any command that found the row alive, or makes that command conflict. No client therefore sees a row
//! expire before a commit that relies on it, and nothing must be undone if a node fails.

use std::mem::take;
use std::time::Duration;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{Interval, Timestamp};

use super::Txn;
use super::postponed::DELAY_MS;
use crate::adapter::rewrite::{Direction, LOCK_ROWS, Rewrite, until};

/// The most keys in each list of [`PostponedRows`]. The next run finds the others.
const MAX_LISTED: usize = 1 << 16;

/// The postponed rows that a snapshot has fetched, whether or not they are in the read set.
#[derive(Default)]
pub(super) struct PostponedRows {
    live: Vec<Bytes>,
    overdue: Vec<Bytes>,
}

impl PostponedRows {
    pub fn note(&mut self, key: &[u8], is_overdue: bool) {
        let keys = if is_overdue { &mut self.overdue } else { &mut self.live };
        if keys.len() < MAX_LISTED {
            keys.push(Bytes::copy_from_slice(key));
        }
    }
}

#[derive(Default)]
pub(super) struct Expiring {
    may_postpone: bool,
    /// Whether a job has written, even if that was rolled back.
    pub has_written: bool,
    /// The keys of the read set that expire within [`DELAY_MS`], in the order of their reads.
    keys: Vec<Bytes>,
    /// How long after the snapshot the first of them expires.
    soonest: Option<Duration>,
    /// Set if the transaction could not delete its overdue rows.
    restore: Option<Rewrite>,
}

impl Txn {
    /// Lets the batch postpone the expiry of the rows in the read set, if it must run again. Call it in a job that may
    /// write. All readers of the keyspace must then use jobs, or check [`is_postponed`](super::Row::is_postponed).
    pub fn postpone_expiries(&mut self) {
        self.expiring.may_postpone = true;
    }

    /// Call it before `key` joins the read set.
    pub(super) fn note_expiry(&mut self, key: &Bytes, expire_at: Timestamp) {
        let left = until(self.now, expire_at);
        if left < Duration::from_millis(DELAY_MS)
            && !crate::adapter::is_internal(key)
            && !self.read_keys.contains_key(key)
        {
            self.expiring.keys.push(key.clone());
            self.expiring.soonest = self.expiring.soonest.into_iter().chain([left]).min();
        }
    }

    /// The rows to restore before the next run, if overdue rows have prevented the commit.
    pub(crate) fn take_restore(&mut self) -> Option<Rewrite> {
        self.expiring.restore.take()
    }

    /// The rows to postpone before the next run, if any may expire `within` this time after the snapshot. A scan skips
    /// rows, so that is possible in every range.
    pub(crate) fn take_postponement(&mut self, within: Duration) -> Option<Rewrite> {
        let Expiring { may_postpone, has_written, mut keys, soonest, .. } = take(&mut self.expiring);
        let mut ranges: Vec<_> = self.read_ranges.iter().map(|(range, _)| range.clone()).collect();
        // A script that has only read so far may never write, and should then not delay the writers of all its keys.
        if !has_written {
            keys.truncate(LOCK_ROWS);
            ranges.clear();
        }
        let is_due = !ranges.is_empty() || soonest.is_some_and(|left| left <= within);
        (may_postpone && is_due).then_some(Rewrite { direction: Direction::Postpone, keys, ranges })
    }

    /// The rows of `rewrite` that the running job's user may reserve.
    pub(crate) fn reservable(&self, rewrite: &Rewrite) -> Vec<Interval> {
        let rows = rewrite.keys.iter().cloned().map(Interval::point).chain(rewrite.ranges.iter().cloned());
        rows.filter(|range| self.may_write_all(range)).collect()
    }

    /// Adds deletions of the overdue rows that were fetched, just before the commit. They belong to no job, so they
    /// need no grant and no job's rollback undoes them.
    ///
    /// Returns false if the transaction must not commit, but run again after [`Txn::take_restore`].
    pub(super) fn delete_overdue(&mut self) -> bool {
        let Some(snapshot) = &mut self.snapshot else { return true };
        let PostponedRows { live, overdue: mut keys } = take(snapshot.postponed.get_mut());
        if keys.is_empty() || !guards::on(Guard::OverdueRowDeleted) {
            return true;
        }
        if !self.has_writes() {
            // The reads of jobs that write nothing are never validated or reserved. Those jobs run again instead, and
            // would then find the next rows overdue unless the live ones are restored too.
            (self.read_keys, self.read_ranges) = Default::default();
            keys.extend(live);
        } else if keys.len() < MAX_LISTED && keys.iter().all(|key| self.try_delete_overdue(key)) {
            // The stored expiry of these rows may be near, which would fail the commit.
            self.expiring.may_postpone = true;
            self.expiring.soonest = Some(Duration::ZERO);
            self.expiring.keys.extend(keys);
            return true;
        }
        self.expiring.restore = Some(Rewrite { direction: Direction::Restore, keys, ranges: Vec::new() });
        false
    }

    /// Returns whether the deletion fits the limits.
    fn try_delete_overdue(&mut self, key: &Bytes) -> bool {
        let fits = self.read_keys.contains_key(key) || self.count_read(key.len()).is_ok();
        self.read_keys.entry(key.clone()).or_insert(false);
        fits && (self.writes.rows().contains_key(key) || self.delete(key.clone()).is_ok())
    }
}
