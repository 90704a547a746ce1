//! Moves that link the source's files into an empty group.

use std::time::Duration;

use bytes::Bytes;
use drover_fsm::moving::{
    Activation, Chunk, ChunkRows, ExportRequest, ExportRows, ImportJob, ImportPhase, LinkId, MoveStep,
};
use drover_fsm::{Command, LINKS, MoveCommand};
use drover_mvcc::{CopyMarks, Digest, ExportBudget, RawRow, RowKind, StoreEnv};
use drover_rafttypes::Entry;
use drover_types::{CatalogVersion, GroupId, Interval, JobEpoch, Outcome, ReplicaId, RouteId, ShardId};
use openraft::storage::RaftStateMachine;
use tempfile::TempDir;

use super::range::{COPY, JOB, moving};
use crate::support::*;

/// The source's shard of the moving range.
const HOME: ShardId = ShardId(1);
const ID: LinkId = LinkId { job: JOB, reserved: COPY };
const UNLIMITED: ExportBudget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };

/// One node's replicas of the source and the target.
struct Node {
    source: Machine,
    target: Machine,
    env: StoreEnv,
    dir: TempDir,
}

impl Node {
    /// The target is empty, and has prepared its import.
    async fn new() -> Self {
        Self::with_target(Command::GrantRange(Vec::new())).await
    }

    async fn with_target(grant: Command) -> Self {
        let dir = TempDir::new().unwrap();
        let env = env();
        let source = Machine::bootstrapped(&env, &dir.path().join("source")).await;
        let mut target = Machine::open(&env, &dir.path().join("target"));
        target.command(grant).await;
        target.command(of_job(MoveStep::PrepareImport { interval: moving(), shard: COPY, source: GROUP })).await;
        Self { source, target, env, dir }
    }

    async fn arm(&mut self) {
        self.source.command(of_job(MoveStep::ArmMigration { interval: moving(), target: GroupId(4) })).await;
    }

    /// Writes one row, and then arms and marks the range.
    async fn mark(&mut self) {
        self.source.write(10, put("c", "v")).await;
        self.arm().await;
        self.source.command(of_job(MoveStep::MarkLink)).await;
    }

    async fn stage(&self) -> std::io::Result<bool> {
        self.target.handle.stage_link(&self.source.handle, ID).await
    }

    /// The target's next entry, which names the link.
    fn link_entry(&self) -> Entry {
        let link = self.source.handle.state().moves.source(JOB).unwrap().link(COPY, ReplicaId(4)).unwrap();
        entry(1, self.target.next_index(), &of_job(MoveStep::ImportLink(link)))
    }

    async fn link(&mut self) {
        let entry = self.link_entry();
        self.target.apply(vec![entry]).await.unwrap();
    }

    fn import(&self) -> ImportJob {
        self.target.handle.state().moves.import(JOB).unwrap().clone()
    }

    /// Copies the tracked writes. With `close`, also compares the checksums.
    async fn catch_up(&mut self, close: bool) {
        let import = self.import();
        let rows = ExportRows::Tracked { from: import.tracked, sealed_at: None, marks: CopyMarks::default().into() };
        let request = ExportRequest { group: GROUP, job: JOB, armed_at: import.armed_at, rows, budget: UNLIMITED };
        let exported = self.source.handle.move_view().unwrap().exported(&request).unwrap();
        let chunk = Chunk { close: close.then_some(exported.change), ..exported.chunk };
        self.target.command(of_job(MoveStep::ImportChunk(chunk))).await;
    }

    /// Loses everything that the replicas have not flushed.
    fn crash(self) -> Self {
        let Self { source, target, env, dir } = self;
        drop(source);
        drop(target);
        assert!(env.wait_closed(dir.path(), Duration::from_secs(60)));
        let source = Machine::open(&env, &dir.path().join("source"));
        let target = Machine::open(&env, &dir.path().join("target"));
        Self { source, target, env, dir }
    }

    /// The name of the target's live store.
    fn store_name(&self) -> String {
        self.target.handle.store().dir().file_name().unwrap().to_str().unwrap().to_owned()
    }

    /// How many staged stores and scratch files the target has.
    fn leftovers(&self) -> usize {
        let count = |name: &str| self.dir.path().join("target").join(name).read_dir().map_or(0, Iterator::count);
        count(LINKS) + count("snapshots")
    }
}

fn of_job(step: MoveStep) -> Command {
    Command::Move(Box::new(MoveCommand { job: JOB, epoch: JobEpoch(1), step }))
}

fn rows(machine: &Machine, interval: &Interval) -> Vec<RawRow> {
    let snapshot = machine.handle.store().snapshot();
    let rows = |kind| snapshot.export(kind, HOME, interval, ts(0), b"", UNLIMITED).unwrap().rows;
    [rows(RowKind::Version), rows(RowKind::Record)].concat()
}

async fn digest(machine: &mut Machine) -> Digest {
    machine.command(Command::TakeDigest { request_id: 1 }).await;
    machine.handle.digest(machine.next_index() - 1).await.unwrap()
}

fn first_chunk() -> MoveStep {
    let rows =
        ChunkRows::Copied { kind: RowKind::Version, from: Bytes::new(), to: "c".into(), done: false, rows: Vec::new() };
    MoveStep::ImportChunk(Chunk { armed_at: 2, rows, close: None })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_linked_range_arrives_with_its_records_and_nothing_else() {
    let mut node = Node::new().await;
    for (commit_ts, name) in (10..).zip(["b", "c", "e", "f", "x"]) {
        node.source.command(Command::Write(vec![once(commit_ts, put(name, "old"), name, 900)])).await;
    }
    let locks = prepare(txn(1, 1), 15, "0", puts(&[("b", "locked"), ("d", "locked")]));
    node.source.command(Command::Write(vec![step(16, locks)])).await;
    assert_eq!(node.source.handle.state().locks, 2);
    node.arm().await;
    node.source.write(20, put("c", "before the mark")).await;
    node.source.command(of_job(MoveStep::MarkLink)).await;
    let at_mark = rows(&node.source, &moving());
    node.source.write(21, delete("e")).await;

    assert!(node.stage().await.unwrap());
    assert!(!node.stage().await.unwrap(), "a second driver finds the files");
    node.link().await;
    assert_eq!(rows(&node.target, &Interval::all()), at_mark);
    assert_eq!(node.target.handle.strays().unwrap().1, 0);
    let snapshot = node.target.handle.store().snapshot();
    snapshot.scan_locks(HOME, &Interval::all(), &mut |key, _| panic!("{key:?} is locked")).unwrap();
    drop(snapshot);
    assert_eq!(node.import().bytes, 0);
    assert_eq!(node.target.handle.state().max_commit_ts, ts(20));

    node.source.command(Command::Write(vec![step(24, resolve(txn(1, 1), 15, Some(23), &["b", "d"]))])).await;
    node.source.command(of_job(MoveStep::ApplyWriteFence)).await;
    node.catch_up(true).await;
    assert_eq!(node.import().phase, ImportPhase::Closed);
    assert_eq!(rows(&node.target, &Interval::all()), rows(&node.source, &moving()));

    let activation = Activation {
        route: RouteId(2),
        acquired_version: CatalogVersion(1),
        floor_ts: ts(40),
        history_start: ts(0),
        txn_horizon: ts(0),
        record_horizon: ts(0),
    };
    node.target.command(of_job(MoveStep::Activate(activation))).await;
    // A retry of a write from before the move finds its record.
    let state = node.target.handle.state();
    let store = node.target.handle.store();
    let retry = entry(1, node.target.next_index(), &Command::Write(vec![once(50, put("c", "old"), "c", 900)]));
    let entries = [drover_fsm::DecodedEntry::decode(retry).unwrap()];
    let applied = drover_fsm::Applied::nothing(GROUP);
    let prepared = drover_fsm::apply_batch(&store, &state, &Default::default(), &applied, &entries).unwrap();
    let original = Outcome::Written { commit_ts: ts(11) };
    assert_eq!(prepared.replies, [drover_rafttypes::ApplyReply::Writes(vec![Ok(original)])]);
}

/// Hazard H117.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_link_at_different_times_have_the_same_rows() {
    let mut early = Node::new().await;
    let mut late = Node::new().await;
    for node in [&mut early, &mut late] {
        for (commit_ts, kind) in (10..).zip([put("c", "old"), put("c", "new"), put("e", "v"), delete("e")]) {
            node.source.write(commit_ts, kind).await;
        }
        node.source.command(Command::AdvanceSafePoint(ts(20))).await;
    }
    early.source.handle.store().compact().unwrap();
    early.arm().await;
    early.source.command(of_job(MoveStep::MarkLink)).await;
    early.stage().await.unwrap();

    // These entries arrive together. The second mark must not replace the first.
    late.arm().await;
    let write = Command::Write(vec![once(30, put("d", "after the mark"), "d", 900)]);
    let commands = [of_job(MoveStep::MarkLink), write, of_job(MoveStep::MarkLink)];
    let entries: Vec<Entry> =
        (late.source.next_index()..).zip(commands).map(|(index, command)| entry(1, index, &command)).collect();
    late.source.apply(entries).await.unwrap();
    late.stage().await.unwrap();

    early.link().await;
    late.link().await;
    assert_eq!(digest(&mut early.target).await, digest(&mut late.target).await);
    assert_eq!([&early, &late].map(|node| rows(&node.target, &moving()).len()), [1, 4], "only one has the garbage");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_from_before_the_link_keeps_the_old_store_until_it_is_dropped() {
    let mut node = Node::new().await;
    node.mark().await;
    node.stage().await.unwrap();
    let old = node.dir.path().join("target/store-1");
    let view = node.target.handle.move_view().unwrap();
    node.link().await;
    assert_eq!(view.facts(JOB).unwrap().import.unwrap().shard, COPY);
    assert!(old.exists());
    drop(view);
    assert!(!old.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_survives_a_crash_before_or_after_its_entry_and_is_installed_once() {
    let mut node = Node::new().await;
    node.mark().await;
    node.stage().await.unwrap();
    node.target.handle.flush().await.unwrap();
    let mut node = node.crash();
    assert!(!node.target.handle.lacks_link(ID));
    node.link().await;
    let after_link = node.target.next_index();

    let mut node = node.crash();
    assert_eq!(node.target.next_index(), after_link, "the entry is as durable as its rows");
    node.source.write(20, put("d", "v")).await;
    node.catch_up(false).await;
    node.target.handle.remove_unused_links().await.unwrap();
    assert_eq!(node.leftovers(), 0);
    // A repeated entry needs no files, and keeps the writes that were copied since.
    assert!(!node.target.handle.lacks_link_of(&node.link_entry()));
    node.link().await;
    assert_eq!(node.store_name(), "store-2");
    assert_eq!(rows(&node.target, &moving()), rows(&node.source, &moving()));
    assert_eq!(rows(&node.target, &moving()).len(), 2);
}

/// Hazard H74.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_the_files_needs_a_snapshot() {
    let mut leader = Node::new().await;
    let mut newcomer = Node::new().await;
    leader.mark().await;
    leader.stage().await.unwrap();
    let entry = leader.link_entry();
    assert!(!leader.target.handle.lacks_link_of(&entry));
    assert!(newcomer.target.handle.lacks_link_of(&entry));

    let before = newcomer.target.next_index();
    assert!(newcomer.target.apply(vec![entry]).await.is_err());
    assert_eq!(newcomer.target.next_index(), before, "apply never skips the rows");

    leader.link().await;
    let snapshot = leader.target.latest_snapshot().await;
    newcomer.target.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(digest(&mut newcomer.target).await, digest(&mut leader.target).await);
    assert_eq!(rows(&newcomer.target, &moving()).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_files_are_removed_only_once_no_replay_needs_them() {
    for ending in [MoveStep::Retire, first_chunk()] {
        let mut node = Node::new().await;
        node.mark().await;
        node.stage().await.unwrap();
        node.target.handle.remove_unused_links().await.unwrap();
        assert_eq!(node.leftovers(), 1);

        node.target.command(of_job(ending)).await;
        node.target.handle.remove_unused_links().await.unwrap();
        assert_eq!(node.leftovers(), 0);
        assert!(!node.crash().target.handle.lacks_link(ID), "the replica can still append a late link");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unused_import_of_an_empty_group_is_linked() {
    let mut owner = Node::with_target(Command::GrantRange(vec![grant("x", "", 7)])).await;
    let mut copying = Node::new().await;
    for node in [&mut owner, &mut copying] {
        node.mark().await;
        node.stage().await.unwrap();
    }
    copying.target.command(of_job(first_chunk())).await;
    for node in [&mut owner, &mut copying] {
        node.link().await;
        assert_eq!(node.import().shard, COPY);
        assert_eq!(node.store_name(), "store-1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_linked_import_takes_no_backfill_and_a_restart_drops_its_rows() {
    let mut node = Node::new().await;
    node.mark().await;
    node.stage().await.unwrap();
    node.link().await;
    let linked = node.import();
    node.target.command(of_job(first_chunk())).await;
    assert_eq!(node.import(), linked);

    let step = MoveStep::PrepareImport { interval: moving(), shard: ShardId(91), source: GROUP };
    node.target.command(Command::Move(Box::new(MoveCommand { job: JOB, epoch: JobEpoch(2), step }))).await;
    assert_eq!(node.import().linked_safe_point, None);
    assert_eq!(rows(&node.target, &Interval::all()), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_staged_without_the_view_of_the_mark() {
    let mut restarted = Node::new().await;
    restarted.mark().await;
    restarted.source.handle.flush().await.unwrap();
    let mut ended = Node::new().await;
    ended.mark().await;
    ended.source.command(of_job(MoveStep::Retire)).await;
    for node in [restarted.crash(), ended] {
        assert!(node.stage().await.is_err());
        assert_eq!(node.leftovers(), 0);
        assert!(node.target.handle.lacks_link(ID));
    }
}
