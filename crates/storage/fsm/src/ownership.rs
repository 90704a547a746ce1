//! Logs one line for each entry that changes the owner or the fence of a range. Every replica logs the line when it
//! applies the entry, and again if it replays the entry after a restart. The group and index identify an entry across
//! nodes. With `drover_fsm::writes=trace`, replicas also log each written key and the catalog version that routed the
//! write.
//!
//! This module only logs; it makes no decisions.

use drover_catalog::CatalogCommandKind;
use drover_catalog::job::JobEvent;
use drover_mvcc::RowChecksum;
use drover_rafttypes::ApplyReply;
use drover_types::{
    CatalogVersion, GroupId, Interval, JobEpoch, JobId, OpResult, Outcome, Timestamp, TxnWrite, Verdict, WriteKind,
    escape,
};
use tracing::Level;

use crate::apply::{Body, DecodedEntry};
use crate::codec::entry::{Command, Grant, MoveCommand, TimedWrite};
use crate::moving::MoveStep;
use crate::state::{GroupState, OwnedInterval};

/// The log target that enables the per-key lines.
const WRITES: &str = "drover_fsm::writes";

/// A change that an entry makes to the ownership of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnershipChange {
    /// The entry's log index.
    pub index: u64,
    /// The job id, or zero if the change is not part of a move.
    pub job: JobId,
    /// The job's epoch.
    pub epoch: JobEpoch,
    /// The step's display name.
    pub step: &'static str,
    /// The fence level after the step, or empty if not applicable.
    pub fence: &'static str,
    /// The interval of route keys.
    pub interval: Interval,
    /// The catalog version at which the group acquired the range.
    pub version: CatalogVersion,
    /// The source log index that armed the tracker, or zero if the change is not part of a move.
    pub armed_at: u64,
    /// For an activation, the timestamp floor: all earlier writes are at or below it, and all of the new owner's writes
    /// are above it. Otherwise zero.
    pub floor: Timestamp,
    /// Source: the change in the row checksum since arming. Target: the checksum of the copy. Catalog: the checksum as
    /// of arming.
    pub sum: RowChecksum,
}

impl OwnershipChange {
    /// Describes a change that is not part of a move.
    fn new(index: u64, step: &'static str, interval: Interval, version: CatalogVersion) -> Self {
        let job = JobId(0);
        let epoch = JobEpoch(0);
        let floor = Timestamp::ZERO;
        let sum = RowChecksum::default();
        Self { index, job, epoch, step, fence: "", interval, version, armed_at: 0, floor, sum }
    }

    /// Describes a group's initial grant.
    pub(crate) fn granted(index: u64, grant: &Grant) -> Self {
        Self::new(index, "grant-range", grant.interval.clone(), grant.acquired_version)
    }

    /// Describes the interval that a join produced.
    pub(crate) fn joined(index: u64, joined: OwnedInterval) -> Self {
        Self::new(index, "join-intervals", joined.interval, joined.acquired_version)
    }

    /// Describes a move step that changed the state.
    pub(crate) fn moved(index: u64, command: &MoveCommand, before: &GroupState, after: &GroupState) -> Option<Self> {
        let MoveCommand { job, epoch, step } = command;
        let change = |interval: &Interval, version, fence, armed_at, sum| {
            let change = Self::new(index, step.name(), interval.clone(), version);
            Self { job: *job, epoch: *epoch, fence, armed_at, sum, ..change }
        };
        if let MoveStep::Activate(activation) = step {
            let import = before.moves.import(*job)?;
            let activated = change(&import.interval, activation.acquired_version, "", import.armed_at, import.sum);
            return Some(Self { floor: activation.floor_ts, ..activated });
        }
        // After a release or a retire, only the previous state still has the job.
        let source = after.moves.source(*job).or_else(|| before.moves.source(*job))?;
        let owns = |state: &GroupState| {
            let owned = state.owned.iter().find(|owned| owned.interval == source.interval);
            owned.map(|owned| owned.acquired_version)
        };
        let version = owns(after).or_else(|| owns(before))?;
        let fence = after.moves.source(*job).map_or("", |source| source.fence.name());
        Some(change(&source.interval, version, fence, source.armed_at, source.change))
    }

    /// Describes the catalog recording the base checksum of a moving range.
    pub(crate) fn scanned(index: u64, kind: &CatalogCommandKind, catalog: &drover_catalog::Catalog) -> Option<Self> {
        let CatalogCommandKind::JobEvent { job, event: JobEvent::Scanned(base), .. } = kind else {
            return None;
        };
        let known = catalog.job(*job)?;
        let change = Self::new(index, "scanned", known.interval.clone(), CatalogVersion(0));
        let sum = RowChecksum { hash: base.hash, rows: base.rows };
        Some(Self { job: *job, epoch: known.epoch, armed_at: base.armed_at, sum, ..change })
    }

    /// Logs the change.
    pub(crate) fn log(&self, group: GroupId) {
        tracing::info!(
            %group,
            index = self.index,
            job = %self.job,
            epoch = %self.epoch,
            step = self.step,
            fence = self.fence,
            start = %escape(self.interval.start()),
            end = %self.interval.end().as_key().map(|end| escape(end)).unwrap_or_default(),
            version = %self.version,
            armed_at = self.armed_at,
            floor = self.floor.raw(),
            rows = self.sum.rows,
            sum = %format_args!("{:032x}", self.sum.hash),
            "the ownership of a range changes"
        );
    }
}

/// Logs the keys that a batch writes, if the trace target is enabled.
pub(crate) fn log_writes(group: GroupId, entries: &[DecodedEntry], replies: &[ApplyReply]) {
    if !tracing::enabled!(target: WRITES, Level::TRACE) {
        return;
    }
    for (entry, reply) in entries.iter().zip(replies) {
        let (Body::Command { command: Command::Write(writes), .. }, ApplyReply::Writes(results)) = (&entry.body, reply)
        else {
            continue;
        };
        for (write, result) in writes.iter().zip(results) {
            let Some((step, at)) = written(write, result) else { continue };
            // No `end` means a single key. An empty `end` means an unbounded range.
            let log_key = |key: &bytes::Bytes, end: Option<&str>| {
                tracing::trace!(
                    target: WRITES,
                    %group,
                    index = entry.log_id.index,
                    step,
                    key = %escape(key),
                    end,
                    observed = write.op.observed_version.unwrap_or_default().0,
                    ts = at.raw(),
                    "a key is written"
                );
            };
            match &write.op.kind {
                WriteKind::Txn(step) => step.keys().for_each(|key| log_key(key, None)),
                WriteKind::DeleteRange { interval, .. } => {
                    let end = interval.end().as_key().map(|end| escape(end)).unwrap_or_default();
                    log_key(interval.start(), Some(&end));
                }
                kind => log_key(kind.record_key(), None),
            }
        }
    }
}

/// Returns the step name and timestamp of a write, or `None` if it wrote nothing or only returned a recorded outcome.
fn written(write: &TimedWrite, result: &OpResult) -> Option<(&'static str, Timestamp)> {
    let at = match result.as_ref().ok()? {
        Outcome::Written { commit_ts }
        | Outcome::TxnCommitted { commit_ts }
        | Outcome::RangeDeleted { commit_ts, .. } => *commit_ts,
        Outcome::Atomic { commit_ts, .. } => (*commit_ts)?,
        Outcome::TxnLocked { .. } | Outcome::TxnResolved => write.commit_ts,
        Outcome::CompareFailed { .. } | Outcome::Settled | Outcome::TxnRolledBack | Outcome::TxnOtherPrimary { .. } => {
            return None;
        }
    };
    let now = at == write.commit_ts;
    match &write.op.kind {
        WriteKind::Put { .. } => now.then_some(("put", at)),
        WriteKind::Delete { .. } => now.then_some(("delete", at)),
        WriteKind::CompareAndSet { .. } | WriteKind::Atomic { .. } => now.then_some(("compare-and-set", at)),
        WriteKind::DeleteRange { .. } => now.then_some(("delete-range", at)),
        WriteKind::Settle { .. } => None,
        WriteKind::Txn(step) => match (&**step, result) {
            (TxnWrite::Commit(_), _) => now.then_some(("commit", at)),
            (TxnWrite::Prepare(_), Ok(Outcome::TxnLocked { .. })) => Some(("prepare", at)),
            // The timestamp is the transaction's, not the entry's, so it cannot identify a repeated step.
            (TxnWrite::Decide(_), _) => Some(("decide", at)),
            (TxnWrite::Resolve(resolve), _) => match resolve.verdict {
                Verdict::Committed { commit_ts } => Some(("resolve", commit_ts)),
                Verdict::RolledBack => None,
            },
            (TxnWrite::Prepare(_) | TxnWrite::Rollback(_) | TxnWrite::Heartbeat(_) | TxnWrite::Finish(_), _) => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use drover_types::WriteOp;

    use super::*;
    use crate::state::tests::ts;

    #[test]
    fn only_new_writes_are_logged() {
        let op = |kind| TimedWrite {
            op: WriteOp { kind, observed_version: Some(CatalogVersion(3)), idempotency: None },
            commit_ts: ts(9),
        };
        let put = || WriteKind::Put { key: Bytes::from("k"), value: Bytes::new(), ttl_ms: None };
        let at = |commit_ts| Ok(Outcome::Written { commit_ts: ts(commit_ts) });
        let table = [
            (put(), at(9), Some(("put", ts(9)))),
            // A retry that returned the recorded outcome.
            (put(), at(7), None),
            (put(), Err(drover_types::Refusal::IdempotencySettled), None),
            (WriteKind::Settle { key: Bytes::from("k") }, Ok(Outcome::Settled), None),
            (
                WriteKind::DeleteRange { interval: Interval::all(), resume: None },
                Ok(Outcome::RangeDeleted { commit_ts: ts(9), deleted: 3, resume: None }),
                Some(("delete-range", ts(9))),
            ),
            (WriteKind::Delete { key: Bytes::from("k") }, at(9), Some(("delete", ts(9)))),
        ];
        for (kind, result, expect) in table {
            assert_eq!(written(&op(kind), &result), expect);
        }
    }
}
