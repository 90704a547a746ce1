//! Periodic work reads only the records that are due, and no locks of running transactions.

use bytes::Bytes;
use drover_fsm::moving::MoveStep;
use drover_fsm::{Command, DueRecords, MoveCommand, RecordClass};
use drover_types::{GroupId, JobEpoch, JobId, LogicalKey, ShardId, TxnWrite};

use crate::support::*;

const SECOND: u64 = 1_000 << 16;

async fn run(machine: &mut Machine, now: u64, this: TxnWrite) {
    machine.command(Command::Write(vec![step(now, this)])).await;
}

/// The route keys of the records that are due at `second`.
fn take(due: &mut DueRecords, machine: &Machine, second: u64) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let horizon = ts(second * SECOND);
    while due.has_page(&machine.handle, horizon) {
        match due.next_removal(&machine.handle, horizon).unwrap() {
            Some(drover_fsm::Command::RemoveRecords(names)) => {
                keys.extend(names.into_iter().map(|name| name.route_key))
            }
            Some(drover_fsm::Command::RemoveTxnRecords(names)) => {
                keys.extend(names.into_iter().map(|name| name.route_key))
            }
            other => assert!(other.is_none()),
        }
    }
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn under_steady_writes_each_record_is_named_when_it_is_due_and_none_is_read() {
    let mut machine = Machine::new().await;
    let [mut outcomes, mut txns] = [RecordClass::Idempotency, RecordClass::Finished].map(DueRecords::new);
    for second in 1..60_u64 {
        let expected: Vec<_> = (second > 10).then(|| key(&format!("k{}", second - 10))).into_iter().collect();
        assert_eq!(take(&mut outcomes, &machine, second), expected);
        assert_eq!(take(&mut txns, &machine, second.saturating_sub(9)), expected);
        let now = second * SECOND;
        let name = format!("k{second}");
        machine.command(Command::Write(vec![once(now + 1, put(&name, "v"), "id", now + 9 * SECOND + 1)])).await;
        run(&mut machine, now + 3, commit(txn(second as u8, 1), now + 2, puts(&[(&name, "v")]), reads(&[], &[]))).await;
    }
    assert_eq!((outcomes.reads(), txns.reads()), (0, 0));

    // The next leader reads each record once.
    let mut next = DueRecords::new(RecordClass::Idempotency);
    assert_eq!([59, 60, 100].map(|second| take(&mut next, &machine, second).len()), [49, 1, 9]);
    assert_eq!(next.reads(), 2 * 59);
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_records_are_divided_into_small_pages() {
    let mut machine = Machine::new().await;
    let mut due = DueRecords::new(RecordClass::Idempotency);
    let horizon = ts(5 * SECOND);
    assert!(take(&mut due, &machine, 0).is_empty());
    let write = |n: u64| once(10 + n, put("k", ""), &format!("id{n}"), if n < 450 { SECOND } else { 9 * SECOND });
    machine.command(Command::Write((0..500).map(write).collect())).await;
    assert_eq!(due.divide(horizon), Some(3));
    let sizes = [(); 3].map(|()| match due.next_removal(&machine.handle, horizon).unwrap() {
        Some(Command::RemoveRecords(names)) => names.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!((sizes, due.has_page(&machine.handle, horizon)), ([200, 200, 50], false));
}

/// One log entry removes all records of a page, and that entry must fit in one message.
#[tokio::test(flavor = "multi_thread")]
async fn records_under_one_long_key_are_removed_in_small_pages() {
    let mut machine = Machine::new().await;
    let long = "k".repeat(60_000);
    let writes = (0..40).map(|n| once(10 + n, put(&long, ""), &format!("id{n}"), 50));
    machine.command(Command::Write(writes.collect())).await;
    let mut due = DueRecords::new(RecordClass::Idempotency);
    let mut listed = 0;
    while due.has_page(&machine.handle, ts(100)) {
        let Some(Command::RemoveRecords(names)) = due.next_removal(&machine.handle, ts(100)).unwrap() else { continue };
        assert!(names.len() * long.len() < 2 << 20, "{} names in one page", names.len());
        listed += names.len();
    }
    assert_eq!(listed, 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_falls_due_during_a_move_is_named_when_the_move_is_abandoned() {
    let mut machine = Machine::new().await;
    let mut due = DueRecords::new(RecordClass::Idempotency);
    machine.command(Command::Write(vec![once(5, put("k", "v"), "id", SECOND)])).await;
    let arm = MoveStep::ArmMigration { interval: interval("j", "l"), target: GroupId(9) };
    for (step, expected) in [(arm, 0), (MoveStep::Retire, 1)] {
        machine.command(Command::Move(Box::new(MoveCommand { job: JobId(1), epoch: JobEpoch(1), step }))).await;
        assert_eq!(take(&mut due, &machine, 5).len(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_transaction_stays_due_until_it_is_finished_and_only_then_is_removed() {
    let mut machine = Machine::new().await;
    let [mut unfinished, mut finished] = [RecordClass::Unfinished, RecordClass::Finished].map(DueRecords::new);
    let mut count = |machine: &Machine, second: u64| {
        assert!(unfinished.has_page(&machine.handle, ts(second * SECOND)));
        let page = unfinished.next_unfinished(&machine.handle, ts(second * SECOND)).unwrap();
        (page.len(), take(&mut finished, machine, second).len())
    };
    assert_eq!(count(&machine, 0), (0, 0));
    run(&mut machine, 20, prepare(txn(1, 1), 15, "k", puts(&[("k", "1")]))).await;
    run(&mut machine, 22, decide(txn(1, 1), 15, 22, &["k"], &["A"])).await;
    assert_eq!([1, 2].map(|second| count(&machine, second)), [(1, 0); 2]);
    run(&mut machine, 23, finish(txn(1, 1), "k")).await;
    assert_eq!(count(&machine, 3), (0, 1));
    assert!(!unfinished.has_page(&machine.handle, ts(100 * SECOND)));
}

async fn advance(machine: &mut Machine, to: u64) -> u64 {
    machine.command(Command::AdvanceSafePoint(ts(to))).await;
    machine.handle.state().owned[0].safe_point.raw()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_safe_point_advances_without_reading_every_lock() {
    let mut machine = Machine::new().await;
    run(&mut machine, 20, prepare(txn(1, 1), 15, "j", puts(&[("j", "1"), ("k", "1")]))).await;
    // Apply would fail if it read the second lock.
    let store = machine.handle.store();
    let mut batch = store.batch();
    batch.put_lock(ShardId(1), &LogicalKey::plain("k"), Bytes::from_static(b"\xff"));
    batch.commit().unwrap();
    assert_eq!((advance(&mut machine, 10).await, advance(&mut machine, 18).await), (10, 15));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_from_before_a_restart_still_stops_the_safe_point() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let mut machine = Machine::bootstrapped(&env, dir.path()).await;
    run(&mut machine, 20, prepare(txn(1, 1), 12, "k", puts(&[("k", "1")]))).await;
    machine.handle.flush().await.unwrap();
    drop(machine);
    assert!(env.wait_closed(dir.path(), std::time::Duration::from_secs(30)));
    let mut machine = Machine::open(&env, dir.path());
    run(&mut machine, 21, prepare(txn(2, 1), 15, "j", puts(&[("j", "1")]))).await;
    assert_eq!((advance(&mut machine, 14).await, machine.handle.lock_holders()), (12, None));
    run(&mut machine, 22, resolve(txn(1, 1), 12, None, &["k"])).await;
    assert_eq!((advance(&mut machine, 18).await, machine.handle.lock_holders().unwrap().len()), (15, 1));
}
