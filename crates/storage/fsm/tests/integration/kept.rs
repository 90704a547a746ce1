//! History that is kept below the safe point.

use drover_fsm::moving::{Activation, ExportRequest, ExportRows, LinkId, MoveStep};
use drover_fsm::{At, Command, MoveCommand, ReadError, ReadOutcome};
use drover_mvcc::{CopyMarks, Digest, ExportBudget, KeptHistory, RowKind};
use drover_rafttypes::{Entry, Payload};
use drover_types::{
    CatalogVersion, ChangesQuery, GroupId, JobEpoch, JobId, LogicalKey, Reason, ReplicaId, RouteId, ShardId,
};
use openraft::storage::RaftStateMachine;
use tempfile::{TempDir, tempdir};

use crate::support::*;

const JOB: JobId = JobId(5);
const KEYS: [&str; 3] = ["c", "d", "f"];
const TIMES: [u64; 4] = [10, 20, 30, 40];

impl Machine {
    /// Each key has a version at each time. The safe point is 40, and the keys from "d" are kept from 20.
    async fn with_history(dir: &TempDir) -> Self {
        let mut machine = Self::bootstrapped(&env(), dir.path()).await;
        for time in TIMES {
            machine.command(Command::Write(KEYS.map(|name| at(time, put(name, "v"))).into())).await;
        }
        machine.keeping(Command::AdvanceSafePoint(ts(40)), Some(("d", 20))).await;
        machine
    }

    /// Applies a command that keeps the keys from one on.
    async fn keeping(&mut self, command: Command, kept: Option<(&str, u64)>) {
        let kept = KeptHistory::from_iter(kept.map(|(start, from)| (interval(start, ""), ts(from))));
        let payload = Payload::Normal(command.encode_keeping(1, Some(&kept)).unwrap());
        self.apply(vec![Entry { log_id: log_id(1, self.next_index()), payload }]).await.unwrap();
    }

    async fn move_step(&mut self, step: MoveStep) {
        self.command(Command::Move(Box::new(MoveCommand { job: JOB, epoch: JobEpoch(1), step }))).await;
    }

    async fn digest_now(&mut self) -> Digest {
        self.command(Command::TakeDigest { request_id: 1 }).await;
        self.handle.digest(self.next_index() - 1).await.unwrap()
    }

    /// Collects garbage, checks that exactly the readable versions remain, and returns each key's oldest one.
    fn oldest<const N: usize>(&self, names: [&str; N]) -> [u64; N] {
        self.handle.store().compact().unwrap();
        let is_readable = |name, time| {
            let stored = self.handle.store().snapshot().visible(ShardId(1), &LogicalKey::plain(key(name)), ts(time));
            match self.handle.get(&key(name), At::Ts(ts(time)), V1) {
                Ok(ReadOutcome::Version(Some(version))) if version.commit_ts == ts(time) => true,
                Err(ReadError::Failed(error))
                    if error.reason == Reason::SnapshotTooOld && stored.unwrap().is_none() =>
                {
                    false
                }
                other => panic!("{name} at {time}: {other:?}"),
            }
        };
        names.map(|name| TIMES.into_iter().filter(|time| is_readable(name, *time)).min().unwrap())
    }
}

fn arm() -> MoveStep {
    MoveStep::ArmMigration { interval: interval("c", "e"), target: GroupId(4) }
}

/// Hazard H57.
#[tokio::test]
async fn released_history_never_returns() {
    let dir = tempdir().unwrap();
    let mut machine = Machine::with_history(&dir).await;
    let changes = |start| machine.handle.changes(&ChangesQuery::new(interval(start, ""), ts(20), ts(40)), V1);
    assert_eq!((changes("d").unwrap().changes.len(), changes("c").is_err()), (4, true));
    for (kept, oldest) in [
        (Some(("d", 20)), [40, 20, 20]),
        (Some(("a", 10)), [40, 20, 20]),
        (Some(("e", 30)), [40, 40, 30]),
        (Some(("a", 99)), [40; 3]),
        (None, [40; 3]),
        (Some(("a", 10)), [40; 3]),
    ] {
        machine.keeping(Command::AdvanceSafePoint(ts(40)), kept).await;
        assert_eq!(machine.oldest(KEYS), oldest, "{kept:?}");
    }
}

#[tokio::test]
async fn history_and_its_digest_survive_a_snapshot_a_restart_and_an_abandoned_move() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let mut leader = Machine::with_history(&dirs[0]).await;
    // Seven versions, the group's state and the list.
    assert_eq!(leader.digest_now().await.rows, 9);
    leader.move_step(arm()).await;
    let snapshot = leader.latest_snapshot().await;
    let mut follower = Machine::open(&env(), dirs[1].path());
    follower.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    drop(follower);
    let mut follower = Machine::open(&env(), dirs[1].path());
    for machine in [&mut leader, &mut follower] {
        let snapshot = machine.handle.store().snapshot();
        snapshot.scan_records(ShardId(1), &interval("a", ""), None, &mut |row| panic!("{row:?}")).unwrap();
        machine.move_step(MoveStep::Retire).await;
    }
    assert_eq!(follower.oldest(KEYS), [40, 20, 20]);
    let digest = leader.digest_now().await;
    assert_eq!((follower.digest_now().await, digest.rows), (digest, 9));
}

/// Hazard H57.
#[tokio::test]
async fn history_moves_with_its_range() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let mut source = Machine::with_history(&dirs[0]).await;
    let mut target = Machine::open(&env(), dirs[1].path());
    target.command(Command::GrantRange(vec![grant("a", "c", 1)])).await;
    target.move_step(MoveStep::PrepareMerge { interval: interval("c", "e"), shard: ShardId(1), source: GROUP }).await;
    let armed_at = source.next_index();
    source.move_step(arm()).await;
    source.keeping(Command::AdvanceSafePoint(ts(40)), Some(("d", 30))).await;
    let sum = source.handle.store().snapshot().checksum(ShardId(1), &interval("c", "e"), ts(40)).unwrap();
    for (rows, close) in [
        (ExportRows::Copied { kind: RowKind::Version, after: key("") }, None),
        (ExportRows::Copied { kind: RowKind::Record, after: key("") }, None),
        (ExportRows::Tracked { from: 0, sealed_at: None, marks: CopyMarks::default().into() }, Some(sum)),
    ] {
        let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
        let request = ExportRequest { group: GROUP, job: JOB, armed_at, rows, budget };
        let mut chunk = source.handle.move_view().unwrap().exported(&request).unwrap().chunk;
        chunk.close = close;
        target.move_step(MoveStep::ImportChunk(chunk)).await;
    }
    let route = RouteId(2);
    let version = CatalogVersion(1);
    for step in [MoveStep::ApplyWriteFence, MoveStep::Seal, MoveStep::ArmReadFence, MoveStep::Release { version }] {
        source.move_step(step).await;
    }
    assert_eq!(*source.handle.store().kept(), KeptHistory::from_iter([(interval("e", ""), ts(30))]));
    let terms = Activation {
        route,
        acquired_version: version,
        floor_ts: ts(40),
        history_start: ts(40),
        txn_horizon: ts(40),
        record_horizon: ts(40),
    };
    target.move_step(MoveStep::Activate(terms)).await;
    assert_eq!(target.oldest(["c", "d"]), [40, 20]);

    // The neighbour's history is new to the group, and the join raises its safe point.
    target.command(Command::Write(TIMES.map(|time| at(time, put("b", "v"))).into())).await;
    target.keeping(Command::JoinIntervals(interval("a", "e")), Some(("a", 10))).await;
    assert_eq!((target.handle.state().owned.len(), target.oldest(["b", "c", "d"])), (1, [10, 40, 20]));
}

#[tokio::test]
async fn history_is_linked_with_its_range() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let mut source = Machine::with_history(&dirs[0]).await;
    let mut target = Machine::open(&env(), dirs[1].path());
    let reserved = ShardId(9);
    target.command(Command::GrantRange(Vec::new())).await;
    target.move_step(MoveStep::PrepareImport { interval: interval("c", "e"), shard: reserved, source: GROUP }).await;
    source.move_step(arm()).await;
    source.move_step(MoveStep::MarkLink).await;
    target.handle.stage_link(&source.handle, LinkId { job: JOB, reserved }).await.unwrap();
    let link = source.handle.state().moves.source(JOB).unwrap().link(reserved, ReplicaId(4)).unwrap();
    target.move_step(MoveStep::ImportLink(link)).await;
    assert!(target.handle.store().kept().is_empty(), "the source's list stays behind");

    let rows = ExportRows::Tracked { from: 0, sealed_at: None, marks: CopyMarks::default().into() };
    let budget = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let request = ExportRequest { group: GROUP, job: JOB, armed_at: link.armed_at, rows, budget };
    let mut exported = source.handle.move_view().unwrap().exported(&request).unwrap();
    exported.chunk.close = Some(exported.change);
    target.move_step(MoveStep::ImportChunk(exported.chunk)).await;
    let terms = Activation {
        route: RouteId(2),
        acquired_version: CatalogVersion(1),
        floor_ts: ts(40),
        history_start: ts(40),
        txn_horizon: ts(40),
        record_horizon: ts(40),
    };
    target.move_step(MoveStep::Activate(terms)).await;
    assert_eq!(target.oldest(["c", "d"]), [40, 20]);
}
