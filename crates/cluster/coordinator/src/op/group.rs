//! Operations on one group. [`GroupOp`] describes each.

use bytes::Bytes;
use drover_catalog::job::{BaseChecksum, JobProgress};
use drover_types::ingestion::{Claim, ClaimRequest};
use drover_types::{
    CatalogVersion, GroupId, Interval, JobEpoch, JobId, KeyspaceStep, Outcome, ShardId, Timestamp, WriteOp,
};
use drover_wire::{CatalogPart, GroupDigest, GroupOp, GroupReply, RangeFacts};

use super::{Expected, Op};

/// Whether the operation changed anything.
const CHANGED: Expected<GroupReply, bool> = expected!(write, GroupReply::Moved(changed) => changed);

/// A write of any kind.
pub(crate) fn write(op: WriteOp) -> Op<GroupOp, Outcome> {
    Op::new(GroupOp::Write(op), expected!(write, GroupReply::Written(outcome) => outcome))
}

/// Claims an interval for an ingestion.
pub(crate) fn claim(request: ClaimRequest) -> Op<GroupOp, Claim> {
    Op::new(GroupOp::Claim(request), expected!(read, GroupReply::Claimed(claim) => claim))
}

/// Logs an encoded ingestion under its claim.
pub(crate) fn ingest(command: Bytes) -> Op<GroupOp, bool> {
    Op::new(GroupOp::Ingest { command }, CHANGED)
}

/// Ends a claim that will not be used.
pub(crate) fn release_claim(first_ts: Timestamp) -> Op<GroupOp, bool> {
    Op::new(GroupOp::ReleaseClaim { first_ts }, CHANGED)
}

/// The digest at a log index. Index zero takes a new one.
pub fn digest(index: u64) -> Op<GroupOp, GroupDigest> {
    Op::new(GroupOp::Digest { index }, expected!(read, GroupReply::Digest(digest) => digest))
}

/// The ownership and size of each interval.
pub fn describe(intervals: Vec<Interval>) -> Op<GroupOp, Vec<RangeFacts>> {
    let expected = expected!(read, GroupReply::Described(facts) => facts).with_length(intervals.len());
    Op::new(GroupOp::Describe { intervals }, expected)
}

/// Applies an encoded catalog command, and returns the encoded reply.
pub(crate) fn change_catalog(command: Bytes) -> Op<GroupOp, Bytes> {
    Op::new(GroupOp::Catalog { command }, expected!(write, GroupReply::Catalog(reply) => reply))
}

/// The encoded reply that a catalog command would get, and whether it would change anything.
pub(crate) fn dry_run_catalog(command: Bytes) -> Op<GroupOp, (Bytes, bool)> {
    let expected = expected!(read, GroupReply::DryRun { reply, changes } => (reply, changes));
    Op::new(GroupOp::DryRunCatalog { command }, expected)
}

/// The stored keys and values of at most `limit` catalog rows.
pub(crate) fn read_catalog(part: CatalogPart, limit: u32) -> Op<GroupOp, Vec<(Bytes, Bytes)>> {
    Op::new(GroupOp::ReadCatalog { part, limit }, expected!(read, GroupReply::CatalogRows(rows) => rows))
}

/// The progress of those `jobs` that have reported any.
pub(crate) fn job_progress(jobs: Vec<JobId>) -> Op<GroupOp, Vec<JobProgress>> {
    Op::new(GroupOp::JobProgress { jobs }, expected!(read, GroupReply::JobProgress(progress) => progress))
}

/// The group's encoded state for a job.
pub fn observe_move(job: JobId) -> Op<GroupOp, Bytes> {
    Op::new(GroupOp::ObserveMove { job }, expected!(read, GroupReply::MoveFacts(facts) => facts))
}

/// The checksum of an outgoing range as of the entry that armed its tracker.
pub fn sum_range(job: JobId, armed_at: u64) -> Op<GroupOp, BaseChecksum> {
    Op::new(GroupOp::SumRange { job, armed_at }, expected!(read, GroupReply::RangeSum(checksum) => checksum))
}

/// Makes one replica of a move's target link the range's files, as of the source's entry at `marked_at`.
pub fn stage_link(job: JobId, source: GroupId, reserved: ShardId, marked_at: u64) -> Op<GroupOp, bool> {
    let op = GroupOp::StageLink { job, source, reserved, marked_at };
    Op::new(op, expected!(read, GroupReply::Moved(is_new) => is_new))
}

/// Applies an encoded move step. Like the operations below, returns whether that changed anything.
pub fn move_step(command: Bytes) -> Op<GroupOp, bool> {
    Op::new(GroupOp::MoveStep { command }, CHANGED)
}

/// Drops the retirement markers of the jobs below an id.
pub fn forget_jobs(below: JobId) -> Op<GroupOp, bool> {
    Op::new(GroupOp::ForgetJobs { below }, CHANGED)
}

/// Joins the owned intervals that cover `interval`.
pub(crate) fn join_intervals(interval: Interval) -> Op<GroupOp, bool> {
    Op::new(GroupOp::JoinIntervals { interval }, CHANGED)
}

/// Logs a keyspace step that the map at `observed_version` routed.
pub fn keyspace_step(step: KeyspaceStep, observed_version: CatalogVersion) -> Op<GroupOp, bool> {
    Op::new(GroupOp::Keyspace { step, observed_version }, CHANGED)
}

/// Throttles the writes to a job's range. A rate of zero removes the throttle.
pub fn slow_writers(job: JobId, epoch: JobEpoch, bytes_per_second: u64, duration_ms: u32) -> Op<GroupOp, bool> {
    Op::new(GroupOp::SlowWriters { job, epoch, bytes_per_second, duration_ms }, CHANGED)
}
