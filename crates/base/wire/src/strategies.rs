//! Generators of domain values for the round-trip tests.

use bytes::Bytes;
use drover_catalog::job::{BaseChecksum, JobProgress};
use drover_types::atomic::{AtomicOp, Change, Replace, Rule};
use drover_types::*;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::{CatalogPart, GroupCall, GroupDigest, GroupOp, GroupReply, OwnershipFacts, RangeFacts};

fn bytes() -> impl Strategy<Value = Bytes> {
    any::<Vec<u8>>().prop_map(Bytes::from)
}

fn nonempty() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 1..20).prop_map(Bytes::from)
}

/// A non-zero timestamp, because zero means "absent" in most fields.
fn timestamp() -> impl Strategy<Value = Timestamp> {
    (1..=u64::MAX).prop_map(Timestamp::from_raw)
}

fn observed() -> impl Strategy<Value = Option<CatalogVersion>> {
    option::of((1..=u64::MAX).prop_map(CatalogVersion))
}

pub fn interval() -> impl Strategy<Value = Interval> {
    prop_oneof![
        bytes().prop_map(|start| Interval::new(start, End::Unbounded).unwrap()),
        (bytes(), bytes()).prop_filter_map("equal bounds", |(a, b)| {
            Interval::new(a.clone().min(b.clone()), End::Key(a.max(b))).ok()
        }),
    ]
}

pub fn error() -> impl Strategy<Value = Error> {
    let reason = prop::sample::select(Reason::ALL);
    (reason, ".{0,200}", any::<bool>(), option::of(0u64..1 << 50), option::of(any::<u64>())).prop_map(
        |(reason, message, definite, retry_after_ms, leader)| {
            let certainty = if definite { Certainty::Definite } else { Certainty::Unknown };
            let mut error = Error::definite(reason, message).with_certainty(certainty);
            error.retry_after_ms = retry_after_ms;
            error.leader_hint(leader.map(NodeId))
        },
    )
}

fn txn_ref() -> impl Strategy<Value = TxnRef> {
    any::<([u8; 16], u32, u64)>()
        .prop_map(|(id, number, coordinator)| TxnRef { id: TxnId(id), attempt: Attempt { number, coordinator } })
}

fn any_ts() -> impl Strategy<Value = Timestamp> {
    any::<u64>().prop_map(Timestamp::from_raw)
}

fn update() -> impl Strategy<Value = Update> {
    prop_oneof![
        (bytes(), any::<Option<u64>>()).prop_map(|(value, ttl_ms)| Update::Put { value, ttl_ms }),
        Just(Update::Delete),
    ]
}

fn atomic() -> impl Strategy<Value = Box<AtomicOp>> {
    let rule = prop_oneof![
        any::<u64>().prop_map(Rule::Constant),
        Just(Rule::Counter),
        any::<[u64; 3]>().prop_map(|[base, origin, step]| Rule::Created { base, origin, step }),
    ];
    let replace = (vec(rule, 0..4), option::of(any_ts()), any::<[bool; 2]>()).prop_map(
        |(header, version, [returns_previous, requires_absence])| {
            Change::Replace(Replace { header, version, returns_previous, requires_absence })
        },
    );
    let change = prop_oneof![any::<i64>().prop_map(Change::Increment), Just(Change::Append), replace];
    (change, bytes(), option::of(1..=u64::MAX), any::<(u64, u32)>())
        .prop_map(|(change, value, ttl_ms, (max_value_bytes, reserved_bytes))| {
            Box::new(AtomicOp { change, value, ttl_ms, max_value_bytes, reserved_bytes })
        })
        .boxed()
}

fn role() -> impl Strategy<Value = KeyRole> {
    prop::sample::select(vec![KeyRole::Unchecked, KeyRole::Primary, KeyRole::Claimed])
}

fn mutations() -> impl Strategy<Value = Vec<Mutation>> {
    let until = |(value, raw)| TxnUpdate::PutUntil { value, expire_at: Timestamp::from_raw(raw) };
    let update = prop_oneof![
        update().prop_map(TxnUpdate::from),
        (bytes(), TxnUpdate::EXPIRIES).prop_map(until),
        atomic().prop_map(TxnUpdate::Atomic)
    ];
    vec((bytes(), update).prop_map(|(key, update)| Mutation { key, update }), 1..4)
}

fn reads() -> impl Strategy<Value = ReadSet> {
    (vec(bytes(), 0..3), vec(interval(), 0..3)).prop_map(|(keys, intervals)| ReadSet { keys, intervals })
}

fn keys() -> impl Strategy<Value = Vec<Bytes>> {
    vec(bytes(), 1..4)
}

prop_compose! {
    fn txn_write()(
        kind in 0..7, txn in txn_ref(), start_ts in any_ts(), ts in option::of(any_ts()), primary in bytes(),
        mutations in mutations(), reads in reads(), (keys, remote) in (keys(), vec(bytes(), 0..3)),
        (role, marked) in (role(), option::of(nonempty())),
        (fingerprint, ttl_ms, supersedes, blind) in any::<(u64, u64, bool, Vec<bool>)>(),
    ) -> TxnWrite {
        let verdict = ts.map_or(Verdict::RolledBack, |commit_ts| Verdict::Committed { commit_ts });
        let cause = ts.map_or(RollbackCause::Asked, |seen| RollbackCause::Expired { seen });
        let commit_ts = ts.unwrap_or_default();
        match kind {
            0 => TxnWrite::Commit(TxnCommit { txn, start_ts, mutations, reads }),
            1 => TxnWrite::Prepare(TxnPrepare {
                txn, start_ts, primary, fingerprint, ttl_ms, supersedes, mutations, blind,
            }),
            2 => TxnWrite::Decide(TxnDecide { txn, start_ts, commit_ts, fingerprint, keys, remote }),
            3 => TxnWrite::Resolve(TxnResolve { txn, start_ts, verdict, keys, primary: marked }),
            4 => TxnWrite::Rollback(TxnRollback { txn, start_ts, primary, cause, role }),
            5 => TxnWrite::Heartbeat(TxnHeartbeat { txn, primary, ttl_ms }),
            _ => TxnWrite::Finish(TxnFinish { txn, primary }),
        }
    }
}

fn lock() -> impl Strategy<Value = LockInfo> {
    (bytes(), txn_ref(), bytes(), any_ts(), any_ts()).prop_map(|(key, txn, primary, start_ts, expire_at)| LockInfo {
        key,
        txn,
        primary,
        start_ts,
        expire_at,
    })
}

fn txn_status() -> impl Strategy<Value = TxnStatus> {
    (0..4, txn_ref(), any_ts(), any_ts()).prop_map(|(kind, TxnRef { attempt, .. }, ts, expire_at)| match kind {
        0 => TxnStatus::Nothing,
        1 => TxnStatus::Prepared { attempt, start_ts: ts, expire_at },
        2 => TxnStatus::Committed { attempt, commit_ts: ts },
        _ => TxnStatus::RolledBack { through: attempt },
    })
}

fn write_kind() -> impl Strategy<Value = WriteKind> {
    let expect = prop_oneof![
        Just(Expectation::Absent),
        Just(Expectation::Present),
        bytes().prop_map(Expectation::Value),
        any_ts().prop_map(Expectation::Version),
    ];
    prop_oneof![
        txn_write().prop_map(|step| WriteKind::Txn(Box::new(step))).boxed(),
        (bytes(), bytes(), any::<Option<u64>>()).prop_map(|(key, value, ttl_ms)| WriteKind::Put { key, value, ttl_ms }),
        bytes().prop_map(|key| WriteKind::Delete { key }),
        (bytes(), expect, update()).prop_map(|(key, expect, update)| WriteKind::CompareAndSet { key, expect, update }),
        (interval(), option::of(bytes())).prop_map(|(interval, resume)| WriteKind::DeleteRange { interval, resume }),
        (bytes(), atomic()).prop_map(|(key, op)| WriteKind::Atomic { key, op }),
        bytes().prop_map(|key| WriteKind::Settle { key }),
    ]
}

pub fn write_op() -> impl Strategy<Value = WriteOp> {
    let idempotency = (nonempty(), any_ts()).prop_map(|(key, not_after)| Idempotency { key, not_after });
    (write_kind(), observed(), option::of(idempotency)).prop_map(|(kind, observed_version, idempotency)| WriteOp {
        kind,
        observed_version,
        idempotency,
    })
}

prop_compose! {
    fn read_op()(
        kind in 0..7, key in bytes(), keys in vec(bytes(), 0..4), interval in interval(), read_ts in timestamp(),
        [reverse, keys_only, prefixes_only, count_only, is_set] in any::<[bool; 5]>(),
        (rows, bytes, limit) in any::<(u64, u64, u32)>(), (TxnRef { id, .. }, role) in (txn_ref(), role()),
        (start_ts, commit_ts, reads) in (any_ts(), any_ts(), reads()),
    ) -> ReadOp {
        let limits = ScanLimits { rows, bytes };
        let request = RefreshRequest { id, start_ts, commit_ts, reads };
        match kind {
            0 => ReadOp::Get { key, read_ts: is_set.then_some(read_ts) },
            1 => ReadOp::BatchGet { keys, read_ts },
            2 => ReadOp::Scan(ScanRequest { interval, read_ts, reverse, keys_only, prefixes_only, count_only, limits }),
            3 => ReadOp::LatestCommitTs { key },
            4 => ReadOp::Refresh { request, primary: is_set.then_some(key) },
            5 => ReadOp::TxnStatus { id, primary: key, role },
            _ => ReadOp::Locks { interval, limit },
        }
    }
}

fn catalog_part() -> impl Strategy<Value = CatalogPart> {
    let parts = vec![CatalogPart::Meta, CatalogPart::Nodes, CatalogPart::Groups, CatalogPart::Audit];
    prop_oneof![
        prop::sample::select(parts),
        any::<u64>().prop_map(|newest| CatalogPart::Jobs { newest: JobId(newest) }),
    ]
}

fn job_progress() -> impl Strategy<Value = JobProgress> {
    (".{0,20}", any::<[u64; 6]>(), any::<[Option<u64>; 3]>()).prop_map(|(waits_for, n, may)| JobProgress {
        job: JobId(n[0]),
        waits_for,
        bytes_copied: n[1],
        bytes_total: n[2],
        bytes_per_second: n[3],
        tracked_left: n[4],
        projected_pause_ms: n[5],
        eta_ms: may[0],
        write_pause_ms: may[1],
        read_pause_ms: may[2],
    })
}

pub fn group_call() -> impl Strategy<Value = GroupCall> {
    let op = prop_oneof![
        write_op().prop_map(GroupOp::Write),
        (read_op(), observed()).prop_map(|(op, observed_version)| GroupOp::Read { op, observed_version }),
        any::<u64>().prop_map(|index| GroupOp::Digest { index }),
        vec(interval(), 0..3).prop_map(|intervals| GroupOp::Describe { intervals }),
        bytes().prop_map(|command| GroupOp::Catalog { command }),
        bytes().prop_map(|command| GroupOp::MoveStep { command }),
        any::<u64>().prop_map(|job| GroupOp::ObserveMove { job: JobId(job) }),
        any::<(u64, u64)>().prop_map(|(job, armed_at)| GroupOp::SumRange { job: JobId(job), armed_at }),
        any::<[u64; 4]>().prop_map(|n| {
            GroupOp::StageLink { job: JobId(n[0]), source: GroupId(n[1]), reserved: ShardId(n[2]), marked_at: n[3] }
        }),
        any::<u64>().prop_map(|index| GroupOp::PurgeThrough { index }),
        any::<u64>().prop_map(|below| GroupOp::ForgetJobs { below: JobId(below) }),
        interval().prop_map(|interval| GroupOp::JoinIntervals { interval }),
        any::<(u64, u64, u64, u32)>().prop_map(|(job, epoch, bytes_per_second, duration_ms)| {
            GroupOp::SlowWriters { job: JobId(job), epoch: JobEpoch(epoch), bytes_per_second, duration_ms }
        }),
        (catalog_part(), any::<u32>()).prop_map(|(part, limit)| GroupOp::ReadCatalog { part, limit }),
        bytes().prop_map(|command| GroupOp::DryRunCatalog { command }),
        vec(any::<u64>().prop_map(JobId), 0..3).prop_map(|jobs| GroupOp::JobProgress { jobs }),
    ];
    (any::<u64>(), any::<u32>(), any::<bool>(), op).prop_map(|(group, timeout_ms, pass_on, op)| GroupCall {
        group: GroupId(group),
        timeout_ms,
        pass_on,
        op,
    })
}

fn versioned() -> impl Strategy<Value = Versioned> {
    (bytes(), any::<u64>(), option::of(timestamp())).prop_map(|(value, raw, expire_at)| Versioned {
        value,
        commit_ts: Timestamp::from_raw(raw),
        expire_at,
    })
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![
        any_ts().prop_map(|commit_ts| Outcome::Written { commit_ts }),
        option::of(versioned()).prop_map(|current| Outcome::CompareFailed { current }),
        (any::<u64>(), any::<u64>(), option::of(bytes())).prop_map(|(raw, deleted, resume)| {
            Outcome::RangeDeleted { commit_ts: Timestamp::from_raw(raw), deleted, resume }
        }),
        Just(Outcome::Settled),
        any_ts().prop_map(|commit_ts| Outcome::TxnCommitted { commit_ts }),
        (any_ts(), option::of(any_ts()))
            .prop_map(|(expire_at, changes_at)| Outcome::TxnLocked { expire_at, changes_at }),
        Just(Outcome::TxnRolledBack),
        Just(Outcome::TxnResolved),
    ]
}

fn read_reply() -> impl Strategy<Value = ReadReply> {
    let entry = (bytes(), versioned()).prop_map(|(key, version)| Entry { key, version });
    prop_oneof![
        (option::of(versioned()), option::of(timestamp()))
            .prop_map(|(version, read_ts)| ReadReply::Get { version, read_ts }),
        vec(option::of(versioned()), 0..4).prop_map(|versions| ReadReply::BatchGet { versions }),
        (vec(entry, 0..4), any::<u64>(), option::of(bytes())).prop_map(|(entries, count, cursor)| {
            ReadReply::Scan(ScanPage { entries, count, cursor: cursor.map(ScanCursor) })
        }),
        option::of(timestamp()).prop_map(ReadReply::LatestCommitTs),
        Just(ReadReply::Refreshed),
        txn_status().prop_map(ReadReply::TxnStatus),
        (vec(lock(), 0..3), option::of(bytes())).prop_map(|(locks, resume)| ReadReply::Locks { locks, resume }),
    ]
}

fn range_facts() -> impl Strategy<Value = RangeFacts> {
    let owned = (interval(), any::<[u64; 5]>()).prop_map(|(interval, n)| OwnershipFacts {
        interval,
        shard: ShardId(n[0]),
        acquired_version: CatalogVersion(n[1]),
        floor_ts: Timestamp::from_raw(n[2]),
        history_start: Timestamp::from_raw(n[3]),
        safe_point: Timestamp::from_raw(n[4]),
    });
    (any::<[u64; 2]>(), vec(owned, 0..3)).prop_map(|([approximate_bytes, row_bytes], owned)| RangeFacts {
        approximate_bytes,
        row_bytes,
        owned,
    })
}

pub fn group_reply() -> impl Strategy<Value = Result<GroupReply, Error>> {
    let sum = any::<(u64, u128, u64)>;
    let reply = prop_oneof![
        outcome().prop_map(GroupReply::Written),
        read_reply().prop_map(GroupReply::Read),
        sum().prop_map(|(index, digest, rows)| GroupReply::Digest(GroupDigest { index, digest, rows })),
        vec(range_facts(), 0..3).prop_map(GroupReply::Described),
        bytes().prop_map(GroupReply::Catalog),
        vec((bytes(), bytes()), 0..3).prop_map(GroupReply::CatalogRows),
        any::<bool>().prop_map(GroupReply::Moved),
        bytes().prop_map(GroupReply::MoveFacts),
        sum().prop_map(|(armed_at, hash, rows)| GroupReply::RangeSum(BaseChecksum { armed_at, hash, rows })),
        (bytes(), any::<bool>()).prop_map(|(reply, changes)| GroupReply::DryRun { reply, changes }),
        vec(job_progress(), 0..3).prop_map(GroupReply::JobProgress),
    ];
    let failure = (error(), option::of(lock())).prop_map(|(error, lock)| error.with_lock(lock.map(Box::new)));
    prop::result::maybe_ok_weighted(0.9, reply, failure)
}
