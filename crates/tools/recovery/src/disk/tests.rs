//! One node with a replica of group 2, whose log was never committed. The default group is lost.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use drover_datadir::DataDir;
use drover_datadir::untrusted::{Cause, Untrusted};
use drover_fsm::moving::{Link, LinkMark, MoveStep, Stream, TableChunk};
use drover_fsm::{Command, Grant, LINKS, MoveCommand, TABLES, TimedWrite};
use drover_mvcc::{ExportBudget, RowChecksum, RowKind, StoreEnv, StoreEnvOptions, TableBuilder, TableDir, Tracking};
use drover_raftlog::{LogDir, LogOptions, NodeLog};
use drover_rafttypes::{Entry, Membership, Node, Payload, decode_log_id};
use drover_types::{
    Attempt, CatalogVersion, ClusterId, GroupId, Interval, JobEpoch, JobId, LogicalKey, Mutation, NodeId, ReplicaId,
    RouteId, ShardId, TxnId, TxnPrepare, TxnRef, TxnResolve, TxnUpdate, TxnWrite, Verdict, WriteKind, WriteOp,
};
use drover_wire::proto::storage::v1 as pb;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use tempfile::TempDir;

use super::*;
use crate::{Condition, Plan, PlanOptions};

const OLD: ClusterId = ClusterId([1; 16]);
const NODE: NodeId = NodeId(1);
const GROUP: GroupId = GroupId(2);

fn at(ms: u64) -> Timestamp {
    Timestamp::new(PhysicalMs::new(ms).unwrap(), 0)
}

/// Transaction 1 has resolved `a` but not `b`. Transaction 2 has only locked `c`. The voters are changing.
fn entries() -> Vec<Entry> {
    let start_ts = at(80_000);
    let commit_ts = at(90_000);
    let version = CatalogVersion::FIRST;
    let txn = |id| TxnRef { id: TxnId([id; 16]), attempt: Attempt::default() };
    let prepare = |id, key: &'static str| {
        let mutations = vec![Mutation { key: key.into(), update: TxnUpdate::Put { value: "v".into(), ttl_ms: None } }];
        let txn = txn(id);
        let primary = "p".into();
        TxnWrite::Prepare(TxnPrepare {
            txn,
            start_ts,
            primary,
            fingerprint: 1,
            ttl_ms: 9,
            supersedes: false,
            mutations,
            blind: Vec::new(),
        })
    };
    let verdict = Verdict::Committed { commit_ts };
    let resolve = TxnResolve { txn: txn(1), start_ts, verdict, keys: vec!["a".into()], primary: None };
    let writes = [prepare(1, "a"), prepare(1, "b"), prepare(2, "c"), TxnWrite::Resolve(resolve)].map(|step| {
        let op = WriteOp { kind: WriteKind::Txn(step.into()), observed_version: Some(version), idempotency: None };
        TimedWrite { op, commit_ts }
    });
    let grant = Grant { interval: Interval::all(), route: RouteId(1), shard: ShardId(1), acquired_version: version };
    let commands = [Command::GrantRange(vec![grant]), Command::Write(writes.into())];
    let nodes: BTreeMap<_, _> = (1..=3).map(|n| (n, Node::new(format!("n{n}:1"), ReplicaId(n)))).collect();
    let joint = Payload::Membership(Membership::new(vec![[1].into(), [1, 2].into()], nodes).unwrap());
    log_of([joint].into_iter().chain(commands.map(normal)))
}

fn normal(command: Command) -> Payload {
    Payload::Normal(command.encode(1).unwrap())
}

fn log_of(payloads: impl Iterator<Item = Payload>) -> Vec<Entry> {
    let entry = |(index, payload)| Entry { log_id: decode_log_id(&pb::LogId { term: 1, index }), payload };
    (0..).zip(payloads).map(entry).collect()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
}

/// The node has no store, so all of its state comes from the log.
fn stopped_node() -> TempDir {
    node_with_log(entries())
}

fn node_with_log(entries: Vec<Entry>) -> TempDir {
    let dir = TempDir::new().unwrap();
    let data = DataDir::open(dir.path(), OLD, NODE, true).unwrap();
    let log = NodeLog::open(&data.raftlog(), LogOptions::default()).unwrap();
    data.replicas([(GROUP, ReplicaId(1))], LogDir::Nothing).unwrap();
    block_on(log.group(GROUP).blocking_append(entries)).unwrap();
    dir
}

/// Plans on a machine whose clock is behind the stored commits.
fn plan_for(root: &Path) -> Plan {
    let options = PlanOptions { accept_empty: true, ..PlanOptions::new(Duration::from_secs(3)) };
    crate::plan(&[inspect(root, at(1).physical()).unwrap()], options).unwrap()
}

fn recovered_node() -> (TempDir, Plan) {
    let dir = stopped_node();
    let plan = plan_for(dir.path());
    apply(&plan, dir.path()).unwrap();
    (dir, plan)
}

fn copy(root: &Path) -> TempDir {
    let dir = TempDir::new().unwrap();
    files::checkpoint(root, dir.path()).unwrap();
    dir
}

fn open(root: &Path, group: GroupId) -> replay::Replayed {
    Replayer::open(root).unwrap().replay(group).unwrap().unwrap()
}

#[test]
fn the_uncommitted_tail_survives_with_its_locks_resolved_and_no_log_to_replay() {
    let (dir, plan) = recovered_node();
    assert_eq!(
        (&*plan.groups[1].reason, plan.ranges[0].last_commit),
        ("1 of 1 and 1 of 2 voters survived", Some(at(90_000)))
    );
    let replica = open(dir.path(), GROUP);
    let newest = |key| replica.store.snapshot().newest(ShardId(1), &LogicalKey::plain(key)).unwrap().map(|(at, _)| at);
    assert_eq!(["a", "b", "c"].map(newest), [Some(at(90_000)), Some(at(90_000)), None]);
    assert!(summary::locks(&replica.store.snapshot(), &replica.state.owned).unwrap().is_empty());
    assert_eq!(replica.applied.membership.stored().membership().nodes().count(), 1);
    let log = NodeLog::open(&dir.path().join(offline::RAFTLOG), LogOptions::default()).unwrap();
    assert_eq!(block_on(log.group(GROUP).get_log_state()).unwrap().last_purged_log_id, replica.applied.log_id);
}

#[test]
fn a_copy_is_compacted_only_on_request_and_rewritten_in_batches() {
    let dir = stopped_node();
    let shard = ShardId(9);
    let all = Interval::all();
    let replica = open(dir.path(), GROUP);
    let store = &replica.store;
    let value = drover_mvcc::Stored::Put { value: vec![7; 1 << 20].into(), expire_at: None };
    for n in 0..30_u8 {
        let mut batch = store.batch();
        batch.put_version(shard, &LogicalKey::plain(vec![n % 10]), at(n.into()), &value).unwrap();
        batch.commit().unwrap();
        store.flush().unwrap();
    }
    assert!(store.stats().flushed_files >= 30);
    replica.resume_compactions().unwrap();
    rewrite::keep_newest(store, shard, &all, at(99)).unwrap();
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let versions = store.snapshot().export(RowKind::Version, shard, &all, Timestamp::ZERO, b"", budget).unwrap().rows;
    assert_eq!(Vec::from_iter(versions.iter().map(|row| row.check(&all).unwrap())), [Some(at(99)); 10]);
}

#[test]
fn a_replay_ingests_a_table_file_or_stops_before_its_entry() {
    let source = stopped_node();
    let shard = ShardId(1);
    let all = Interval::all();
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let versions = |replica: &replay::Replayed| {
        replica.store.snapshot().export(RowKind::Version, shard, &all, Timestamp::ZERO, b"", budget).unwrap().rows
    };
    let rows = versions(&open(source.path(), GROUP));
    let builder = TableBuilder::new(shard, all.clone()).unwrap().append(&rows).unwrap();
    let (id, summary, content) = builder.finish().unwrap().unwrap();
    let table =
        TableChunk { armed_at: 1, from: "".into(), to: Stream::default(), file: id, rows: summary, garbage_from: None };
    let prepare = MoveStep::PrepareImport { interval: all.clone(), shard, source: GroupId(3) };
    let steps = [prepare, MoveStep::ImportTable(table)];
    let steps = steps.map(|step| Command::Move(Box::new(MoveCommand { job: JobId(1), epoch: JobEpoch(1), step })));
    let target = node_with_log(log_of([Command::GrantRange(Vec::new())].into_iter().chain(steps).map(normal)));
    let replayed = || {
        let replica = open(target.path(), GROUP);
        (replica.position().unwrap().index, replica.complete, versions(&replica))
    };
    assert_eq!(replayed(), (1, false, Vec::new()));

    let dir = target.path().join(offline::GROUPS).join(GROUP.to_string());
    fs::create_dir_all(&dir).unwrap();
    TableDir::open(dir.join(TABLES)).unwrap().append(id, 0, &content).unwrap();
    assert_eq!(replayed(), (2, true, rows.clone()));
    fs::write(dir.join("ACTIVE"), "damaged").unwrap();
    assert_eq!(replayed(), (2, true, rows), "the log and its files replace a lost store");
}

#[test]
fn a_replay_installs_linked_files_or_stops_before_their_entry() {
    let job = JobId(1);
    let shard = ShardId(1);
    let reserved = ShardId(9);
    let change = RowChecksum::default();
    let mark = LinkMark { index: 4, tracked_rows: 0, change, highest: at(90_000) };
    let link = Link { reserved, shard, armed_at: 3, safe_point: Timestamp::ZERO, mark, next_replica: ReplicaId(2) };
    let prepare = MoveStep::PrepareImport { interval: Interval::all(), shard: reserved, source: GroupId(3) };
    let steps = [prepare, MoveStep::ImportLink(link), MoveStep::Clear];
    let steps = steps.map(|step| Command::Move(Box::new(MoveCommand { job, epoch: JobEpoch(1), step })));
    let target = node_with_log(log_of([Command::GrantRange(Vec::new())].into_iter().chain(steps).map(normal)));
    let replayed = || {
        let replica = open(target.path(), GROUP);
        let has_row = replica.store.snapshot().newest(shard, &LogicalKey::plain("a")).unwrap().is_some();
        (replica.position().unwrap().index, replica.complete, has_row)
    };
    assert_eq!(replayed(), (1, false, false));

    let dir = target.path().join(offline::GROUPS).join(GROUP.to_string());
    fs::create_dir_all(dir.join(LINKS)).unwrap();
    let source = stopped_node();
    let snapshot = open(source.path(), GROUP).store.snapshot();
    let tracking = Tracking { job, shard, interval: Interval::all(), rows: 0, bytes: 0, change };
    let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
    env.link_range(&snapshot, &tracking, &dir.join(LINKS).join("1-9")).unwrap();
    assert_eq!(replayed(), (3, true, true));
    fs::write(dir.join("ACTIVE"), "damaged").unwrap();
    assert_eq!(replayed(), (3, true, true), "the log and its files replace a lost store");
}

#[test]
fn a_recovery_forgets_kept_history() {
    let dir = stopped_node();
    let env = drover_mvcc::StoreEnv::new(drover_mvcc::StoreEnvOptions::default()).unwrap();
    let home = dir.path().join(offline::GROUPS).join(GROUP.to_string());
    let store = drover_fsm::FsmStateMachine::open(env, &home, GROUP).unwrap().1.store();
    let mut batch = store.batch();
    batch.set_kept([(Interval::all(), at(1))].into_iter().collect());
    batch.commit().and_then(|()| store.flush()).unwrap();
    drop(store);
    assert!(!open(dir.path(), GROUP).store.kept().is_empty());
    apply(&plan_for(dir.path()), dir.path()).unwrap();
    assert!(open(dir.path(), GROUP).store.kept().is_empty());
}

#[test]
fn the_new_and_the_old_files_both_keep_the_revoked_certificates() {
    let dir = stopped_node();
    fs::write(dir.path().join(offline::REVOCATIONS), "record").unwrap();
    let recovered = apply(&plan_for(dir.path()), dir.path()).unwrap();
    for root in [dir.path(), &recovered.old_files] {
        assert_eq!(fs::read(root.join(offline::REVOCATIONS)).unwrap(), b"record");
    }
}

/// Hazard H65.
#[test]
fn the_ceiling_and_horizons_exceed_all_stored_times() {
    let (dir, _) = recovered_node();
    assert_eq!(open(dir.path(), GroupId::DEFAULT).state.oracle_ceiling.physical, at(93_000).physical());
    let owned = open(dir.path(), GROUP).state.owned[0].clone();
    assert_eq!([owned.floor_ts, owned.txn_horizon, owned.safe_point, owned.history_start], [at(93_000); 4]);
}

/// Hazard H66.
#[test]
fn apply_resumes_after_each_step_and_no_old_member_starts() {
    let dir = stopped_node();
    let original = files::fingerprint(dir.path());
    let plan = plan_for(dir.path());
    let images = RefCell::new(Vec::new());
    apply::apply_in_steps(&plan, dir.path(), &|| images.borrow_mut().push(copy(dir.path()))).unwrap();
    let replicas = |root: &Path| inspect(root, PhysicalMs::default()).unwrap().replicas;
    let expected = replicas(dir.path());
    let images = images.into_inner();
    let mut other = Plan { warnings: Vec::new(), ..plan.clone() };
    other.new_cluster = other.derived_id();
    assert!(images.len() > 12);
    for (step, root) in images.iter().map(TempDir::path).enumerate() {
        let is_done = step + 1 == images.len();
        let refusal = DataDir::open(root, OLD, NODE, true).unwrap_err().to_string();
        assert!(refusal.contains(if is_done { "but cluster.id is" } else { "recovery is unfinished" }), "{refusal}");
        assert!(apply(&other, root).is_err(), "step {step}");
        let recovered = apply(&plan, root).unwrap();
        assert_eq!((recovered.changed, files::fingerprint(&recovered.old_files)), (!is_done, original), "step {step}");
        assert_eq!(replicas(root), expected, "step {step}");
        DataDir::open(root, plan.new_cluster, NODE, false).unwrap();
    }
}

#[test]
fn a_refused_apply_leaves_the_node_as_it_was() {
    let dir = stopped_node();
    let root = dir.path();
    let plan = plan_for(dir.path());
    let refused = |plan: &Plan, root: &Path, why: &str| {
        let state = || (files::fingerprint(root), files::list(root).unwrap());
        let before = state();
        let message = apply(plan, root).unwrap_err().to_string();
        assert!(message.contains(why) && state() == before, "{message}");
    };
    let edited = |edit: fn(&mut Plan)| {
        let mut plan = plan.clone();
        edit(&mut plan);
        Plan { new_cluster: plan.derived_id(), ..plan }
    };
    refused(&edited(|plan| plan.old_cluster = ClusterId([9; 16])), root, "the plan is for cluster 0909");
    refused(&edited(|plan| plan.transactions.clear()), root, "leaves 2 locks");
    refused(&edited(|plan| plan.groups[1].position = None), root, "the plan is wrong about");
    refused(&plan, stopped_node().path(), "does not include");
    refused(&plan, TempDir::new().unwrap().path(), "not a data directory");
    let running = DataDir::open(root, OLD, NODE, false).unwrap();
    refused(&plan, root, "in use");
    block_on(NodeLog::open(&running.raftlog(), LogOptions::default()).unwrap().remove_group(GROUP)).unwrap();
    drop(running);
    refused(&plan, root, "has changed since");
}

#[test]
fn damage_on_a_survivor_is_reported_and_costs_only_what_it_must() {
    let (dir, _) = recovered_node();
    assert_eq!(plan_for(dir.path()).ranges[0].condition, Condition::Intact);
    let store = Path::new("groups/2/store-1");
    let tables = files::list(&dir.path().join(store)).unwrap();
    let table = store.join(tables.iter().rfind(|name| name.extension() == Some("sst".as_ref())).unwrap());
    for (file, condition, warning) in [
        (table, Condition::Lost, "the store of group 2 is unusable"),
        ("raftlog/DURABLE".into(), Condition::Damaged, "only flushed rows survive"),
        ("replicas".into(), Condition::Damaged, "the replicas file"),
        ("REVERTED".into(), Condition::Damaged, "restored from an older copy"),
    ] {
        let damaged = copy(dir.path());
        let path = damaged.path().join(file);
        let mut bytes = fs::read(&path).unwrap_or_default();
        // In a table, this is a data block, which opening the store does not read.
        let length = if condition == Condition::Lost { 16 } else { bytes.len() };
        bytes.iter_mut().take(length).for_each(|byte| *byte ^= 0xff);
        drover_datadir::durable::write(&path, &bytes).unwrap();
        let plan = plan_for(damaged.path());
        assert!(
            plan.ranges[0].condition == condition && plan.warnings.concat().contains(warning),
            "{warning}: {plan:?}"
        );
        apply(&plan, damaged.path()).unwrap();
        assert_eq!(inspect(damaged.path(), PhysicalMs::default()).unwrap().faults, []);
    }
    fs::write(dir.path().join(store).join("FORMAT"), "drover-store 99\n").unwrap();
    assert!(inspect(dir.path(), PhysicalMs::default()).is_err(), "a newer format is not damage");
}

#[test]
fn files_that_were_set_aside_are_used_but_count_towards_no_majority() {
    let (dir, first) = recovered_node();
    let untrusted = Untrusted::open(dir.path()).unwrap();
    let id = first.groups[1].replica;
    untrusted.mark(GROUP, id, Cause::Diverged, "outvoted").and_then(|()| untrusted.set_aside(GROUP, id)).unwrap();
    let plan = plan_for(dir.path());
    assert_eq!((plan.ranges[0].condition, plan.ranges[0].last_commit), (Condition::Damaged, Some(at(90_000))));
    assert!(plan.warnings.concat().contains("outvoted"), "{plan:?}");
    assert!(apply(&plan, dir.path()).unwrap().old_files.join(format!("groups/untrusted/2-{id}")).is_dir());
}
