//! Entries that add a table file of a client's rows.

use std::time::Duration;

use drover_fsm::moving::MoveStep;
use drover_fsm::{Command, FsmHandle, Ingestion, MoveCommand, ReadError};
use drover_mvcc::{Digest, DigestScope, MetaKey, NewRowsBuilder};
use drover_types::ingestion::ClaimRequest;
use drover_types::watch::Topic;
use drover_types::{Expectation, GroupId, Interval, JobEpoch, JobId, Reason, Refusal, ShardId};
use futures::FutureExt;
use tempfile::TempDir;

use crate::support::*;
use crate::watch::{NODE, check, span};

const SHARD: ShardId = ShardId(1);
const SNAPSHOT: u64 = 10;

/// Gives `machine` a file with the key "c" at timestamp 20 and "e" at 21, and returns its entry's command.
fn staged(machine: &Machine, shard: ShardId) -> Command {
    let mut builder = NewRowsBuilder::new(shard).unwrap();
    builder.put(b"c", ts(20), b"file", None).unwrap();
    builder.put(b"e", ts(21), b"file", None).unwrap();
    let (rows, content) = builder.finish().unwrap().unwrap();
    machine.handle.tables().append(rows.file, 0, &content).unwrap();
    let ClaimRequest { interval, snapshot, observed_version, .. } = request();
    Command::Ingest(Box::new(Ingestion {
        rows,
        interval,
        observed_version,
        snapshot,
        first_ts: ts(20),
        last_ts: ts(21),
    }))
}

fn request() -> ClaimRequest {
    ClaimRequest {
        interval: interval("c", "e\0"),
        snapshot: ts(SNAPSHOT),
        observed_version: V1.unwrap(),
        timestamps: 2,
    }
}

fn newest_ts(fsm: &FsmHandle, name: &str) -> Option<u64> {
    fsm.newest(&key(name), V1).unwrap().map(|version| version.commit_ts.raw())
}

fn digest(machine: &Machine) -> Digest {
    let scope = DigestScope { shard: SHARD, interval: Interval::all(), safe_point: ts(0) };
    machine.handle.store().snapshot().digest(&[scope], &[MetaKey::GroupState]).unwrap()
}

/// Applies `before` and then the file. Returns the leader's refusal, after checking that apply agrees with it.
async fn refusal_after(before: Vec<Command>) -> Option<Refusal> {
    let mut machine = Machine::new().await;
    for command in before {
        machine.command(command).await;
    }
    let refusal = match machine.handle.check_ingestion(&request(), u64::MAX) {
        Ok(shard) => {
            assert_eq!(shard, SHARD);
            None
        }
        Err(ReadError::Refused(refusal)) => Some(refusal),
        Err(other) => panic!("not a refusal: {other:?}"),
    };
    let unchanged = digest(&machine);
    let command = staged(&machine, SHARD);
    machine.command(command).await;
    match refusal {
        Some(_) => assert_eq!(digest(&machine), unchanged),
        None => assert_eq!(["c", "e"].map(|name| newest_ts(&machine.handle, name)), [Some(20), Some(21)]),
    }
    refusal
}

/// Hazard H118.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_enters_only_an_interval_that_is_empty_since_its_snapshot() {
    let write = |commit_ts, kind| Command::Write(vec![at(commit_ts, kind)]);
    let conflict = |changed_at| Some(Refusal::Conflict { key: key("d"), changed_at: ts(changed_at) });
    let around = vec![write(11, put("b", "v")), write(30, put("e\0", "v"))];
    assert_eq!(refusal_after(around).await, None);
    assert_eq!(refusal_after(vec![write(1, put("c", "v")), write(SNAPSHOT, delete("c"))]).await, None);
    assert_eq!(refusal_after(vec![write(1, put("d", "v"))]).await, conflict(1));
    assert_eq!(refusal_after(vec![write(1, put("d", "v")), write(11, delete("d"))]).await, conflict(11));

    let lock = Command::Write(vec![step(5, prepare(txn(1, 1), 4, "d", puts(&[("d", "v")])))]);
    std::assert_matches!(refusal_after(vec![lock]).await, Some(Refusal::Locked { .. }));
    let collected = Command::AdvanceSafePoint(ts(SNAPSHOT + 1));
    std::assert_matches!(refusal_after(vec![collected]).await, Some(Refusal::TxnTooOld { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_is_moving_takes_no_file() {
    let arm = |start, end| {
        let step = MoveStep::ArmMigration { interval: interval(start, end), target: GroupId(9) };
        vec![Command::Move(Box::new(MoveCommand { job: JobId(1), epoch: JobEpoch(1), step }))]
    };
    std::assert_matches!(refusal_after(arm("e", "g")).await, Some(Refusal::RouteFenced { .. }));
    assert_eq!(refusal_after(arm("f", "g")).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_another_shard_or_term_adds_no_rows() {
    let mut machine = Machine::new().await;
    let unchanged = digest(&machine);
    let other_shard = staged(&machine, ShardId(2));
    machine.command(other_shard).await;
    let mut late = entry(1, machine.next_index(), &staged(&machine, SHARD));
    late.log_id = log_id(2, late.log_id.index);
    machine.apply(vec![late]).await.unwrap();
    assert_eq!(digest(&machine), unchanged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_does_not_make_apply_pass_many_dead_keys() {
    let mut machine = Machine::new().await;
    for (commit_ts, kind) in (1..).zip([put("c", "v"), put("d", "v"), delete("c"), delete("d")]) {
        machine.write(commit_ts, kind).await;
    }
    let refused = machine.handle.check_ingestion(&request(), 1);
    std::assert_matches!(refused, Err(ReadError::Failed(error)) if error.reason == Reason::BatchTooLarge);
    assert_eq!(machine.handle.check_ingestion(&request(), 2), Ok(SHARD));
}

#[tokio::test(flavor = "multi_thread")]
async fn later_entries_see_the_rows_and_write_nothing_below_them() {
    let mut machine = Machine::new().await;
    let command = staged(&machine, SHARD);
    let later = [at(15, put("d", "v")), at(22, cas("c", Expectation::Absent, "v")), at(23, put("e", "v"))];
    let commands = [command, Command::Write(later.to_vec())];
    let entries = (machine.next_index()..).zip(commands).map(|(index, command)| entry(1, index, &command));
    machine.apply(entries.collect()).await.unwrap();
    assert_eq!(["c", "d", "e"].map(|name| newest_ts(&machine.handle, name)), [Some(20), None, Some(23)]);
}

/// The file outlasts the crash, and its entry does not. The first write would succeed if it were replayed after the
/// file.
///
/// Hazard H75.
#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_meets_the_rows_of_its_file_decides_as_the_first_apply() {
    let dir = TempDir::new().unwrap();
    let env = env();
    let mut machine = Machine::bootstrapped(&env, dir.path()).await;
    machine.handle.flush().await.unwrap();
    let commands = [Command::Write(vec![at(30, cas("c", Expectation::Present, "v"))]), staged(&machine, SHARD)];
    let entries: Vec<_> = (1..).zip(commands).map(|(index, command)| entry(1, index, &command)).collect();
    machine.apply(entries.clone()).await.unwrap();
    let first = digest(&machine);

    drop(machine);
    assert!(env.wait_closed(dir.path(), Duration::from_secs(60)));
    let mut machine = Machine::open(&env, dir.path());
    assert_eq!(machine.next_index(), 2);
    assert_eq!(newest_ts(&machine.handle, "c"), Some(20));
    machine.apply(entries[1..].to_vec()).await.unwrap();
    assert_eq!(machine.handle.state().max_commit_ts, ts(21));
    assert_eq!(digest(&machine), first);
}

/// Hazard H68.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_the_interval_is_woken_and_gets_each_row_once() {
    let mut machine = Machine::new().await;
    let fsm = machine.handle.clone();
    fsm.watch_index().set_limit(1 << 20);
    machine.write(1, put("b", "v")).await;
    check(&fsm, span("a", "f", 0, 1));
    let command = staged(&machine, SHARD);
    machine.command(command).await;
    assert_eq!(fsm.watch_index().hints(NODE).now_or_never(), Some(vec![(Topic(7), ts(21))]));
    machine.write(22, put("d", "v")).await;
    for after in [0, 1, 20, 21] {
        check(&fsm, span("a", "f", after, 22));
    }
}
