//! Tests each step of a range move, in and out of order, with concurrent writes.

mod keyspace;
mod links;
mod merge;
mod random;
mod range;
mod tables;

use bytes::Bytes;
use drover_fsm::moving::{Activation, Chunk, ChunkRows, Fence, ImportPhase, MoveStep, MovedRows, apply_step};
use drover_fsm::{Command, GroupState, MoveCommand, RecordName, TxnRecordName};
use drover_mvcc::{CopyMarks, ExportBudget, RawRow, RowChecksum, RowKind, Stored, Tracking};
use drover_rafttypes::{ApplyReply, ControlReply};
use drover_types::{CatalogVersion, GroupId, Interval, JobEpoch, JobId, Outcome, Refusal, RouteId, ShardId};
use range::*;

use crate::support::*;

#[test]
fn a_range_moves_with_all_its_rows_and_nothing_is_left_behind() {
    let mut this = Move::new();
    for (n, name) in ["b", "c", "d", "e", "f"].iter().enumerate() {
        this.source.write(once(10 + n as u64, put(name, "old"), name, 900)).unwrap();
    }
    this.source.write(at(20, delete("d"))).unwrap();
    this.begin();
    assert_eq!(this.source.state.owned.len(), 4, "the moving range has its own interval");
    this.source.write(at(30, put("c", "new"))).unwrap();
    this.source.write(at(31, put("b", "beside it"))).unwrap();
    this.finish_copy();
    assert_eq!(this.phase(), ImportPhase::Closed);
    let before = rows(&this.source, ShardId(1), &moving());
    assert_eq!(rows(&this.target, COPY, &Interval::all()), before);
    this.cut_over(40);

    assert_eq!(newest(&this.target, COPY, "c").unwrap().0, ts(30));
    assert_eq!(newest(&this.target, COPY, "d").unwrap().1, Stored::Tombstone);
    assert!(rows(&this.source, ShardId(1), &moving()).is_empty());
    assert_eq!(rows(&this.source, ShardId(1), &interval("a", "m")).len(), 5, "b twice, f, and their records");
    let tracked =
        this.source.store.snapshot().export_tracked(ShardId(1), JOB, 0, &CopyMarks::default(), BUDGET).unwrap();
    assert!(tracked.rows.is_empty() && this.source.state.moves.sources.is_empty());
    assert!(this.target.state.moves.imports.is_empty());

    // The previous owner redirects late writes. The new owner accepts writes above the floor.
    let gone = this.source.write(at(50, put("c", "x"))).unwrap_err();
    std::assert_matches!(gone, Refusal::RouteMoved { hint: Some(hint) } if hint.group == GroupId(4));
    assert_eq!(this.target.write(at_v8(40, "c", "x")), Err(Refusal::TimestampTooLow { floor: ts(40) }));
    this.target.write(at_v8(41, "c", "x")).unwrap();
    let stale = this.target.write(at(42, put("c", "x")));
    assert_eq!(stale, Err(Refusal::StaleRoute { acquired_version: CatalogVersion(8) }));
    // A retry of a write from before the move returns its original outcome.
    let mut again = once(60, put("e", "old"), "e", 900);
    again.op.observed_version = Some(CatalogVersion(8));
    assert_eq!(this.target.write(again), Ok(Outcome::Written { commit_ts: ts(13) }));
    this.source.write(at(61, put("b", "as ever"))).unwrap();
}

#[test]
fn each_ownership_change_is_reported_once_and_checksums_agree() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    this.finish_copy();
    this.source.control(this.command(MoveStep::Seal));
    this.cut_over(40);
    let steps =
        |replica: &Replica| replica.changes.iter().map(|change| (change.step, change.fence)).collect::<Vec<_>>();
    let expect = [
        ("grant-range", ""),
        ("grant-range", ""),
        ("arm-migration", "open"),
        ("apply-write-fence", "sealed"),
        ("arm-read-fence", "read-fenced"),
        ("release-range", ""),
    ];
    assert_eq!(steps(&this.source), expect);
    assert_eq!(steps(&this.target), [("activate-range", "")]);
    let closed = &this.source.changes[4];
    let active = &this.target.changes[0];
    assert_eq!((&closed.interval, &active.interval), (&moving(), &moving()));
    assert_eq!(
        (closed.version, active.version, closed.armed_at),
        (CatalogVersion(1), CatalogVersion(8), active.armed_at)
    );
    assert_eq!(this.base.unwrap().plus(closed.sum), active.sum);
}

#[test]
fn move_steps_are_idempotent_and_refused_out_of_order() {
    let mut this = Move::new();
    for step in [MoveStep::ApplyWriteFence, MoveStep::Seal, MoveStep::ArmReadFence, MoveStep::Clear] {
        std::assert_matches!(this.at_source(step), ControlReply::Refused(why) if why.contains("not started"));
    }
    this.begin();
    assert_eq!(this.at_target(this.prepare()), ControlReply::AlreadyDone);
    assert_eq!(this.at_source(this.arm()), ControlReply::AlreadyDone);
    let other = MoveStep::ArmMigration { interval: interval("c", "e"), target: GroupId(4) };
    std::assert_matches!(this.at_source(other), ControlReply::Refused(why) if why.contains("different interval"));
    for step in [MoveStep::Seal, MoveStep::ArmReadFence, MoveStep::Release { version: CatalogVersion(2) }] {
        std::assert_matches!(this.at_source(step), ControlReply::Refused(_));
    }
    std::assert_matches!(this.at_target(this.activation(9)), ControlReply::Refused(_));
    this.finish_copy();
    assert_eq!(this.at_source(MoveStep::ApplyWriteFence), ControlReply::AlreadyDone);
    assert_eq!(this.at_source(MoveStep::ArmReadFence), ControlReply::Done);
    assert_eq!(this.at_source(MoveStep::ArmReadFence), ControlReply::AlreadyDone);
}

#[test]
fn invalid_move_intervals_and_shards_are_refused() {
    let mut this = Move::begun();
    let arm = |job, start: &str, end: &str| {
        let step = MoveStep::ArmMigration { interval: interval(start, end), target: GroupId(4) };
        Command::Move(Box::new(MoveCommand { job: JobId(job), epoch: JobEpoch(1), step }))
    };
    let prepare = |job, start: &str, end: &str, shard| {
        let step = MoveStep::PrepareImport { interval: interval(start, end), shard: ShardId(shard), source: GROUP };
        Command::Move(Box::new(MoveCommand { job: JobId(job), epoch: JobEpoch(1), step }))
    };
    let refused = |reply, text: &str| std::assert_matches!(&reply, ControlReply::Refused(why) if why.contains(text));
    refused(this.source.control(arm(6, "e", "g")), "overlaps the interval of job 5");
    refused(this.source.control(arm(6, "k", "n")), "is not contained in a single interval");
    refused(this.source.control(arm(6, "", "b")), "is not contained in a single interval");
    refused(this.target.control(prepare(6, "e", "g", 91)), "overlaps the interval of job 5");
    refused(this.target.control(prepare(6, "x", "y", 90)), "shard 90 is in use");
    refused(this.source.control(prepare(6, "a", "b", 91)), "is already owned by this group");
    assert_eq!(this.source.control(arm(6, "m", "")), ControlReply::Done, "the whole of an owned interval");
}

/// Hazard H11.
#[test]
fn a_write_fence_refuses_new_writes() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    assert_eq!(this.at_source(MoveStep::ApplyWriteFence), ControlReply::Done);
    let source = this.source.state.moves.source(JOB).unwrap();
    assert_eq!((source.fence, source.sealed_at), (Fence::Sealed, source.fenced_at), "there were no locks to drain");
    let kinds = [put("d", "y"), delete("d"), delete_range("a", "d"), settle("d")];
    for (n, kind) in kinds.into_iter().enumerate() {
        assert!(fenced(&this.source.write(once(20 + n as u64, kind, "n", 900))));
    }
    assert!(fenced(&this.source.write(step(30, prepare(txn(1, 1), 9, "d", puts(&[("d", "y")]))))));
    assert!(fenced(&this.source.write(step(31, commit(txn(1, 1), 9, puts(&[("d", "y")]), reads(&[], &[]))))));
    this.source.write(step(32, commit(txn(2, 1), 30, puts(&[("k", "y")]), reads(&["d"], &[])))).unwrap();
    this.source.write(at(33, put("f", "beside it"))).unwrap();
    assert_eq!(this.source.state.moves.source(JOB).unwrap().tracked_rows, 1);
}

/// Counts operations on single rows and on whole intervals.
#[derive(Debug, Default, PartialEq, Eq)]
struct Touched {
    rows: usize,
    intervals: usize,
}

impl MovedRows for Touched {
    type Error = !;

    fn empty(&mut self, _: ShardId, _: &Interval) {
        self.intervals += 1;
    }

    fn empty_tracker(&mut self, _: ShardId, _: JobId) {
        self.intervals += 1;
    }

    fn import(&mut self, _: ShardId, _: &RawRow, _: bool) -> Result<RowChecksum, Self::Error> {
        self.rows += 1;
        Ok(RowChecksum::default())
    }

    fn is_locked(&self, _: ShardId, _: &Interval) -> Result<bool, Self::Error> {
        Ok(false)
    }

    fn set_tracking(&mut self, _: Vec<Tracking>) {}
}

/// Hazard H7.
#[test]
fn cutover_work_is_independent_of_the_row_count() {
    let cut_over = |rows: u64| {
        let mut this = Move::new();
        for n in 0..rows {
            this.source.write(once(10 + n, put(&format!("d{n}"), "value"), "op", 1 << 40)).unwrap();
        }
        this.begin();
        while this.copy_chunk() {}
        this.scan();
        let mut source = this.source.state.as_ref().clone();
        let mut target = this.target.state.as_ref().clone();
        let mut log = Vec::new();
        let mut touched = Touched::default();
        let mut take = |state: &mut GroupState, step: MoveStep| {
            let index = 10_000 + log.len() as u64;
            log.push(format!("{step:?}").split([' ', '(']).next().unwrap().to_owned());
            assert!(apply_step(state, &mut touched, index, &this.move_command(step)).unwrap());
        };
        take(&mut source, MoveStep::ApplyWriteFence);
        let job = source.moves.source(JOB).unwrap().clone();
        assert_eq!(job.fence, Fence::Sealed);
        let from = target.moves.import(JOB).unwrap().tracked;
        let rest =
            this.source.store.snapshot().export_tracked(job.shard, JOB, from, &CopyMarks::default(), BUDGET).unwrap();
        assert!(rest.done);
        let rows = ChunkRows::Tracked { from, to: rest.next, rows: rest.rows };
        let close = Some(this.base.unwrap().plus(job.change));
        take(&mut target, MoveStep::ImportChunk(Chunk { armed_at: job.armed_at, rows, close }));
        assert_eq!(target.moves.import(JOB).unwrap().phase, ImportPhase::Closed);
        take(&mut source, MoveStep::ArmReadFence);
        take(&mut target, this.activation(1 << 41));
        take(&mut source, MoveStep::Release { version: CatalogVersion(8) });
        assert!(target.owner_of(&moving()).is_some() && source.owner_of(&moving()).is_none());
        (log, touched)
    };
    let one = cut_over(1);
    assert_eq!(one.1, Touched { rows: 0, intervals: 2 }, "one range deletion each for the rows and the tracker");
    assert_eq!(one, cut_over(1_000));
}

/// Hazard H21.
#[test]
fn a_range_delete_is_checked_against_every_range_it_overlaps() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    let mut now = 20;
    let mut delete_from_the_left = |this: &mut Move| {
        now += 1;
        this.source.write(at(now, delete_range("a", "e")))
    };
    delete_from_the_left(&mut this).unwrap();
    assert_eq!(this.source.state.moves.source(JOB).unwrap().tracked_rows, 2, "the put and tombstone are tracked");
    this.finish_copy();
    assert!(fenced(&delete_from_the_left(&mut this)));
    assert_eq!(this.at_source(MoveStep::ArmReadFence), ControlReply::Done);
    assert_eq!(delete_from_the_left(&mut this), Err(Refusal::CutoverPending));
    assert_eq!(this.at_target(this.activation(40)), ControlReply::Done);
    assert_eq!(this.at_source(MoveStep::Release { version: CatalogVersion(8) }), ControlReply::Done);
    std::assert_matches!(delete_from_the_left(&mut this), Err(Refusal::RouteMoved { .. }));
}

/// Hazard H49.
#[test]
fn a_read_fenced_range_cannot_validate_reads() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    this.finish_copy();
    let mut id = 0;
    // Commits transactions that write outside the range after reading a key or an interval inside it.
    let mut read_and_write_beside = |this: &mut Move| {
        [reads(&["d"], &[]), reads(&[], &[("d", "e")])].map(|read| {
            id += 1;
            this.source.write(step(20 + u64::from(id), commit(txn(id, 1), 15, puts(&[("k", "y")]), read)))
        })
    };
    assert!(read_and_write_beside(&mut this).iter().all(|result| result.is_ok()), "a sealed range can be validated");
    assert_eq!(this.at_source(MoveStep::ArmReadFence), ControlReply::Done);
    assert_eq!(this.at_target(this.activation(40)), ControlReply::Done);
    this.target.write(at_v8(41, "d", "changed elsewhere")).unwrap();
    for refused in read_and_write_beside(&mut this) {
        assert_eq!(refused, Err(Refusal::CutoverPending));
    }
    assert_eq!(this.at_source(MoveStep::Release { version: CatalogVersion(8) }), ControlReply::Done);
    for refused in read_and_write_beside(&mut this) {
        std::assert_matches!(refused, Err(Refusal::RouteMoved { .. }));
    }
}

/// Hazard H12.
#[test]
fn a_range_is_sealed_when_the_last_prepared_transaction_is_resolved() {
    let mut this = Move::begun();
    this.source.write(step(10, prepare(txn(1, 1), 9, "d", puts(&[("d", "1")])))).unwrap();
    this.source.write(step(11, prepare(txn(2, 1), 9, "a", puts(&[("e", "2")])))).unwrap();
    this.source.write(step(12, prepare(txn(3, 1), 9, "k", puts(&[("k", "3")])))).unwrap();
    assert_eq!(this.at_source(MoveStep::ApplyWriteFence), ControlReply::Done);
    let assert_locked = |reply| std::assert_matches!(&reply, ControlReply::Refused(why) if why.contains("hold locks"));
    assert_locked(this.at_source(MoveStep::Seal));
    assert!(fenced(&this.source.write(at(20, put("c", "x")))));
    // Prepared transactions can still finish: first a local primary, then a secondary whose primary is outside the
    // range. Both commit at timestamps from before the fence.
    this.source.write(step(21, decide(txn(1, 1), 9, 15, &["d"], &[]))).unwrap();
    assert_locked(this.at_source(MoveStep::Seal));
    this.source.write(step(22, resolve(txn(2, 1), 9, Some(16), &["e"]))).unwrap();
    assert_eq!(this.at_source(MoveStep::Seal), ControlReply::Done);
    assert_eq!(locks(&this.source, ShardId(1)), 1, "a lock outside the range does not block the seal");
    assert!(fenced(&this.source.write(step(23, rollback(txn(9, 1), 9, "d", None)))), "the seal blocks rollbacks too");
    this.scan();
    this.finish_copy();
    assert_eq!(this.phase(), ImportPhase::Closed);
    this.cut_over(30);
    assert_eq!(newest(&this.target, COPY, "d").unwrap().0, ts(15));
    assert_eq!(newest(&this.target, COPY, "e").unwrap().0, ts(16));
}

/// Hazard H16.
#[test]
fn nothing_is_collected_or_removed_while_a_range_is_copied() {
    let mut this = Move::new();
    for (name, ts) in [("b", 10), ("d", 11)] {
        this.source.write(once(ts, put(name, "1"), name, 20)).unwrap();
        this.source.write(step(ts + 2, commit(txn(ts as u8, 1), 9, puts(&[(name, "2")]), reads(&[], &[])))).unwrap();
    }
    this.begin();
    for horizon in
        [Command::AdvanceSafePoint(ts(50)), Command::AdvanceRecordHorizon(ts(50)), Command::AdvanceTxnHorizon(ts(50))]
    {
        assert_eq!(this.source.control(horizon), ControlReply::Done);
    }
    let names = ["b", "d"].map(|name| RecordName { route_key: key(name), idempotency_key: key(name) });
    this.source.control(Command::RemoveRecords(names.into()));
    let outcome = |name: &str, id| TxnRecordName { route_key: key(name), id: txn(id, 1).id, marker: false };
    this.source.control(Command::RemoveTxnRecords(vec![outcome("b", 10), outcome("d", 11)]));
    this.source.store.flush().unwrap();
    this.source.store.compact().unwrap();
    let left = |start, end| rows(&this.source, ShardId(1), &interval(start, end)).len();
    assert_eq!((left("b", "c"), left("c", "f")), (1, 4), "only rows outside the range are collected");
    this.finish_copy();
    this.cut_over(60);
    assert_eq!(rows(&this.target, COPY, &Interval::all()).len(), 4);
    let owned = &this.target.state.owned[0];
    assert_eq!((owned.history_start, owned.safe_point), (ts(0), ts(0)), "the history moved with the range");
}

/// Hazard H20.
#[test]
fn the_target_does_not_settle_records_the_source_may_have_removed() {
    let mut this = Move::new();
    this.source.write(once(10, put("d", "1"), "op", 20)).unwrap();
    assert_eq!(this.source.control(Command::AdvanceRecordHorizon(ts(50))), ControlReply::Done);
    let name = RecordName { route_key: key("d"), idempotency_key: key("op") };
    assert_eq!(this.source.control(Command::RemoveRecords(vec![name])), ControlReply::Done);
    this.begin();
    this.finish_copy();
    this.cut_over(60);
    let mut request = once(70, settle("d"), "op", 20);
    request.op.observed_version = Some(CatalogVersion(8));
    assert_eq!(this.target.write(request), Err(Refusal::IdempotencyExpired { not_after: ts(20) }));
}

#[test]
fn a_group_refuses_imports_before_its_initial_grant() {
    let mut this = Move::new();
    let dir = tempfile::tempdir().unwrap();
    this.target = Replica::open_group(&env(), &dir.path().join("store"), GroupId(4));
    std::assert_matches!(this.at_target(this.prepare()), ControlReply::Refused(why) if why.contains("initial grant"));
    assert_eq!(this.target.control(Command::GrantRange(vec![grant("x", "z", 7)])), ControlReply::Done);
    assert_eq!(this.at_target(this.prepare()), ControlReply::Done);
    drop(this);
}

/// Hazard H26.
#[tokio::test]
async fn a_replica_with_an_older_seal_refuses_the_final_export() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::bootstrapped(&env(), &dir.path().join("group")).await;
    let command = |epoch, step| Command::Move(Box::new(MoveCommand { job: JOB, epoch: JobEpoch(epoch), step }));
    machine.command(command(1, MoveStep::ArmMigration { interval: moving(), target: GroupId(4) })).await;
    machine.command(command(1, MoveStep::ApplyWriteFence)).await;
    let lagging = machine.handle.move_view().unwrap();
    machine.command(command(2, MoveStep::Clear)).await;
    machine.write(20, put("d", "acknowledged")).await;
    machine.command(command(2, MoveStep::ApplyWriteFence)).await;
    let current = machine.handle.move_view().unwrap();
    let source = current.state().moves.source(JOB).unwrap();
    let delta = |view: &drover_fsm::MoveView| {
        view.export_tracked(JOB, source.armed_at, 0, Some(source.sealed_at), &CopyMarks::default(), BUDGET)
    };
    assert_eq!(delta(&current).unwrap().rows.len(), 1);
    assert!(delta(&lagging).is_err(), "the lagging view would miss a write");
}

/// Hazard H33.
#[test]
fn a_copy_that_differs_is_never_activated() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    while this.copy_chunk() {}
    this.scan();
    this.base = this.base.map(|base| base.plus(RowChecksum { hash: 1, rows: 0 }));
    this.finish_copy();
    assert_eq!(this.phase(), ImportPhase::Differs);
    assert_eq!(this.at_source(MoveStep::ArmReadFence), ControlReply::Done);
    std::assert_matches!(this.at_target(this.activation(20)), ControlReply::Refused(_));
    this.epoch = 2;
    assert_eq!(this.at_target(MoveStep::Clear), ControlReply::AlreadyDone);
    std::assert_matches!(this.at_target(this.activation(20)), ControlReply::Refused(_));
}

#[test]
fn only_a_closed_import_is_activated() {
    let mut this = Move::begun();
    while this.copy_chunk() {}
    std::assert_matches!(this.at_target(this.activation(20)), ControlReply::Refused(why) if why.contains("is open"));
    this.finish_copy();
    this.epoch = 2;
    assert!(
        matches!(this.at_target(this.activation(20)), ControlReply::Refused(_)),
        "an import closed in an older epoch cannot be activated"
    );
    assert!(this.target.state.owned.is_empty());
}

#[test]
fn only_a_read_fenced_range_is_released() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    this.finish_copy();
    let release = || MoveStep::Release { version: CatalogVersion(8) };
    std::assert_matches!(this.at_source(release()), ControlReply::Refused(why) if why.contains("sealed"));
    assert!(newest(&this.source, ShardId(1), "d").is_some());
    assert_eq!(this.at_source(MoveStep::ArmReadFence), ControlReply::Done);
    assert_eq!(this.source.write(at(20, put("d", "y"))), Err(Refusal::CutoverPending));
    assert_eq!(this.at_source(release()), ControlReply::Done);
}

#[test]
fn a_step_that_is_refused_changes_nothing_not_even_the_epoch() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    let moves = |this: &Move| (this.source.state.moves.clone(), this.target.state.moves.clone());
    let before = moves(&this);
    this.epoch = 2;
    let early = || Chunk {
        armed_at: 10,
        rows: ChunkRows::Tracked { from: 0, to: 5, rows: Vec::new() },
        close: Some(RowChecksum::default()),
    };
    let other = MoveStep::PrepareImport { interval: interval("c", "e"), shard: COPY, source: GROUP };
    for step in [MoveStep::ImportChunk(early()), this.activation(20), other] {
        assert!(matches!(this.at_target(step.clone()), ControlReply::Refused(_)), "{step:?}");
        assert_eq!(moves(&this), before, "{step:?}");
    }
    let other = MoveStep::ArmMigration { interval: interval("c", "e"), target: GroupId(4) };
    let release = MoveStep::Release { version: CatalogVersion(8) };
    for step in [MoveStep::Seal, MoveStep::ArmReadFence, release, other] {
        assert!(matches!(this.at_source(step.clone()), ControlReply::Refused(_)), "{step:?}");
        assert_eq!(moves(&this), before, "{step:?}");
    }
}

/// Hazard H26.
#[test]
fn a_new_epoch_lifts_old_fences_but_a_late_step_does_not() {
    let mut this = Move::begun();
    this.finish_copy();
    assert_eq!(this.at_source(MoveStep::Clear), ControlReply::AlreadyDone, "an epoch cannot clear its own fence");
    this.epoch = 2;
    assert_eq!(this.at_source(MoveStep::Clear), ControlReply::Done);
    assert_eq!(this.at_target(MoveStep::Clear), ControlReply::Done);
    this.source.write(at(20, put("d", "between"))).unwrap();
    this.finish_copy();
    this.epoch = 1;
    for late in [MoveStep::Clear, MoveStep::ArmReadFence, MoveStep::Retire] {
        std::assert_matches!(this.at_source(late), ControlReply::Refused(why) if why.contains("epoch 2"));
    }
    this.epoch = 2;
    this.cut_over(30);
    assert_eq!(newest(&this.target, COPY, "d").unwrap().0, ts(20));
}

/// Hazard H35.
#[test]
fn a_retired_job_refuses_every_step() {
    let mut this = Move::begun();
    this.source.write(at(10, put("d", "x"))).unwrap();
    this.copy_chunk();
    assert_eq!(this.at_source(MoveStep::ApplyWriteFence), ControlReply::Done);
    for _ in 0..2 {
        assert!(is_done(&this.at_source(MoveStep::Retire)) && is_done(&this.at_target(MoveStep::Retire)));
    }
    this.source.write(at(20, put("d", "y"))).unwrap();
    assert!(rows(&this.target, COPY, &Interval::all()).is_empty());
    this.epoch = 9;
    let chunk = Chunk { armed_at: 1, rows: ChunkRows::Tracked { from: 0, to: 0, rows: Vec::new() }, close: None };
    for step in [this.arm(), MoveStep::ApplyWriteFence, MoveStep::Seal, MoveStep::ArmReadFence, MoveStep::Clear] {
        std::assert_matches!(this.at_source(step), ControlReply::Refused(why) if why.contains("has ended"));
    }
    let release = MoveStep::Release { version: CatalogVersion(2) };
    for step in [this.prepare(), MoveStep::ImportChunk(chunk), MoveStep::Clear, this.activation(9), release] {
        std::assert_matches!(this.at_target(step), ControlReply::Refused(why) if why.contains("has ended"));
    }
    // The same holds for a job that never started in this group.
    let never = |step| Command::Move(Box::new(MoveCommand { job: JobId(8), epoch: JobEpoch(1), step }));
    assert_eq!(this.source.control(never(MoveStep::Retire)), ControlReply::Done);
    std::assert_matches!(this.source.control(never(this.arm())), ControlReply::Refused(_));
    // The split intervals coalesce once their safe points match.
    assert_eq!(this.source.control(Command::AdvanceSafePoint(ts(5))), ControlReply::Done);
    assert_eq!(this.source.state.owned.len(), 2);
    // Advancing the horizon drops the markers, and the jobs stay retired.
    assert_eq!(this.source.control(Command::AdvanceJobHorizon(JobId(9))), ControlReply::Done);
    assert!(this.source.state.moves.retired.is_empty());
    std::assert_matches!(this.at_source(this.arm()), ControlReply::Refused(why) if why.contains("has ended"));
}

/// Hazard H27.
#[test]
fn late_steps_have_no_effect_after_a_range_moves_back() {
    let mut there = Move::begun();
    there.source.write(at(10, put("d", "1"))).unwrap();
    there.finish_copy();
    there.cut_over(20);
    there.target.write(at_v8(30, "d", "2")).unwrap();
    // Move the range back with a new job and a new shard.
    let Move { source: target, target: source, _dirs, .. } = there;
    let back = |step| Command::Move(Box::new(MoveCommand { job: JobId(6), epoch: JobEpoch(1), step }));
    let mut source = source;
    let mut target = target;
    let prepare = |shard| MoveStep::PrepareImport { interval: moving(), shard: ShardId(shard), source: GroupId(4) };
    std::assert_matches!(target.control(back(prepare(1))), ControlReply::Refused(why) if why.contains("in use"));
    assert_eq!(target.control(back(prepare(91))), ControlReply::Done);
    assert_eq!(source.control(back(MoveStep::ArmMigration { interval: moving(), target: GROUP })), ControlReply::Done);
    let job = source.state.moves.source(JobId(6)).unwrap().clone();
    let all = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let snapshot = source.store.snapshot();
    assert_eq!(source.control(back(MoveStep::ApplyWriteFence)), ControlReply::Done);
    let sum = snapshot.checksum(COPY, &moving(), job.safe_point).unwrap();
    for (kind, close) in [(RowKind::Version, None), (RowKind::Record, Some(sum))] {
        let exported = snapshot.export(kind, COPY, &moving(), job.safe_point, b"", all).unwrap();
        let rows = ChunkRows::Copied { kind, from: Bytes::new(), to: exported.cursor, done: true, rows: exported.rows };
        let chunk = Chunk { armed_at: job.armed_at, rows, close };
        assert_eq!(target.control(back(MoveStep::ImportChunk(chunk))), ControlReply::Done);
    }
    assert_eq!(source.control(back(MoveStep::ArmReadFence)), ControlReply::Done);
    let activation = Activation {
        route: RouteId(7),
        acquired_version: CatalogVersion(9),
        floor_ts: ts(40),
        history_start: ts(0),
        txn_horizon: ts(0),
        record_horizon: ts(0),
    };
    assert_eq!(target.control(back(MoveStep::Activate(activation))), ControlReply::Done);
    assert_eq!(source.control(back(MoveStep::Release { version: CatalogVersion(9) })), ControlReply::Done);
    assert_eq!(newest(&target, ShardId(91), "d").unwrap().0, ts(30));
    // The retirement marker refuses late steps of the first move, and the new acquired version refuses a stale
    // coordinator.
    let first = |step| Command::Move(Box::new(MoveCommand { job: JOB, epoch: JobEpoch(1), step }));
    for late in [MoveStep::ArmReadFence, MoveStep::Release { version: CatalogVersion(8) }, MoveStep::ApplyWriteFence] {
        std::assert_matches!(target.control(first(late)), ControlReply::Refused(_));
    }
    let stale = target.write(at_v8(50, "d", "3"));
    assert_eq!(stale, Err(Refusal::StaleRoute { acquired_version: CatalogVersion(9) }));
    assert!(target.state.moves.last_release(&moving()).is_none(), "the obsolete routing hint is dropped");
    drop(_dirs);
}

#[test]
fn replies_to_steps_are_control_replies() {
    let mut this = Move::new();
    let command = this.command(this.prepare());
    std::assert_matches!(this.target.command(command), ApplyReply::Control(ControlReply::Done));
}

#[tokio::test]
async fn a_copy_reads_rows_tracker_and_state_from_one_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::bootstrapped(&env(), &dir.path().join("group")).await;
    let command = |step| Command::Move(Box::new(MoveCommand { job: JOB, epoch: JobEpoch(1), step }));
    machine.write(10, put("d", "1")).await;
    machine.command(command(MoveStep::ArmMigration { interval: moving(), target: GroupId(4) })).await;
    let armed_at = machine.handle.state().moves.source(JOB).unwrap().armed_at;
    let before = machine.handle.move_view().unwrap();
    machine.write(20, put("d", "2")).await;
    machine.write(21, put("e", "x")).await;
    machine.command(Command::Write(vec![step(22, prepare(txn(1, 1), 9, "d", puts(&[("c", "p")])))])).await;
    let after = machine.handle.move_view().unwrap();
    let sum = |view: &drover_fsm::MoveView, bytes| {
        let mut checksum_scan = view.start_checksum(JOB, armed_at).unwrap();
        std::iter::from_fn(|| Some(view.base_checksum(JOB, armed_at, &mut checksum_scan, bytes).unwrap()))
            .flatten()
            .next()
            .unwrap()
    };
    let base = sum(&before, usize::MAX);
    assert_eq!((base.rows, base), (1, sum(&after, usize::MAX)), "the checksum is the same in both views");
    assert_eq!(sum(&after, 1), base, "the checksum does not depend on the step size");
    let tracked = |view: &drover_fsm::MoveView, sealed_at| {
        view.export_tracked(JOB, armed_at, 0, sealed_at, &CopyMarks::default(), BUDGET)
    };
    assert_eq!(tracked(&before, None).unwrap().rows.len(), 0);
    assert_eq!(tracked(&after, None).unwrap().rows.len(), 2);
    let refused = |result: Result<(), drover_fsm::ReadError>| {
        let Err(drover_fsm::ReadError::Failed(error)) = result else { panic!("{result:?}") };
        assert_eq!(error.reason, drover_types::Reason::FailedPrecondition);
    };
    refused(tracked(&after, Some(0)).map(drop));
    refused(after.export(JOB, armed_at + 1, RowKind::Version, b"", BUDGET).map(drop));
    refused(after.start_checksum(JobId(6), armed_at).map(drop));
    let locks = after.locks(JOB, 10).unwrap();
    assert_eq!((locks.first, locks.oldest), (vec![(key("c"), ts(9))], Some(ts(9))));
    assert_eq!(before.locks(JOB, 10).unwrap(), drover_fsm::RangeLocks::default());
    machine.command(Command::Write(vec![step(23, resolve(txn(1, 1), 9, None, &["c"]))])).await;
    machine.command(command(MoveStep::ApplyWriteFence)).await;
    let sealed = machine.handle.move_view().unwrap();
    let source = sealed.state().moves.source(JOB).unwrap();
    assert_eq!(tracked(&sealed, Some(source.sealed_at)).unwrap().next, source.tracked_rows);
    refused(tracked(&sealed, Some(source.sealed_at + 9)).map(drop));
    assert_eq!(
        before.export(JOB, armed_at, RowKind::Version, b"", BUDGET).unwrap().rows.len(),
        1,
        "the earlier view does not see later writes"
    );
}
