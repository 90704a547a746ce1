//! Extracts from a replayed replica what planning needs.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_catalog::{BalanceMode, Catalog, PolicySetting};
use drover_fsm::codec::txn::{TxnMarker, TxnRecord, TxnState};
use drover_fsm::moving::ImportPhase;
use drover_fsm::{ApplyError, GroupState, Lock, OwnedInterval};
use drover_mvcc::{RecordKind, RecordRow, StoreSnapshot};
use drover_types::{Interval, JobId, LockInfo, NodeId, ReplicaId, ShardId, Timestamp, TxnId, TxnRef};

use super::replay::Replayed;
use crate::inspection::{
    AttemptName, CatalogSummary, Commit, Handover, Import, KnownGroup, KnownNode, KnownRoute, KnownUser, Locks, Member,
    Owned, Prefix, Release, Replica, Rows, primary_of,
};
use crate::plan::NextIds;
use crate::text::Key;

pub fn of_replica(replayed: &Replayed, id: ReplicaId, keyspaces: &Keyspaces) -> Result<Replica, ApplyError> {
    let state = &replayed.state;
    let snapshot = replayed.store.snapshot();
    let moves = &state.moves;
    let membership = replayed.applied.membership.stored().membership();
    let mut commits = Vec::new();
    let ranges = of_ranges(state, |shard, interval| scan(&snapshot, shard, interval, keyspaces, &mut commits))?;
    let locks = locks(&snapshot, &state.owned)?;
    let times = (state.owned.iter().flat_map(|one| [one.floor_ts, one.history_start, one.safe_point, one.txn_horizon]))
        .chain([state.max_commit_ts, state.read_floor, state.record_horizon])
        .chain([state.oracle_ceiling.physical, replayed.catalog.clock()].map(|ms| Timestamp::new(ms, 0)))
        .chain(commits.iter().map(|commit| commit.commit_ts))
        .chain(locks.values().map(|(first, _)| first.start_ts));
    let jobs = moves.sources.iter().map(|one| one.job).chain(moves.imports.iter().map(|one| one.job));
    let members = membership.nodes().map(|(id, node)| Member {
        node: NodeId(*id),
        replica: node.replica,
        address: node.addr.clone(),
    });
    Ok(Replica {
        group: replayed.applied.group,
        id,
        complete: replayed.complete,
        diverged: replayed.diverged,
        position: replayed.position().unwrap_or_default(),
        voters: membership.get_joint_config().iter().map(|set| set.iter().copied().map(NodeId).collect()).collect(),
        members: members.collect(),
        highest: times.max().unwrap_or_default(),
        record_horizon: state.record_horizon,
        highest_job: jobs.chain(moves.retired.iter().copied()).fold(moves.horizon, JobId::max),
        locks: (locks.into_iter())
            .map(|(txn, (first, keys))| Locks {
                txn,
                primary: Key(first.primary),
                keys: keys.into_iter().map(Key).collect(),
            })
            .collect(),
        commits,
        catalog: of_catalog(&replayed.catalog),
        ..ranges
    })
}

/// A replica with only the ranges that `state` owns, imports and has released.
pub fn of_ranges<E>(
    state: &GroupState,
    mut scan: impl FnMut(ShardId, &Interval) -> Result<Rows, E>,
) -> Result<Replica, E> {
    let mut replica = Replica::default();
    for one in &state.owned {
        let rows = scan(one.shard, &one.interval)?;
        let version = one.acquired_version;
        let moving_to = state.moves.leaving(&one.interval).next().map(|source| source.target);
        replica.owned.push(Owned { rows, route: one.route, version, floor: one.floor_ts, moving_to });
    }
    for one in &state.moves.imports {
        let rows = scan(one.shard, &one.interval)?;
        let closed_in = (one.phase == ImportPhase::Closed).then_some(one.closed_in);
        replica.imports.push(Import { rows, job: one.job, source: one.source, closed_in });
    }
    for one in &state.moves.released {
        replica.releases.push(Release { interval: one.interval.clone(), target: one.group, version: one.version });
    }
    Ok(replica)
}

/// The first lock and all locked keys of each attempt.
pub type LockTable = BTreeMap<AttemptName, (LockInfo, Vec<Bytes>)>;

pub fn locks(snapshot: &StoreSnapshot, owned: &[OwnedInterval]) -> Result<LockTable, ApplyError> {
    let mut table = LockTable::new();
    for one in owned {
        let mut decoded = Ok(());
        snapshot.scan_locks(one.shard, &one.interval, &mut |key, lock| {
            decoded = Lock::decode(lock).map(|lock| {
                table.entry(lock.txn.into()).or_insert_with(|| (lock.info(key.clone()), Vec::new())).1.push(key);
            });
            if decoded.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        decoded?;
    }
    Ok(table)
}

/// Finds the newest version and the prefixes in an interval, and adds its records and markers to `commits`.
fn scan(
    snapshot: &StoreSnapshot,
    shard: ShardId,
    interval: &Interval,
    keyspaces: &Keyspaces,
    commits: &mut Vec<Commit>,
) -> Result<Rows, ApplyError> {
    let mut last_commit = None;
    let mut prefixes = BTreeMap::new();
    let mut decoded = Ok(());
    snapshot.scan(shard, interval, Timestamp::MAX, false, &mut |key, at, _| {
        let fallback = || keyspaces.of_legacy_key(&key)?.prefix.clone();
        if let Some(prefix) = primary_of(&key, keyspaces).map(|(prefix, _)| prefix).or_else(fallback) {
            prefixes.entry(Key(prefix)).and_modify(|newest| *newest = at.max(*newest)).or_insert(at);
        }
        last_commit = last_commit.max(Some(at));
        ControlFlow::Continue(())
    })?;
    snapshot.scan_records(shard, interval, None, &mut |row| {
        decoded = commit(row).map(|commit| commits.extend(commit));
        if decoded.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    let prefixes = prefixes.into_iter().map(|(key, last_commit)| Prefix { key, last_commit }).collect();
    decoded.map(|()| Rows { interval: interval.clone(), shard, last_commit, prefixes })
}

fn commit(row: RecordRow) -> Result<Option<Commit>, ApplyError> {
    let (attempt, commit_ts, primary, remote) = match row.kind {
        RecordKind::Idempotency => return Ok(None),
        RecordKind::TxnOutcome => match TxnRecord::decode(row.value)?.state {
            TxnState::Committed { attempt, commit_ts, remote, .. } => {
                (attempt, commit_ts, Some(Key(row.route_key)), remote)
            }
            TxnState::RolledBack { .. } => return Ok(None),
        },
        RecordKind::TxnMarker => match TxnMarker::decode(row.value)? {
            TxnMarker { attempt, commit_ts: Some(commit_ts), .. } => (attempt, commit_ts, None, Vec::new()),
            TxnMarker { commit_ts: None, .. } => return Ok(None),
        },
    };
    let id = <[u8; 16]>::try_from(&*row.name);
    let id = TxnId(id.map_err(|error| ApplyError::Corrupt { what: "transaction id", why: error.to_string() })?);
    let remote = remote.into_iter().map(Key).collect();
    Ok(Some(Commit { txn: TxnRef { id, attempt }.into(), commit_ts, primary, remote }))
}

fn of_catalog(catalog: &Catalog) -> Option<CatalogSummary> {
    let meta = catalog.meta()?;
    let policy = catalog.policy();
    let nodes = catalog.nodes().map(|node| KnownNode {
        id: node.id,
        store: node.presence.as_ref().map(|presence| presence.store.0),
        address: node.address.clone(),
    });
    let groups = catalog.groups().map(|group| KnownGroup {
        id: group.id,
        next_replica: group.next_replica,
        grows: policy.mode() == BalanceMode::Full && !policy.is_paused() && !catalog.placement(group.id).pinned,
    });
    let routes = (catalog.routes()?.routes()).map(|route| KnownRoute {
        id: route.id,
        start: Key(route.interval.start().clone()),
        group: route.group,
    });
    let handovers = catalog.jobs().filter_map(|job| {
        let drover_catalog::job::Handover { version, terms } = job.handover?;
        let history_start = terms.history_start;
        let record_horizon = terms.record_horizon;
        Some(Handover { job: job.id, epoch: job.epoch, version, floor: terms.floor_ts, history_start, record_horizon })
    });
    let users = (catalog.access()?.users.iter())
        .map(|(name, roles)| KnownUser { name: name.clone(), roles: Vec::from_iter(roles.iter().cloned()).join(" ") });
    Some(CatalogSummary {
        version: meta.version,
        cluster_version: meta.cluster_version.map(|version| (version.major, version.minor)),
        next: NextIds {
            node: meta.next_node,
            group: meta.next_group,
            route: meta.next_route,
            shard: meta.next_shard,
            job: meta.next_job,
        },
        nodes: nodes.collect(),
        groups: groups.collect(),
        removed_groups: catalog.removed_groups().collect(),
        routes: routes.collect(),
        handovers: handovers.collect(),
        users: users.collect(),
        keyspaces: Keyspaces::clone(catalog.routes()?.keyspaces()),
        wanted_replicas: u8::try_from(policy.get(PolicySetting::Replicas)).unwrap_or(u8::MAX),
    })
}
