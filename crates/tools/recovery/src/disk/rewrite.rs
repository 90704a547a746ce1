//! Turns a replayed copy into the only replica of a recovered group.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use drover_fsm::codec::catalog::row;
use drover_fsm::moving::Moves;
use drover_fsm::{Body, Command, DecodedEntry, GroupState, OracleCeiling, OwnedInterval, TimedWrite, codec};
use drover_mvcc::{Batch, GroupStore, MetaKey, StoreError};
use drover_raftlog::GroupLog;
use drover_rafttypes::{LogId, Membership, Node, decode_log_id, decode_vote};
use drover_types::{
    GroupId, Interval, LogicalKey, ShardId, Timestamp, TxnResolve, TxnWrite, Verdict, WriteKind, WriteOp,
};
use drover_wire::proto::storage::v1 as pb;
use openraft::storage::RaftLogStorage;

use super::replay::Replayed;
use super::summary::{self, LockTable};
use crate::plan::{Condition, Group, Plan, Range, ranges_from};

/// Bounds the memory of a batch that commits locks.
const LOCKS_PER_BATCH: usize = 64;
/// Bounds the memory of a batch that rewrites versions.
const BYTES_PER_BATCH: usize = 4 << 20;

/// The whole rewrite counts as one entry of a new term.
fn log_id(group: &Group) -> LogId {
    let last = group.position.unwrap_or_default();
    decode_log_id(&pb::LogId { term: last.term + 1, index: last.index + 1 })
}

/// Starts the new log after the rewrite, so that every other replica needs a snapshot.
pub async fn log(mut log: GroupLog, group: &Group) -> io::Result<()> {
    let last = log_id(group);
    log.purge(last).await?;
    log.save_vote(&decode_vote(&pb::Vote { term: *last.leader_id, node_id: group.voter.0, committed: false })).await
}

pub fn store(mut replica: Replayed, plan: &Plan, group: &Group, address: &str) -> io::Result<()> {
    let log_id = log_id(group);
    let mut state = next_state(&replica.state, plan, group)?;
    let locks = summary::locks(&replica.store.snapshot(), &state.owned)?;
    state.locks = locks.values().map(|(_, keys)| keys.len() as u64).sum();

    // The oracle resumes above the ceiling's whole millisecond.
    let restarted = restarted_primaries(&state, plan);
    let rewritten_at = Timestamp::new(plan.ceiling.physical(), 1);
    if !restarted.is_empty() {
        state.max_commit_ts = rewritten_at;
        // The node would otherwise start with so many flushed files that it refuses writes.
        replica.resume_compactions().map_err(io::Error::other)?;
    }

    let mut batch = replica.store.batch();
    forget_kept_history(&mut batch, &replica.state).map_err(io::Error::other)?;
    drop_other_copies(&mut batch, &replica.state, plan, group.id);
    if group.id == GroupId::DEFAULT {
        state.oracle_ceiling = OracleCeiling { physical: plan.ceiling.physical(), term: *log_id.leader_id };
        for old in replica.catalog.rows() {
            batch.put_catalog_row(&row::encode_key(&old.key()), None);
        }
        for new in crate::catalog::rebuild(&replica.catalog, plan).map_err(io::Error::other)?.rows() {
            batch.put_catalog_row(&row::encode_key(&new.key()), Some(row::encode(&new)));
        }
    }
    batch.put_meta(MetaKey::GroupState, codec::state::encode(&state).into());
    batch.commit().map_err(io::Error::other)?;
    replica.state = Arc::new(state);

    resolve(&mut replica, locks, plan, log_id)?;
    for (shard, interval) in restarted {
        keep_newest(&replica.store, shard, &interval, rewritten_at).map_err(io::Error::other)?;
    }
    let nodes = BTreeMap::from([(group.voter.0, Node::new(address, group.replica))]);
    let membership = Membership::new(vec![[group.voter.0].into()], nodes).map_err(io::Error::other)?;
    apply_part(&mut replica, log_id, Body::Membership(membership))?;
    replica.store.flush().map(drop).map_err(io::Error::other)
}

/// Applies one part of the rewrite. All parts have the same log id.
fn apply_part(replica: &mut Replayed, log_id: LogId, body: Body) -> io::Result<()> {
    // Apply asserts that it gets no entry twice.
    replica.applied.log_id = None;
    Ok(replica.apply(&[DecodedEntry { log_id, body }])?)
}

fn stored(state: &GroupState) -> impl Iterator<Item = (ShardId, &Interval)> {
    let imports = state.moves.imports.iter().map(|import| (import.shard, &import.interval));
    state.owned.iter().map(|owned| (owned.shard, &owned.interval)).chain(imports)
}

fn next_state(old: &GroupState, plan: &Plan, group: &Group) -> io::Result<GroupState> {
    let ranges = || plan.ranges.iter().filter(|range| range.group == group.id);
    let own = |range: &Range| {
        let is_stored = stored(old).any(|(shard, interval)| shard == range.shard && interval.covers(&range.interval));
        if is_stored == (range.condition == Condition::Lost) {
            return Err(io::Error::other(format!("the plan is wrong about {} in group {}", range.interval, group.id)));
        }
        let before = old.owner_of(&range.interval).unwrap_or_default().iter();
        Ok(OwnedInterval {
            interval: range.interval.clone(),
            route: range.routes[0].id,
            shard: range.shard,
            acquired_version: plan.catalog_version,
            floor_ts: plan.ceiling,
            history_start: before.clone().map(|owned| owned.history_start).fold(range.history_start, Timestamp::max),
            safe_point: before.map(|owned| owned.safe_point).fold(range.history_start, Timestamp::max),
            txn_horizon: plan.ceiling,
        })
    };
    Ok(GroupState {
        bootstrapped: true,
        owned: ranges().map(own).collect::<io::Result<_>>()?,
        record_horizon: ranges().map(|range| range.record_horizon).fold(old.record_horizon, Timestamp::max),
        moves: Moves { horizon: plan.next.job, ..Moves::default() },
        ..old.clone()
    })
}

/// The survivors may lack versions that a keyspace kept, and all of its earlier revisions count as compacted.
fn forget_kept_history(batch: &mut Batch<'_>, old: &GroupState) -> Result<(), drover_mvcc::StoreError> {
    old.moves.sources.iter().try_for_each(|source| batch.unpack_kept(source.shard, &source.interval, source.job))?;
    old.moves.imports.iter().try_for_each(|import| batch.unpack_kept(import.shard, &import.interval, import.job))?;
    batch.set_kept(drover_mvcc::KeptHistory::default());
    Ok(())
}

/// Deletes by interval, because a merge shares its neighbour's shard.
fn drop_other_copies(batch: &mut Batch<'_>, old: &GroupState, plan: &Plan, group: GroupId) {
    for (shard, interval) in stored(old) {
        for range in ranges_from(&plan.ranges, interval.start()) {
            let Some(part) = range.interval.intersection(interval) else { break };
            if (range.group, range.shard) != (group, shard) {
                batch.delete_range(shard, &part);
            }
        }
    }
    for source in &old.moves.sources {
        batch.delete_tracker(source.shard, source.job);
    }
}

/// The group's parts of the primaries whose copy starts again.
fn restarted_primaries(state: &GroupState, plan: &Plan) -> Vec<(ShardId, Interval)> {
    let primaries =
        plan.keyspaces.iter().filter(|one| one.restarts).filter_map(|one| plan.keyspace_map.primary(one.id));
    let parts =
        |primary| state.owned.iter().filter_map(move |one| Some((one.shard, one.interval.intersection(&primary)?)));
    primaries.flat_map(parts).collect()
}

/// Replaces each key's history with its newest version, at `at`. Tombstones and expired values stay, because they hide
/// the fallback.
pub(super) fn keep_newest(
    store: &Arc<GroupStore>,
    shard: ShardId,
    interval: &Interval,
    at: Timestamp,
) -> Result<(), StoreError> {
    let snapshot = store.snapshot();
    let mut batch = store.batch();
    let mut rest = Some(interval.clone());
    batch.delete_versions(shard, interval);
    batch.commit()?;
    while let Some(keys) = rest.take() {
        let mut batch = store.batch();
        let mut written = Ok(());
        snapshot.scan(shard, &keys, Timestamp::MAX, false, &mut |key, _, version| {
            if batch.bytes() >= BYTES_PER_BATCH {
                rest = Some(Interval::new(key, keys.end().clone()).expect("the key lies in the interval"));
                return ControlFlow::Break(());
            }
            written = batch.put_version(shard, &LogicalKey::plain(key), at, &version);
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        written.and_then(|()| batch.commit())?;
    }
    Ok(())
}

/// Resolves every lock with the step that a running cluster uses.
fn resolve(replica: &mut Replayed, locks: LockTable, plan: &Plan, log_id: LogId) -> io::Result<()> {
    for decided in &plan.transactions {
        let Some((first, keys)) = locks.get(&decided.txn) else { continue };
        let verdict = decided.commit_ts.map_or(Verdict::RolledBack, |commit_ts| Verdict::Committed { commit_ts });
        for keys in keys.chunks(LOCKS_PER_BATCH) {
            // The marker omits the primary, which the rewritten cluster's version may not allow yet.
            let step =
                TxnResolve { txn: first.txn, start_ts: first.start_ts, verdict, keys: keys.to_vec(), primary: None };
            let kind = WriteKind::Txn(TxnWrite::Resolve(step).into());
            let op = WriteOp { kind, observed_version: Some(plan.catalog_version), idempotency: None };
            let command = Command::Write(vec![TimedWrite { op, commit_ts: plan.ceiling }]);
            let body = Body::Command { admitted_term: *log_id.leader_id, command };
            apply_part(replica, log_id, body)?;
        }
    }
    match replica.state.locks {
        0 => Ok(()),
        left => Err(io::Error::other(format!("the plan leaves {left} locks in group {}", replica.applied.group))),
    }
}
