use bytes::Bytes;
use drover_catalog::RouteDelta;
use drover_catalog::job::{BaseChecksum, JobProgress};
use drover_types::ingestion::{Claim, ClaimRequest};
use drover_types::{
    CatalogVersion, Entry, Error, GroupId, Idempotency, Interval, JobEpoch, JobId, KeyspaceStep, Outcome, ReadOp,
    ReadReply, Reason, ScanCursor, ScanLimits, ScanPage, ScanRequest, ShardId, Summary, Timestamp, Versioned, WriteOp,
};

use crate::atomics::{decode_atomic_outcome, encode_atomic_outcome};
use crate::base_checksum::{decode_base_checksum, encode_base_checksum};
use crate::changes::{
    decode_changes_page, decode_changes_query, decode_cursor, encode_changes_page, encode_changes_query, encode_cursor,
};
use crate::error::{error_to_status_bytes, status_bytes_to_error};
use crate::ingestion::{decode_claim, decode_claim_request, encode_claim, encode_claim_request};
use crate::jobs::{decode_job_progress, encode_job_progress};
use crate::keyspace_state::{decode_keyspace_step, encode_keyspace_step};
use crate::operation::{decode_operation, encode_operation};
use crate::proto::v1;
use crate::proto::v1::group_read_catalog::Part;
use crate::proto::v1::group_written::Outcome as Written;
use crate::range::{decode_range, encode_range, interval};
use crate::response::{key_value, maybe_version};
use crate::routes::decode_route_delta;
use crate::txn::{
    decode_lock, decode_refresh, decode_role, decode_txn_id, decode_txn_status, encode_lock, encode_refresh,
    encode_role, encode_txn_id, encode_txn_status,
};
use crate::version::{decode_version, encode_version, optional_ts, raw_ts};
use crate::{WireError, error_detail, watch};

/// An operation on one group that a node sends to another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupOp {
    /// A write through the log.
    Write(WriteOp),
    /// A read, with the catalog version that was used to route it.
    Read { op: ReadOp, observed_version: Option<CatalogVersion> },
    /// Begins an ingestion. Leader only; the claim is kept in memory.
    Claim(ClaimRequest),
    /// Logs an encoded `drover.storage.v1.Ingestion` under its claim, and responds with [`GroupReply::Moved`].
    Ingest { command: Bytes },
    /// Ends the claim with this first timestamp, unless it is being logged. Responds with [`GroupReply::Moved`].
    ReleaseClaim { first_ts: Timestamp },
    /// Returns the digest at this log index, waiting if necessary. Index zero makes the leader take a new digest.
    Digest { index: u64 },
    /// Returns the ownership and size of these ranges. Leader only.
    Describe { intervals: Vec<Interval> },
    /// Applies an encoded `drover.storage.v1.CatalogCommand`. Default group leader only.
    Catalog { command: Bytes },
    /// Reads at most `limit` catalog rows. Default group leader only.
    ReadCatalog { part: CatalogPart, limit: u32 },
    /// Applies a move step, an encoded `drover.storage.v1.MoveCommand` without rows. Leader only.
    MoveStep { command: Bytes },
    /// Returns the group's replicated state for a job. Leader only.
    ObserveMove { job: JobId },
    /// Computes an outgoing range's checksum as of the entry that armed its tracker. Any replica that has applied that
    /// entry can serve this.
    SumRange { job: JobId, armed_at: u64 },
    /// Links the files of an incoming range from the node's replica of the source, and responds with
    /// [`GroupReply::Moved`]. Every replica of the target must serve this itself.
    StageLink {
        /// The job that is moving the range.
        job: JobId,
        /// The group that the range moves from.
        source: GroupId,
        /// The shard that the import has reserved for a copy.
        reserved: ShardId,
        /// The index of the source's entry whose rows the files must have.
        marked_at: u64,
    },
    /// Purges the log through an applied entry, so that a follower gets a snapshot instead of it. Responds with
    /// [`GroupReply::Moved`].
    PurgeThrough { index: u64 },
    /// Drops the retirement markers of jobs below this id, which have ended in every group. Leader only.
    ForgetJobs { below: JobId },
    /// Joins the owned intervals that cover this one. Leader only.
    JoinIntervals { interval: Interval },
    /// Logs a keyspace step, and responds with [`GroupReply::Moved`]. Leader only.
    Keyspace { step: KeyspaceStep, observed_version: CatalogVersion },
    /// Temporarily throttles writes to an outgoing range. Leader only; the throttle is kept in memory.
    SlowWriters {
        /// The job that is moving the range.
        job: JobId,
        /// The driver's epoch.
        epoch: JobEpoch,
        /// The rate limit for key and value bytes. Zero removes the throttle.
        bytes_per_second: u64,
        /// How long the throttle lasts unless renewed, in milliseconds.
        duration_ms: u32,
    },
    /// A dry run of [`GroupOp::Catalog`]. Changes nothing.
    DryRunCatalog { command: Bytes },
    /// Returns the progress of these jobs. Default group leader only.
    JobProgress { jobs: Vec<JobId> },
}

/// Rows of the catalog that are read together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatalogPart {
    /// Counters, settings, the compatibility state.
    Meta,
    /// The nodes.
    Nodes,
    /// The groups.
    Groups,
    /// The garbage collection floor, then the holds, oldest first, then the feeds.
    Holds,
    /// The last backup in each repository.
    LastBackups,
    /// The keyspace registry, then the keyspaces.
    Keyspaces,
    /// The access revision, then the users, roles and tokens.
    Access,
    /// The newest audit events.
    Audit,
    /// The newest jobs up to an id, newest first.
    Jobs {
        /// The highest job id to return.
        newest: JobId,
    },
}

/// A range's size and ownership, as reported by a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeFacts {
    /// The estimated compressed size in the store, including all versions.
    pub approximate_bytes: u64,
    /// The estimated uncompressed size, including unflushed rows. Zero if the node does not report it.
    pub row_bytes: u64,
    /// The owned intervals that overlap the range, in key order.
    pub owned: Vec<OwnershipFacts>,
}

/// An interval that a group owns according to its replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnershipFacts {
    /// Route keys.
    pub interval: Interval,
    /// Physical keyspace.
    pub shard: ShardId,
    /// Catalog version at which this uninterrupted ownership began.
    pub acquired_version: CatalogVersion,
    /// Commit timestamps at or below this floor are refused.
    pub floor_ts: Timestamp,
    /// Snapshots below this timestamp are refused.
    pub history_start: Timestamp,
    /// The garbage collection safe point. Snapshots below it are refused.
    pub safe_point: Timestamp,
}

/// A [`GroupOp`] addressed to a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCall {
    /// The group.
    pub group: GroupId,
    /// The time left until the caller's deadline, in milliseconds. Zero means that none is left.
    pub timeout_ms: u32,
    /// Whether a non-leader forwards the call to the leader, at most once.
    pub pass_on: bool,
    /// The operation.
    pub op: GroupOp,
}

/// A replica's digest of its state at a log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupDigest {
    /// The log index at which the digest was taken.
    pub index: u64,
    /// The digest.
    pub digest: u128,
    /// The number of rows hashed.
    pub rows: u64,
}

/// A group's successful reply to a [`GroupOp`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupReply {
    /// Response to [`GroupOp::Write`].
    Written(Outcome),
    /// Response to [`GroupOp::Read`].
    Read(ReadReply),
    /// Response to [`GroupOp::Claim`].
    Claimed(Claim),
    /// Response to [`GroupOp::Digest`].
    Digest(GroupDigest),
    /// Response to [`GroupOp::Describe`], in request order.
    Described(Vec<RangeFacts>),
    /// Response to [`GroupOp::Catalog`]: an encoded `drover.storage.v1.CatalogReply`.
    Catalog(Bytes),
    /// Response to [`GroupOp::ReadCatalog`]: the stored key and value of each row.
    CatalogRows(Vec<(Bytes, Bytes)>),
    /// Response to [`GroupOp::MoveStep`], [`GroupOp::ForgetJobs`], [`GroupOp::JoinIntervals`] and
    /// [`GroupOp::SlowWriters`]: whether anything was changed.
    Moved(bool),
    /// Response to [`GroupOp::ObserveMove`]: an encoded `drover.v1.MoveFacts`.
    MoveFacts(Bytes),
    /// Response to [`GroupOp::SumRange`].
    RangeSum(BaseChecksum),
    /// Response to [`GroupOp::DryRunCatalog`]: an encoded `drover.storage.v1.CatalogReply`, and whether the command
    /// would change something. A refusal is an error.
    DryRun {
        /// The reply that the command would get.
        reply: Bytes,
        /// False if the command already applied or is a no-op.
        changes: bool,
    },
    /// Response to [`GroupOp::JobProgress`]. Omits jobs with no known progress.
    JobProgress(Vec<JobProgress>),
}

/// Encodes a group request.
pub fn encode_group_request(call: &GroupCall) -> v1::GroupRequest {
    use v1::group_request::Body;
    let (observed_version, body) = match &call.op {
        GroupOp::Write(op) => {
            let operation = Some(encode_operation(op, Timestamp::ZERO));
            (op.observed_version, Body::Write(v1::GroupWrite { operation }))
        }
        GroupOp::Read { op, observed_version } => (*observed_version, encode_read(op)),
        GroupOp::Claim(request) => (Some(request.observed_version), Body::Claim(encode_claim_request(request))),
        GroupOp::Ingest { command } => (None, Body::Ingest(command.clone())),
        GroupOp::ReleaseClaim { first_ts } => (None, Body::ReleaseClaim(first_ts.raw())),
        GroupOp::Digest { index } => (None, Body::Digest(v1::GroupDigest { index: *index })),
        GroupOp::Describe { intervals } => {
            (None, Body::Describe(v1::GroupDescribe { ranges: intervals.iter().map(encode_range).collect() }))
        }
        GroupOp::Catalog { command } => (None, Body::Catalog(command.clone())),
        GroupOp::ReadCatalog { part, limit } => {
            let (part, newest_job) = match part {
                CatalogPart::Meta => (Part::Meta, 0),
                CatalogPart::Nodes => (Part::Nodes, 0),
                CatalogPart::Groups => (Part::Groups, 0),
                CatalogPart::Holds => (Part::Holds, 0),
                CatalogPart::LastBackups => (Part::LastBackups, 0),
                CatalogPart::Keyspaces => (Part::Keyspaces, 0),
                CatalogPart::Access => (Part::Access, 0),
                CatalogPart::Audit => (Part::Audit, 0),
                CatalogPart::Jobs { newest } => (Part::Jobs, newest.0),
            };
            (None, Body::ReadCatalog(v1::GroupReadCatalog { part: part.into(), limit: *limit, newest_job }))
        }
        GroupOp::DryRunCatalog { command } => (None, Body::JudgeCatalog(command.clone())),
        GroupOp::JobProgress { jobs } => {
            (None, Body::JobProgress(v1::GroupJobs { job_ids: jobs.iter().map(|job| job.0).collect() }))
        }
        GroupOp::MoveStep { command } => (None, Body::MoveStep(command.clone())),
        GroupOp::ObserveMove { job } => (None, Body::ObserveMove(v1::GroupObserveMove { job_id: job.0 })),
        GroupOp::SumRange { job, armed_at } => {
            (None, Body::SumRange(v1::GroupSumRange { job_id: job.0, armed_at: *armed_at }))
        }
        GroupOp::StageLink { job, source, reserved, marked_at } => {
            let stage = v1::GroupStageLink {
                job_id: job.0,
                source_group_id: source.0,
                reserved_shard_id: reserved.0,
                marked_at: *marked_at,
            };
            (None, Body::StageLink(stage))
        }
        GroupOp::PurgeThrough { index } => (None, Body::PurgeThrough(*index)),
        GroupOp::JoinIntervals { interval } => (None, Body::JoinIntervals(encode_range(interval))),
        GroupOp::Keyspace { step, observed_version } => {
            (Some(*observed_version), Body::Keyspace(encode_keyspace_step(step, *observed_version)))
        }
        GroupOp::ForgetJobs { below } => (None, Body::ForgetJobs(v1::GroupForgetJobs { below: below.0 })),
        GroupOp::SlowWriters { job, epoch, bytes_per_second, duration_ms } => {
            let bytes_per_second = *bytes_per_second;
            let duration_ms = *duration_ms;
            let slow = v1::GroupSlowWriters { job_id: job.0, epoch: epoch.0, bytes_per_second, duration_ms };
            (None, Body::SlowWriters(slow))
        }
    };
    v1::GroupRequest {
        group_id: call.group.0,
        timeout_ms: call.timeout_ms,
        observed_version: observed_version.map_or(0, |v| v.0),
        pass_on: call.pass_on,
        reserve: None,
        outwait: None,
        sender: None,
        body: Some(body),
    }
}

/// Decodes a group request.
///
/// # Errors
/// If a part is missing or malformed.
pub fn decode_group_request(request: v1::GroupRequest) -> Result<GroupCall, WireError> {
    use v1::group_request::Body;
    let observed_version = (request.observed_version != 0).then_some(CatalogVersion(request.observed_version));
    let read = |op| GroupOp::Read { op, observed_version };
    let op = match request.body.ok_or(WireError::Missing("body"))? {
        Body::Write(v1::GroupWrite { operation }) => {
            let (op, commit_ts) = decode_operation(operation.ok_or(WireError::Missing("operation"))?)?;
            if commit_ts != Timestamp::ZERO {
                return Err(WireError::Contradiction("a forwarded write carries a commit timestamp"));
            }
            if op.observed_version != observed_version {
                return Err(WireError::Contradiction("observed_version differs between the request and its operation"));
            }
            GroupOp::Write(op)
        }
        Body::Get(get) => read(ReadOp::Get { key: get.key, read_ts: optional_ts(get.read_ts) }),
        Body::BatchGet(get) => read(ReadOp::BatchGet { keys: get.keys, read_ts: Timestamp::from_raw(get.read_ts) }),
        Body::Scan(scan) => read(ReadOp::Scan(decode_scan(scan)?)),
        Body::WatchRead(spans) => read(ReadOp::Watch(watch::decode_read(spans)?)),
        Body::WatchPoll(poll) => read(watch::decode_poll(poll)),
        Body::Changes(query) => read(ReadOp::Changes(decode_changes_query(query)?)),
        Body::LatestCommitTs(latest) => read(ReadOp::LatestCommitTs { key: latest.key }),
        Body::TxnRefresh(refresh) => {
            read(ReadOp::Refresh { primary: refresh.primary.clone(), request: decode_refresh(refresh)? })
        }
        Body::TxnStatus(status) => read(ReadOp::TxnStatus {
            id: decode_txn_id(&status.txn_id)?,
            primary: status.primary,
            role: decode_role(status.role)?,
        }),
        Body::Locks(locks) => read(ReadOp::Locks { interval: decode_range(locks.range)?, limit: locks.limit }),
        Body::Claim(claim) => GroupOp::Claim(decode_claim_request(claim, observed_version)?),
        Body::Ingest(command) => GroupOp::Ingest { command },
        Body::ReleaseClaim(raw) => GroupOp::ReleaseClaim { first_ts: Timestamp::from_raw(raw) },
        Body::Digest(v1::GroupDigest { index }) => GroupOp::Digest { index },
        Body::Describe(v1::GroupDescribe { ranges }) => GroupOp::Describe {
            intervals: ranges.into_iter().map(|range| decode_range(Some(range))).collect::<Result<_, _>>()?,
        },
        Body::Catalog(command) => GroupOp::Catalog { command },
        Body::ReadCatalog(v1::GroupReadCatalog { part, limit, newest_job }) => {
            let part = match Part::try_from(part) {
                Ok(Part::Meta) => CatalogPart::Meta,
                Ok(Part::Nodes) => CatalogPart::Nodes,
                Ok(Part::Groups) => CatalogPart::Groups,
                Ok(Part::Holds) => CatalogPart::Holds,
                Ok(Part::LastBackups) => CatalogPart::LastBackups,
                Ok(Part::Keyspaces) => CatalogPart::Keyspaces,
                Ok(Part::Access) => CatalogPart::Access,
                Ok(Part::Audit) => CatalogPart::Audit,
                Ok(Part::Jobs) => CatalogPart::Jobs { newest: JobId(newest_job) },
                Ok(Part::Unspecified) | Err(_) => return Err(WireError::Malformed("part of the catalog")),
            };
            GroupOp::ReadCatalog { part, limit }
        }
        Body::MoveStep(command) => GroupOp::MoveStep { command },
        Body::ObserveMove(v1::GroupObserveMove { job_id }) => GroupOp::ObserveMove { job: JobId(job_id) },
        Body::SumRange(v1::GroupSumRange { job_id, armed_at }) => GroupOp::SumRange { job: JobId(job_id), armed_at },
        Body::StageLink(v1::GroupStageLink { job_id, source_group_id, reserved_shard_id, marked_at }) => {
            GroupOp::StageLink {
                job: JobId(job_id),
                source: GroupId(source_group_id),
                reserved: ShardId(reserved_shard_id),
                marked_at,
            }
        }
        Body::PurgeThrough(index) => GroupOp::PurgeThrough { index },
        Body::JoinIntervals(range) => GroupOp::JoinIntervals { interval: decode_range(Some(range))? },
        Body::Keyspace(step) => {
            let (step, observed_version) = decode_keyspace_step(step)?;
            GroupOp::Keyspace { step, observed_version }
        }
        Body::PrimaryGet(get) => read(ReadOp::PrimaryGet { keys: get.keys, read_ts: Timestamp::from_raw(get.read_ts) }),
        Body::PrimaryScan(scan) => read(ReadOp::PrimaryScan(decode_scan(scan)?)),
        Body::HasOutcome(v1::GroupHasOutcome { key, idempotency_key, not_after }) => {
            let idempotency = Idempotency { key: idempotency_key, not_after: Timestamp::from_raw(not_after) };
            read(ReadOp::HasOutcome { key, idempotency })
        }
        Body::Export(query) => read(ReadOp::Export(decode_changes_query(query)?)),
        Body::Summarize(v1::GroupSummarize { query, prefix_bytes }) => read(ReadOp::Summarize {
            query: Box::new(decode_changes_query(query.ok_or(WireError::Missing("query"))?)?),
            summary: prefix_bytes.map_or(Summary::RecordBound, |prefix_bytes| Summary::Checksum { prefix_bytes }),
        }),
        Body::ForgetJobs(v1::GroupForgetJobs { below }) => GroupOp::ForgetJobs { below: JobId(below) },
        Body::SlowWriters(v1::GroupSlowWriters { job_id, epoch, bytes_per_second, duration_ms }) => {
            GroupOp::SlowWriters { job: JobId(job_id), epoch: JobEpoch(epoch), bytes_per_second, duration_ms }
        }
        Body::JudgeCatalog(command) => GroupOp::DryRunCatalog { command },
        Body::JobProgress(v1::GroupJobs { job_ids }) => {
            GroupOp::JobProgress { jobs: job_ids.into_iter().map(JobId).collect() }
        }
    };
    Ok(GroupCall { group: GroupId(request.group_id), timeout_ms: request.timeout_ms, pass_on: request.pass_on, op })
}

fn encode_read(op: &ReadOp) -> v1::group_request::Body {
    use v1::group_request::Body;
    match op {
        ReadOp::Get { key, read_ts } => Body::Get(v1::GroupGet { key: key.clone(), read_ts: raw_ts(*read_ts) }),
        ReadOp::BatchGet { keys, read_ts } => {
            Body::BatchGet(v1::GroupBatchGet { keys: keys.clone(), read_ts: read_ts.raw() })
        }
        ReadOp::Scan(scan) => Body::Scan(encode_scan(scan)),
        ReadOp::PrimaryScan(scan) => Body::PrimaryScan(encode_scan(scan)),
        ReadOp::PrimaryGet { keys, read_ts } => {
            Body::PrimaryGet(v1::GroupBatchGet { keys: keys.clone(), read_ts: read_ts.raw() })
        }
        ReadOp::HasOutcome { key, idempotency } => Body::HasOutcome(v1::GroupHasOutcome {
            key: key.clone(),
            idempotency_key: idempotency.key.clone(),
            not_after: idempotency.not_after.raw(),
        }),
        ReadOp::Export(query) => Body::Export(encode_changes_query(query)),
        ReadOp::Summarize { query, summary } => Body::Summarize(v1::GroupSummarize {
            query: Some(encode_changes_query(query)),
            prefix_bytes: match summary {
                Summary::Checksum { prefix_bytes } => Some(*prefix_bytes),
                Summary::RecordBound => None,
            },
        }),
        ReadOp::Watch(op) => watch::encode_op(op),
        ReadOp::WatchAhead { node, term } => watch::encode_poll(*node, *term, true),
        ReadOp::Changes(query) => Body::Changes(encode_changes_query(query)),
        ReadOp::LatestCommitTs { key } => Body::LatestCommitTs(v1::GroupLatestCommitTs { key: key.clone() }),
        ReadOp::Refresh { request, primary } => Body::TxnRefresh(encode_refresh(request, primary.clone())),
        ReadOp::TxnStatus { id, primary, role } => Body::TxnStatus(v1::GroupTxnStatus {
            txn_id: encode_txn_id(*id),
            primary: primary.clone(),
            role: encode_role(*role),
        }),
        ReadOp::Locks { interval, limit } => {
            Body::Locks(v1::GroupLocks { range: Some(encode_range(interval)), limit: *limit })
        }
    }
}

fn encode_scan(scan: &ScanRequest) -> v1::GroupScan {
    v1::GroupScan {
        range: Some(encode_range(&scan.interval)),
        read_ts: scan.read_ts.raw(),
        reverse: scan.reverse,
        keys_only: scan.keys_only,
        count_only: scan.count_only,
        limit_rows: scan.limits.rows,
        limit_bytes: scan.limits.bytes,
        heads: scan.prefixes_only,
    }
}

fn decode_scan(scan: v1::GroupScan) -> Result<ScanRequest, WireError> {
    Ok(ScanRequest {
        interval: decode_range(scan.range)?,
        read_ts: Timestamp::from_raw(scan.read_ts),
        reverse: scan.reverse,
        keys_only: scan.keys_only,
        count_only: scan.count_only,
        limits: ScanLimits { rows: scan.limit_rows, bytes: scan.limit_bytes },
        prefixes_only: scan.heads,
    })
}

/// Encodes a group response.
pub fn encode_group_response(result: Result<GroupReply, Error>) -> v1::GroupResponse {
    use v1::group_response::Body;
    let lock = result.as_ref().err().and_then(|error| error.lock.as_deref()).map(encode_lock);
    let error_key = result.as_ref().err().and_then(error_detail::encode_key);
    let body = match result {
        Err(error) => Body::Error(error_to_status_bytes(&error)),
        Ok(GroupReply::Written(outcome)) => Body::Written(v1::GroupWritten { outcome: Some(encode_outcome(outcome)) }),
        Ok(GroupReply::Read(ReadReply::Get { version, read_ts })) => {
            Body::Get(v1::GroupGot { version: version.map(encode_version), read_ts: raw_ts(read_ts) })
        }
        Ok(GroupReply::Read(ReadReply::BatchGet { versions })) => {
            Body::BatchGet(v1::GroupBatchGot { versions: versions.into_iter().map(maybe_version).collect() })
        }
        Ok(GroupReply::Read(ReadReply::Scan(page))) => Body::Scan(v1::GroupScanned {
            entries: page.entries.into_iter().map(key_value).collect(),
            count: page.count,
            cursor: page.cursor.map(|c| c.0),
        }),
        Ok(GroupReply::Read(ReadReply::WatchPages(pages))) => watch::encode_pages(pages),
        Ok(GroupReply::Read(ReadReply::WatchHints { term, hints, pages })) => watch::encode_hints(term, hints, pages),
        Ok(GroupReply::Read(ReadReply::Changes(page))) => Body::Changes(encode_changes_page(page)),
        Ok(GroupReply::Read(ReadReply::LatestCommitTs(ts))) => Body::LatestCommitTs(raw_ts(ts)),
        Ok(GroupReply::Read(ReadReply::HasOutcome(found))) => Body::HasOutcome(found),
        Ok(GroupReply::Read(ReadReply::Summary { value, cursor })) => {
            Body::Summary(v1::GroupSummary { value, cursor: cursor.map(encode_cursor) })
        }
        Ok(GroupReply::Read(ReadReply::Refreshed)) => Body::TxnRefreshed(v1::Unit {}),
        Ok(GroupReply::Read(ReadReply::TxnStatus(status))) => Body::TxnStatus(encode_txn_status(status)),
        Ok(GroupReply::Read(ReadReply::TxnOtherPrimary { primary })) => Body::TxnOtherPrimary(primary),
        Ok(GroupReply::Read(ReadReply::Locks { locks, resume })) => {
            Body::Locks(v1::GroupLocked { locks: locks.iter().map(encode_lock).collect(), resume })
        }
        Ok(GroupReply::Claimed(claim)) => Body::Claimed(encode_claim(claim)),
        Ok(GroupReply::Digest(GroupDigest { index, digest, rows })) => {
            Body::Digest(v1::GroupDigested { index, digest: Bytes::copy_from_slice(&digest.to_be_bytes()), rows })
        }
        Ok(GroupReply::Described(ranges)) => {
            Body::Describe(v1::GroupDescribed { ranges: ranges.iter().map(encode_facts).collect() })
        }
        Ok(GroupReply::Catalog(reply)) => Body::Catalog(reply),
        Ok(GroupReply::CatalogRows(rows)) => {
            let rows = rows.into_iter().map(|(key, value)| v1::CatalogRowBytes { key, value });
            Body::CatalogRows(v1::GroupCatalogRows { rows: rows.collect() })
        }
        Ok(GroupReply::Moved(changed)) => Body::Moved(changed),
        Ok(GroupReply::MoveFacts(facts)) => Body::MoveFacts(facts),
        Ok(GroupReply::RangeSum(sum)) => Body::RangeSum(encode_base_checksum(&sum)),
        Ok(GroupReply::DryRun { reply, changes }) => Body::Judged(v1::GroupJudged { reply, changes }),
        Ok(GroupReply::JobProgress(jobs)) => {
            Body::JobProgress(v1::GroupJobProgress { jobs: jobs.iter().map(encode_job_progress).collect() })
        }
    };
    v1::GroupResponse { body: Some(body), lock, error_key, newer_routes: Vec::new() }
}

/// Removes and returns a response's route deltas. Stops at the first delta that cannot be decoded, since the rest also
/// arrive through the route watch.
pub fn take_newer_routes(response: &mut v1::GroupResponse) -> Vec<RouteDelta> {
    std::mem::take(&mut response.newer_routes).into_iter().map_while(|delta| decode_route_delta(delta).ok()).collect()
}

/// Encodes a group's ownership of one range.
pub fn encode_ownership(owned: &OwnershipFacts) -> v1::Ownership {
    v1::Ownership {
        start: owned.interval.start().clone(),
        end: owned.interval.end().as_key().cloned(),
        shard_id: owned.shard.0,
        acquired_version: owned.acquired_version.0,
        floor_ts: owned.floor_ts.raw(),
        history_start: owned.history_start.raw(),
        safe_point: owned.safe_point.raw(),
    }
}

fn encode_facts(facts: &RangeFacts) -> v1::RangeFacts {
    let owned = facts.owned.iter().map(encode_ownership);
    v1::RangeFacts { approximate_bytes: facts.approximate_bytes, owned: owned.collect(), row_bytes: facts.row_bytes }
}

fn decode_facts(facts: v1::RangeFacts) -> Result<RangeFacts, WireError> {
    let owned = facts.owned.into_iter().map(|owned| {
        Ok(OwnershipFacts {
            interval: interval(owned.start, owned.end)?,
            shard: ShardId(owned.shard_id),
            acquired_version: CatalogVersion(owned.acquired_version),
            floor_ts: Timestamp::from_raw(owned.floor_ts),
            history_start: Timestamp::from_raw(owned.history_start),
            safe_point: Timestamp::from_raw(owned.safe_point),
        })
    });
    let owned = owned.collect::<Result<_, WireError>>()?;
    Ok(RangeFacts { approximate_bytes: facts.approximate_bytes, row_bytes: facts.row_bytes, owned })
}

/// Decodes a group response.
///
/// # Errors
/// The error that the group returned, or an internal error with an unknown outcome if the message is malformed.
pub fn decode_group_response(response: v1::GroupResponse) -> Result<GroupReply, Error> {
    decode_body(response).unwrap_or_else(|error| {
        let message = format!("the group's response cannot be decoded: {error}; the operation may have been applied");
        Err(Error::unknown(Reason::Internal, message))
    })
}

fn decode_body(response: v1::GroupResponse) -> Result<Result<GroupReply, Error>, WireError> {
    use v1::group_response::Body;
    let read = |result| Ok(Ok(GroupReply::Read(result)));
    match response.body.ok_or(WireError::Missing("body"))? {
        Body::Error(bytes) => {
            let lock = response.lock.map(decode_lock).transpose()?.map(Box::new);
            Ok(Err(error_detail::decode_key(status_bytes_to_error(&bytes), response.error_key).with_lock(lock)))
        }
        Body::Written(v1::GroupWritten { outcome }) => {
            Ok(Ok(GroupReply::Written(decode_outcome(outcome.ok_or(WireError::Missing("outcome"))?)?)))
        }
        Body::Get(got) => {
            read(ReadReply::Get { version: got.version.map(decode_version), read_ts: optional_ts(got.read_ts) })
        }
        Body::BatchGet(got) => read(ReadReply::BatchGet {
            versions: got.versions.into_iter().map(|v| v.version.map(decode_version)).collect(),
        }),
        Body::Scan(scanned) => read(ReadReply::Scan(decode_page(scanned)?)),
        Body::WatchPages(pages) => read(watch::decode_pages(pages)?),
        Body::WatchHints(hints) => read(watch::decode_hints(hints)?),
        Body::Changes(page) => read(ReadReply::Changes(decode_changes_page(page))),
        Body::LatestCommitTs(raw) => read(ReadReply::LatestCommitTs(optional_ts(raw))),
        Body::HasOutcome(found) => read(ReadReply::HasOutcome(found)),
        Body::Summary(v1::GroupSummary { value, cursor }) => {
            read(ReadReply::Summary { value, cursor: cursor.map(decode_cursor) })
        }
        Body::TxnRefreshed(v1::Unit {}) => read(ReadReply::Refreshed),
        Body::TxnStatus(known) => read(ReadReply::TxnStatus(decode_txn_status(known)?)),
        Body::TxnOtherPrimary(primary) => read(ReadReply::TxnOtherPrimary { primary }),
        Body::Locks(v1::GroupLocked { locks, resume }) => {
            let locks = locks.into_iter().map(decode_lock).collect::<Result<_, _>>()?;
            read(ReadReply::Locks { locks, resume })
        }
        Body::Claimed(claim) => Ok(Ok(GroupReply::Claimed(decode_claim(claim)?))),
        Body::Digest(v1::GroupDigested { index, digest, rows }) => {
            let digest = digest.as_ref().try_into().map_err(|_| WireError::Malformed("digest"))?;
            Ok(Ok(GroupReply::Digest(GroupDigest { index, digest: u128::from_be_bytes(digest), rows })))
        }
        Body::Describe(v1::GroupDescribed { ranges }) => {
            Ok(Ok(GroupReply::Described(ranges.into_iter().map(decode_facts).collect::<Result<_, _>>()?)))
        }
        Body::Catalog(reply) => Ok(Ok(GroupReply::Catalog(reply))),
        Body::CatalogRows(v1::GroupCatalogRows { rows }) => {
            Ok(Ok(GroupReply::CatalogRows(rows.into_iter().map(|row| (row.key, row.value)).collect())))
        }
        Body::Moved(changed) => Ok(Ok(GroupReply::Moved(changed))),
        Body::MoveFacts(facts) => Ok(Ok(GroupReply::MoveFacts(facts))),
        Body::RangeSum(sum) => Ok(Ok(GroupReply::RangeSum(decode_base_checksum(&sum)))),
        Body::Judged(v1::GroupJudged { reply, changes }) => Ok(Ok(GroupReply::DryRun { reply, changes })),
        Body::JobProgress(v1::GroupJobProgress { jobs }) => {
            Ok(Ok(GroupReply::JobProgress(jobs.into_iter().map(decode_job_progress).collect())))
        }
    }
}

fn decode_page(scanned: v1::GroupScanned) -> Result<ScanPage, WireError> {
    let entry = |kv: v1::KeyValue| {
        let version: Versioned = decode_version(kv.version.ok_or(WireError::Missing("version"))?);
        Ok(Entry { key: kv.key, version })
    };
    Ok(ScanPage {
        entries: scanned.entries.into_iter().map(entry).collect::<Result<_, WireError>>()?,
        count: scanned.count,
        cursor: scanned.cursor.map(ScanCursor),
    })
}

fn encode_outcome(outcome: Outcome) -> Written {
    match outcome {
        Outcome::Written { commit_ts } => Written::CommitTs(commit_ts.raw()),
        Outcome::CompareFailed { current } => {
            Written::CompareFailed(v1::GroupCompareFailed { current: current.map(encode_version) })
        }
        Outcome::RangeDeleted { commit_ts, deleted, resume } => {
            Written::RangeDeleted(v1::GroupRangeDeleted { commit_ts: commit_ts.raw(), deleted, resume })
        }
        Outcome::Atomic { commit_ts, evaluation } => Written::Atomic(encode_atomic_outcome(commit_ts, evaluation)),
        Outcome::Settled => Written::Settled(v1::Unit {}),
        Outcome::TxnCommitted { commit_ts } => Written::TxnCommitted(commit_ts.raw()),
        Outcome::TxnLocked { expire_at, changes_at } => Written::TxnLocked(v1::GroupTxnLocked {
            expire_at: expire_at.raw(),
            changes_at: changes_at.map(Timestamp::raw),
        }),
        Outcome::TxnRolledBack => Written::TxnRolledBack(v1::Unit {}),
        Outcome::TxnOtherPrimary { primary } => Written::TxnOtherPrimary(primary),
        Outcome::TxnResolved => Written::TxnResolved(v1::Unit {}),
    }
}

fn decode_outcome(outcome: Written) -> Result<Outcome, WireError> {
    Ok(match outcome {
        Written::CommitTs(raw) => Outcome::Written { commit_ts: Timestamp::from_raw(raw) },
        Written::CompareFailed(failed) => Outcome::CompareFailed { current: failed.current.map(decode_version) },
        Written::RangeDeleted(v1::GroupRangeDeleted { commit_ts, deleted, resume }) => {
            Outcome::RangeDeleted { commit_ts: Timestamp::from_raw(commit_ts), deleted, resume }
        }
        Written::Atomic(atomic) => decode_atomic_outcome(atomic)?,
        Written::Settled(v1::Unit {}) => Outcome::Settled,
        Written::TxnCommitted(raw) => Outcome::TxnCommitted { commit_ts: Timestamp::from_raw(raw) },
        Written::TxnLocked(locked) => Outcome::TxnLocked {
            expire_at: Timestamp::from_raw(locked.expire_at),
            changes_at: locked.changes_at.map(Timestamp::from_raw),
        },
        Written::TxnRolledBack(v1::Unit {}) => Outcome::TxnRolledBack,
        Written::TxnOtherPrimary(primary) => Outcome::TxnOtherPrimary { primary },
        Written::TxnResolved(v1::Unit {}) => Outcome::TxnResolved,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;

    use super::*;
    use crate::strategies;

    #[test]
    fn a_forwarded_write_must_not_choose_its_commit_timestamp() {
        let op = drover_types::WriteKind::Delete { key: "k".into() };
        let op = WriteOp { kind: op, observed_version: Some(CatalogVersion(4)), idempotency: None };
        let call = GroupCall { group: GroupId(1), timeout_ms: 5, pass_on: false, op: GroupOp::Write(op) };
        let good = encode_group_request(&call);
        assert_eq!(decode_group_request(good.clone()), Ok(call));
        let mut stamped = good.clone();
        if let Some(v1::group_request::Body::Write(v1::GroupWrite { operation: Some(operation) })) = &mut stamped.body {
            operation.commit_ts = 9;
        }
        std::assert_matches!(decode_group_request(stamped), Err(WireError::Contradiction(_)));
        let other = v1::GroupRequest { observed_version: 5, ..good };
        std::assert_matches!(decode_group_request(other), Err(WireError::Contradiction(_)));
    }

    #[test]
    fn a_malformed_response_has_an_unknown_outcome() {
        let short = v1::group_response::Body::Digest(v1::GroupDigested { digest: "x".into(), ..Default::default() });
        for body in [None, Some(short)] {
            let error = decode_group_response(v1::GroupResponse { body, ..Default::default() }).unwrap_err();
            assert_eq!((error.reason, error.is_unknown()), (Reason::Internal, true));
        }
    }

    proptest! {
        #[test]
        fn calls_round_trip(call in strategies::group_call()) {
            let bytes = encode_group_request(&call).encode_to_vec();
            prop_assert_eq!(decode_group_request(v1::GroupRequest::decode(&bytes[..]).unwrap()).unwrap(), call);
        }

        #[test]
        fn replies_round_trip(result in strategies::group_reply()) {
            let bytes = encode_group_response(result.clone()).encode_to_vec();
            prop_assert_eq!(decode_group_response(v1::GroupResponse::decode(&bytes[..]).unwrap()), result);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            if let Ok(request) = v1::GroupRequest::decode(&bytes[..]) {
                let _ = decode_group_request(request);
            }
            if let Ok(response) = v1::GroupResponse::decode(&bytes[..]) {
                let _ = decode_group_response(response);
            }
        }

        #[test]
        fn corrupt_calls_never_panic(call in strategies::group_call(), at: prop::sample::Index, byte: u8) {
            let mut bytes = encode_group_request(&call).encode_to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Ok(request) = v1::GroupRequest::decode(&bytes[..]) {
                let _ = decode_group_request(request);
            }
        }
    }
}
