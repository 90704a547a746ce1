//! The steps that a batch takes with its transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::{Large, Session};
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Interval, Mutation, ReadSet, Reason, Timestamp, TxnId, TxnUpdate};

use super::snapshot::Snapshot;
use super::{Row, Savepoint, Txn};
use crate::adapter::job::Committed;
use crate::adapter::{Result, Store, commit};

/// The most ranges that a large transaction reserves for each of its read keys, read ranges and written keys. All three
/// together must fit one reservation.
const MAX_HULLS: usize = 128;
/// The least number of rows that a scan fetches in a large transaction, which probably reads the next rows too.
const LARGE_READ_AHEAD: usize = 128;

impl Txn {
    /// Takes a snapshot, and fetches the `declared` rows with the same request if they fit.
    pub(crate) async fn begin(
        store: &Arc<Store>,
        id: TxnId,
        declared: BTreeSet<Bytes>,
        jobs: usize,
        large: Option<Arc<Large>>,
    ) -> Result<Self> {
        let (snapshot, rows) = Snapshot::take(store, declared.into_iter().collect(), large.is_some()).await?;
        let mut txn = Self::on(snapshot, id, jobs, large);
        txn.cache.insert(rows, None);
        txn.hold(0)?;
        Ok(txn)
    }

    /// Begins the part in `store` of a large transaction whose snapshot is at `at`.
    pub(crate) fn begin_part(store: &Arc<Store>, id: TxnId, at: Timestamp, large: &Arc<Large>) -> Self {
        Self::on(Snapshot::new(store, at, true), id, 1, Some(Arc::clone(large)))
    }

    fn on(snapshot: Snapshot, id: TxnId, jobs: usize, large: Option<Arc<Large>>) -> Self {
        let (limits, read_ahead) = match &large {
            Some(large) => (*large.limits(), LARGE_READ_AHEAD),
            None => (*snapshot.store.attachment().limits(), jobs),
        };
        let now = snapshot.at;
        Self { snapshot: Some(snapshot), now, limits, large, id: id.0, read_ahead, ..Self::default() }
    }

    /// Starts a job: authorizes the following accesses with `session`, and resets what the previous job has declared.
    pub(crate) fn act_for(&mut self, session: Session) {
        self.snapshot.as_mut().expect("a batch has a snapshot").user = session;
        self.discarded_before = self.discarded.len();
        self.purpose = None;
    }

    /// Raises the read-ahead of scans for a job that contains this many commands, as a forwarded request does.
    pub(crate) fn expect_jobs(&mut self, jobs: usize) {
        self.read_ahead += jobs;
    }

    pub(crate) fn has_read_undeclared(&self) -> bool {
        self.snapshot.as_ref().is_some_and(Snapshot::has_sent_requests)
    }

    /// Whether an earlier job of the batch has written a row that the running job has written too.
    pub fn was_written_before_job(&self, key: &Bytes) -> bool {
        self.writes.before_job(key).is_some()
    }

    /// The rows that were written or deleted since the savepoint.
    pub fn written_since(&self, savepoint: &Savepoint) -> impl Iterator<Item = &Bytes> {
        self.writes.since(savepoint.depth)
    }

    /// Whether the transaction knows, without a read, that the row does not exist.
    pub(crate) fn is_known_absent(&self, key: &Bytes) -> bool {
        self.known(key) == Some(None)
    }

    /// When a row was last written, if the transaction has read it and has not changed it.
    pub(crate) fn known_commit(&self, key: &Bytes) -> Option<Timestamp> {
        self.cache.get(key)??.commit_ts.filter(|_| !self.writes.rows().contains_key(key))
    }

    /// The rows of the read set that have one of `keys` as a prefix. They need their own reservation, because other
    /// nodes can write them without writing `keys`.
    pub(crate) fn reads_below(&self, keys: &BTreeSet<Bytes>) -> Vec<Interval> {
        let is_below = |row: &Bytes| keys.range::<Bytes, _>(..row).next_back().is_some_and(|key| row.starts_with(key));
        let rows = self.read_keys.iter().filter(|(row, is_writable)| **is_writable && is_below(row));
        rows.take(MAX_HULLS).map(|(row, _)| Interval::point(row.clone())).collect()
    }

    /// Keeps a job's writes if it succeeded, its user may make them, and the disks admit them.
    pub(crate) async fn end_job(&mut self, savepoint: Savepoint, mut result: Result<()>) -> Result<()> {
        if result.is_ok() && guards::on(Guard::JobWritesAuthorized) {
            let unchecked = self.writes.since(savepoint.depth).filter(|key| !self.may_write(key));
            let unchecked: Vec<_> = unchecked.cloned().map(Interval::point).collect();
            result = self.check(&[], &unchecked).await;
        }
        result = result.and_then(|()| self.admit_job());
        match result {
            Err(_) if guards::on(Guard::FailedJobRolledBack) => self.rollback(savepoint),
            _ => self.writes.release(savepoint.depth),
        }
        result
    }

    pub(crate) async fn commit(&mut self) -> Result<()> {
        let (mutations, reads) = self.take_changes()?;
        let request = commit::request(TxnId(self.id), self.now, mutations, reads);
        let store = &self.snapshot.as_ref().expect("a batch has a snapshot").store;
        // Each job has passed its own check of the disk space. Commit with the most permissive purpose, so that none is
        // refused now.
        let session = store.background.finishing();
        commit::commit(store, &session, self.large.as_deref(), request, self.not_after).await?;
        self.notify_sweeper();
        Ok(())
    }

    /// Returns what the commit must write and validate.
    pub(crate) fn take_changes(&mut self) -> Result<(Vec<Mutation>, ReadSet)> {
        if !self.delete_overdue() {
            return Err(Error::definite(Reason::TxnConflict, "a key has expired; nothing was changed; try again"));
        }
        if self.is_large() {
            self.cache.clear();
            self.written_hulls = hulls(self.writes.rows().keys());
        }
        let mut mutations = Vec::with_capacity(self.writes.rows().len());
        for (key, row) in self.writes.take() {
            let put = |row: Row| drover_wire::checked_put(row.value, row.ttl_ms, row.expire_at);
            mutations.push(Mutation { key, update: row.map_or(Ok(TxnUpdate::Delete), put)? });
        }
        let intervals = self.read_ranges.iter().map(|(range, _)| range.clone()).collect();
        Ok((mutations, ReadSet { keys: self.read_keys.keys().cloned().collect(), intervals }))
    }

    /// Call it after the commit.
    pub(crate) fn notify_sweeper(&mut self) {
        let store = &self.snapshot.as_ref().expect("a batch has a snapshot").store;
        for range in self.discarded.drain(..) {
            let _ = store.hints.try_send(range);
        }
        for (key, at, is_prompt) in std::mem::take(&mut self.sweeps) {
            if let Some(at) = at.filter(|_| is_prompt) {
                store.timers.add_prompt(&key, self.now, at);
            }
            match at {
                Some(at) => store.timers.add(&key, self.now, at),
                None => drop(store.hints.try_send(Interval::prefix(key))),
            }
        }
    }

    /// The ranges to reserve before a retry: those on which the transaction can conflict, as far as its users may write
    /// them.
    pub(crate) fn footprint(self) -> Vec<Interval> {
        if self.is_large() {
            let ranges = self.read_ranges.iter().take(MAX_HULLS).map(|(range, _)| range.clone());
            let all = hulls(self.read_keys.keys()).into_iter().chain(self.written_hulls.iter().cloned()).chain(ranges);
            return all.filter(|range| self.may_write_all(range)).collect();
        }
        let keys = self.read_keys.into_iter().map(|(key, writable)| (Interval::point(key), writable));
        keys.chain(self.read_ranges).filter_map(|(range, writable)| writable.then_some(range)).collect()
    }

    pub(crate) fn into_committed(self) -> Committed {
        (self.now, self.charges.into())
    }
}

/// Covers ascending `keys` with few ranges. It omits internal rows, whose ranges would cover other nodes' leases.
fn hulls<'a>(keys: impl ExactSizeIterator<Item = &'a Bytes>) -> Vec<Interval> {
    let keys_each = keys.len().div_ceil(MAX_HULLS);
    let mut keys = keys.filter(|key| !crate::adapter::is_internal(key));
    let next = || {
        let first = keys.next()?;
        let last = keys.by_ref().take(keys_each - 1).last().unwrap_or(first);
        Some(Interval::point(first.clone()).hull(&Interval::point(last.clone())))
    };
    std::iter::from_fn(next).collect()
}
