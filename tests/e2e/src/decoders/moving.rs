//! Seeds with move state, for the catalog, command and group state decoders.

use drover_catalog::job::{
    BaseChecksum, ClosedSince, CopyTime, Failure, Handover, HandoverTerms, JobAdjustment, JobEvent, JobOptions,
    JobPause, JobPhase, SplitJob,
};
use drover_catalog::{CatalogCommandKind, StartJob};
use drover_types::{CatalogVersion, GroupId, JobEpoch, JobId, PhysicalMs, RouteId, ShardId, Timestamp};
use drover_wire::proto::storage::v1 as stored;

use super::catalog::sample_route;
use super::whole_range;

fn terms() -> HandoverTerms {
    let at = Timestamp::from_raw;
    HandoverTerms { floor_ts: at(3), history_start: at(4), txn_horizon: at(5), record_horizon: at(6) }
}

fn base() -> BaseChecksum {
    BaseChecksum { armed_at: 7, hash: 1 << 64 | 2, rows: 3 }
}

fn pause() -> JobPause {
    JobPause { fence: 2, write_us: 300, read_us: 301, by_catalog: true }
}

fn copied() -> Option<CopyTime> {
    Some(CopyTime { bytes: 300, ms: 301 })
}

/// Returns a job with every optional field set.
pub(super) fn job() -> SplitJob {
    let now = PhysicalMs::default();
    SplitJob {
        id: JobId(5),
        epoch: JobEpoch(6),
        phase: JobPhase::Cleanup,
        paused: true,
        interval: sample_route().interval,
        from_route: RouteId(4),
        source: GroupId(2),
        target: GroupId(3),
        shard: ShardId(9),
        options: JobOptions::default(),
        actor: "operator".to_owned(),
        created: now,
        changed: now,
        starts: 1,
        fences: 2,
        base: Some(base()),
        own_route: Some(RouteId(8)),
        range_is_free: true,
        handover: Some(Handover { version: CatalogVersion(4), terms: terms() }),
        failure: Some(Failure { why: "late".to_owned(), at: now, retry_phase: JobPhase::Backfill }),
        closed: Some(ClosedSince { writes: now, reads: Some(now) }),
        pauses: vec![pause()],
        copied: copied(),
    }
}

/// Returns the catalog commands that concern jobs.
pub(super) fn catalog_kinds() -> Vec<CatalogCommandKind> {
    let start = StartJob {
        expected_version: CatalogVersion(2),
        route: RouteId(4),
        interval: sample_route().interval,
        target: GroupId(3),
        options: JobOptions::default(),
    };
    let events = [
        JobEvent::Begin,
        JobEvent::Scanned(base()),
        JobEvent::HandOver(terms()),
        JobEvent::Fail { why: "late".to_owned() },
        JobEvent::Fence { copied: copied() },
        JobEvent::Held(pause()),
        JobEvent::Adjust(JobAdjustment { max_pause_ms: Some(50), max_bytes_per_second: Some(1 << 20) }),
    ];
    let event = |event| CatalogCommandKind::JobEvent { job: JobId(5), epoch: Some(JobEpoch(6)), event };
    [CatalogCommandKind::StartJob(start)].into_iter().chain(events.map(event)).collect()
}

fn sum() -> Option<stored::RowSum> {
    Some(stored::RowSum { hash_high: 1, hash_low: 2, rows: 3 })
}

fn link_mark() -> Option<stored::LinkMark> {
    Some(stored::LinkMark { index: 8, tracked_rows: 2, change: sum(), highest: 5 })
}

/// Returns the log commands of a move.
pub(super) fn commands() -> Vec<stored::command::Body> {
    use stored::import_chunk::Rows;
    use stored::move_command::Step;
    let version = stored::RowKind::Version.into();
    let record = stored::RowKind::Record.into();
    let copied = stored::CopiedRows {
        kind: version,
        from: "f".into(),
        to: "t".into(),
        done: true,
        rows: vec![stored::CopiedRow { key: "k".into(), value: "v".into() }],
    };
    let tracked = stored::TrackedRows {
        from: 4,
        to: 6,
        rows: vec![
            stored::TrackedRow { kind: version, key: "k".into(), value: Some("v".into()) },
            stored::TrackedRow { kind: record, key: "l".into(), value: None },
        ],
    };
    let chunk = |rows, close| Step::ImportChunk(stored::ImportChunk { armed_at: 7, rows: Some(rows), close });
    let steps = [
        Step::PrepareMerge(stored::PrepareImport { range: Some(whole_range()), shard_id: 9, source_group_id: 2 }),
        Step::PrepareImport(stored::PrepareImport { range: Some(whole_range()), shard_id: 9, source_group_id: 2 }),
        Step::ArmMigration(stored::ArmMigration { range: Some(whole_range()), target_group_id: 3 }),
        chunk(Rows::Copied(copied), None),
        chunk(Rows::Tracked(tracked), sum()),
        Step::ImportTable(stored::ImportTable {
            armed_at: 7,
            from: "f".into(),
            to: "t".into(),
            done: true,
            file: Some(stored::TableId { checksum_high: 1, checksum_low: 2, bytes: 3 }),
            shard_id: 9,
            sum: sum(),
            row_bytes: 4,
            highest: 5,
            garbage_from: Some(6),
        }),
        Step::MarkLink(stored::MarkLink {}),
        Step::ImportLink(stored::ImportLink {
            reserved_shard_id: 9,
            shard_id: 1,
            armed_at: 7,
            safe_point: 8,
            mark: link_mark(),
            next_replica_id: 4,
        }),
        Step::ApplyWriteFence(stored::ApplyWriteFence {}),
        Step::Seal(stored::SealRange {}),
        Step::ArmReadFence(stored::ArmReadFence {}),
        Step::Clear(stored::ClearFences {}),
        Step::ActivateRange(stored::ActivateRange {
            route_id: 4,
            acquired_version: 2,
            floor_ts: 3,
            history_start: 4,
            txn_horizon: 5,
            record_horizon: 6,
        }),
        Step::ReleaseRange(stored::ReleaseRange { version: 4 }),
        Step::Retire(stored::RetireJob {}),
    ];
    let step = |step| stored::command::Body::Move(stored::MoveCommand { job_id: 5, epoch: 6, step: Some(step) });
    let horizon = stored::command::Body::AdvanceJobHorizon(stored::AdvanceJobHorizon { job_id: 5 });
    steps.into_iter().map(step).chain([horizon, stored::command::Body::JoinIntervals(whole_range())]).collect()
}

/// Adds an outgoing move of the owned range and an incoming move to `state`.
pub(super) fn with_moves(state: stored::GroupState) -> stored::GroupState {
    let range = || Some(whole_range());
    let source = stored::SourceJob {
        job_id: 5,
        epoch: 6,
        range: range(),
        shard_id: 1,
        target_group_id: 3,
        armed_at: 7,
        safe_point: 8,
        tracked_rows: 9,
        tracked_bytes: 300,
        change: sum(),
        fence: stored::Fence::Sealed.into(),
        fenced_in: 6,
        fenced_at: 10,
        sealed_at: 11,
        link_mark: link_mark(),
    };
    let stream = |done| Some(stored::CopyStream { cursor: "c".into(), done });
    let import = stored::ImportJob {
        job_id: 6,
        epoch: 1,
        range: range(),
        shard_id: 9,
        source_group_id: 4,
        armed_at: 7,
        versions: stream(true),
        records: stream(false),
        tracked: 5,
        sum: sum(),
        bytes: 300,
        highest: 12,
        phase: stored::ImportPhase::Closed.into(),
        closed_in: 1,
        linked_safe_point: Some(8),
    };
    let released = stored::ReleasedInterval { range: range(), group_id: 3, version: 4 };
    stored::GroupState {
        sources: vec![source],
        imports: vec![import],
        retired_jobs: vec![3, 4],
        job_horizon: 2,
        released: vec![released],
        ..state
    }
}
