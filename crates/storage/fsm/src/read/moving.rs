//! Reads for copying a range. Rows, tracker and group state all come from one snapshot.
//!
//! These reads do not serve clients. They ignore fences, and may run on any replica that has applied the entries the
//! copy depends on.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::job::BaseChecksum;
use drover_mvcc::{
    ChecksumScan, CopyMarks, ExportBudget, ExportChunk, MetaKey, RowChecksum, RowKind, StoreSnapshot, TrackedChunk,
};
use drover_types::{Error, JobId, Reason, Timestamp};

use crate::codec::lock::Lock;
use crate::codec::state;
use crate::error::ReadError;
use crate::group_dir::StoreHome;
use crate::handle::FsmHandle;
use crate::moving::{Chunk, ChunkRows, ExportRequest, ExportRows, Exported, MoveFacts, SourceFacts, SourceJob};
use crate::state::GroupState;

/// The locks in a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeLocks {
    /// The first locks in key order, each as its key and the holder's start timestamp.
    pub first: Vec<(Bytes, Timestamp)>,
    /// The lowest start timestamp of all locks, or `None` if there are no locks.
    pub oldest: Option<Timestamp>,
}

/// A consistent view of rows, trackers and group state.
pub struct MoveView {
    /// Declared first so that it drops before its store.
    snapshot: StoreSnapshot,
    state: GroupState,
    home: Arc<StoreHome>,
}

impl FsmHandle {
    /// Takes a view for a copy. It decodes the state from the same snapshot as the rows, because the published state
    /// may lag by one batch, and its tracker counters would then not match the rows.
    ///
    /// # Errors
    /// If the store fails.
    pub fn move_view(&self) -> Result<MoveView, ReadError> {
        let home = self.shared.cell.load().home;
        let snapshot = home.store().snapshot().with_stored_kept()?;
        let state = state::decode(snapshot.meta(MetaKey::GroupState)?.as_deref())?;
        Ok(MoveView { snapshot, state, home })
    }
}

impl MoveView {
    /// Returns the group state in this view.
    pub fn state(&self) -> &GroupState {
        &self.state
    }

    /// Returns the state of `job`, and whether the store is busy.
    ///
    /// # Errors
    /// If the store fails.
    pub fn facts(&self, job: JobId) -> Result<MoveFacts, ReadError> {
        let moves = &self.state.moves;
        let source = moves.source(job).map(|source| self.source_facts(source)).transpose()?;
        let retired = moves.is_retired(job);
        let import = moves.import(job).cloned();
        Ok(MoveFacts { retired, source, import, store_is_busy: self.home.store().is_busy() })
    }

    fn source_facts(&self, source: &SourceJob) -> Result<SourceFacts, ReadError> {
        let owned = self.state.owned.iter().find(|owned| owned.interval == source.interval);
        let owned = owned.ok_or_else(|| {
            let message = format!("job {} is moving a range that matches no interval owned by this group", source.job);
            ReadError::Failed(Error::definite(Reason::Internal, message))
        })?;
        Ok(SourceFacts {
            job: source.clone(),
            oldest_lock: self.locks(source.job, 0)?.oldest,
            history_start: owned.history_start.max(owned.safe_point),
            txn_horizon: owned.txn_horizon,
            record_horizon: self.state.record_horizon,
        })
    }

    /// Exports one chunk of the requested rows.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if this replica has not armed the job at `armed_at`, or lacks the requested seal.
    pub fn exported(&self, request: &ExportRequest) -> Result<Exported, ReadError> {
        let ExportRequest { job, armed_at, budget, .. } = *request;
        let SourceJob { change, tracked_rows: listed, .. } = *self.armed(job, armed_at)?;
        let (rows, done) = match &request.rows {
            ExportRows::Copied { kind, after } => {
                let ExportChunk { rows, cursor, done } = self.export(job, armed_at, *kind, after, budget)?;
                (ChunkRows::Copied { kind: *kind, from: after.clone(), to: cursor, done, rows }, done)
            }
            ExportRows::Tracked { from, sealed_at, marks } => {
                let TrackedChunk { rows, next, done } =
                    self.export_tracked(job, armed_at, *from, *sealed_at, marks, budget)?;
                (ChunkRows::Tracked { from: *from, to: next, rows }, done)
            }
        };
        Ok(Exported { chunk: Chunk { armed_at, rows, close: None }, done, change, listed })
    }

    /// Returns the source state of `job`, if this replica armed it at log index `armed_at`.
    fn armed(&self, job: JobId, armed_at: u64) -> Result<&SourceJob, ReadError> {
        let source = self.state.moves.source(job).filter(|source| source.armed_at == armed_at);
        source.ok_or_else(|| {
            let message =
                format!("job {job} is not armed at log index {armed_at} on this replica (not yet, or no longer)");
            ReadError::Failed(Error::definite(Reason::FailedPrecondition, message))
        })
    }

    /// Exports one chunk of rows of `kind`, starting after the key `after`.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if this replica has not armed the job at `armed_at`.
    pub fn export(
        &self,
        job: JobId,
        armed_at: u64,
        kind: RowKind,
        after: &[u8],
        budget: ExportBudget,
    ) -> Result<ExportChunk, ReadError> {
        let SourceJob { shard, interval, safe_point, .. } = self.armed(job, armed_at)?;
        Ok(self.snapshot.export(kind, *shard, interval, *safe_point, after, budget)?)
    }

    /// Exports one chunk of the rows written since arming, starting at tracker entry `from`. Skips rows that `marks`
    /// shows the copy already has. If `sealed_at` is set, the range must be sealed at exactly that log index, because a
    /// lagging replica may still have an older seal.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if this replica has not armed the job at `armed_at`, or lacks the requested seal.
    pub fn export_tracked(
        &self,
        job: JobId,
        armed_at: u64,
        from: u64,
        sealed_at: Option<u64>,
        marks: &CopyMarks,
        budget: ExportBudget,
    ) -> Result<TrackedChunk, ReadError> {
        let source = self.armed(job, armed_at)?;
        if let Some(at) = sealed_at.filter(|at| !source.is_sealed_at(*at)) {
            let message = format!("job {job} is not sealed at log index {at} on this replica (not yet, or no longer)");
            return Err(ReadError::Failed(Error::definite(Reason::FailedPrecondition, message)));
        }
        Ok(self.snapshot.export_tracked(source.shard, job, from, marks, budget)?)
    }

    /// Starts computing the range's checksum as of arming. Continue with [`MoveView::base_checksum`].
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if this replica has not armed the job at `armed_at`.
    pub fn start_checksum(&self, job: JobId, armed_at: u64) -> Result<ChecksumScan, ReadError> {
        let SourceJob { shard, interval, safe_point, .. } = self.armed(job, armed_at)?;
        Ok(ChecksumScan::new(*shard, interval, *safe_point))
    }

    /// Adds the next `bytes` of the range to a checksum started in this view. Returns the checksum once the scan is
    /// complete.
    ///
    /// # Errors
    /// See [`MoveView::start_checksum`].
    pub fn base_checksum(
        &self,
        job: JobId,
        armed_at: u64,
        checksum_scan: &mut ChecksumScan,
        bytes: usize,
    ) -> Result<Option<BaseChecksum>, ReadError> {
        let change = self.armed(job, armed_at)?.change;
        let base = |sum: RowChecksum| {
            let RowChecksum { hash, rows } = sum.minus(change);
            BaseChecksum { armed_at, hash, rows }
        };
        Ok(self.snapshot.advance_checksum(checksum_scan, bytes)?.map(base))
    }

    /// Scans the locks in the range of `job`, and lists at most `limit` of them.
    ///
    /// # Errors
    /// If the store fails.
    pub fn locks(&self, job: JobId, limit: usize) -> Result<RangeLocks, ReadError> {
        let Some(source) = self.state.moves.source(job).filter(|_| self.state.locks > 0) else {
            return Ok(RangeLocks::default());
        };
        let mut locks = RangeLocks::default();
        let mut result = Ok(());
        self.snapshot.scan_locks(source.shard, &source.interval, &mut |key, lock| {
            result = Lock::decode(lock).map(|lock| {
                if locks.first.len() < limit {
                    locks.first.push((key, lock.start_ts));
                }
                locks.oldest = locks.oldest.into_iter().chain([lock.start_ts]).min();
            });
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(result.map(|()| locks)?)
    }
}
