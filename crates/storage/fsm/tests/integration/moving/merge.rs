//! A range moves away and merges back into the shard that it left.

use super::*;

const HOME: ShardId = ShardId(1);

fn routed(version: u64, mut write: drover_fsm::TimedWrite) -> drover_fsm::TimedWrite {
    write.op.observed_version = Some(CatalogVersion(version));
    write
}

/// Moves c..f away, and changes it there: "d" is collected and "e" is overwritten. Returns the move back.
fn moved_away() -> Move {
    let mut there = Move::new();
    for (now, name) in (10..).zip(["b", "c", "d", "e", "f"]) {
        there.source.write(once(now, put(name, "old"), name, 900)).unwrap();
    }
    // A restart replays everything after this flush in one batch.
    there.source.store.flush().unwrap();
    there.begin();
    there.finish_copy();
    there.cut_over(20);
    there.target.write(routed(8, at(21, delete("d")))).unwrap();
    there.target.write(at_v8(22, "e", "new")).unwrap();
    there.target.control(Command::AdvanceSafePoint(ts(25)));
    let Move { source: target, target: source, _dirs, .. } = there;
    Move { source, target, job: JobId(6), version: CatalogVersion(9), epoch: 1, base: None, _dirs }
}

fn prepare_merge(shard: ShardId) -> MoveStep {
    MoveStep::PrepareMerge { interval: moving(), shard, source: GroupId(4) }
}

fn merging() -> Move {
    let mut this = moved_away();
    assert_eq!(this.at_target(prepare_merge(HOME)), ControlReply::Done);
    assert_eq!(this.at_source(MoveStep::ArmMigration { interval: moving(), target: GROUP }), ControlReply::Done);
    this
}

fn merged_back() -> Move {
    let mut this = merging();
    this.finish_copy();
    this.cut_over(30);
    this
}

fn join(replica: &mut Replica) -> ControlReply {
    replica.control(Command::JoinIntervals(interval("a", "f")))
}

#[test]
fn a_merge_needs_an_adjacent_interval_of_its_shard_and_a_range_that_is_not_owned() {
    let mut this = moved_away();
    for shard in [ShardId(2), ShardId(77)] {
        std::assert_matches!(this.at_target(prepare_merge(shard)), ControlReply::Refused(why) if why.contains("next to"));
    }
    let owned = MoveStep::PrepareMerge { interval: interval("c", "g"), shard: HOME, source: GroupId(4) };
    std::assert_matches!(this.at_target(owned), ControlReply::Refused(why) if why.contains("already owned"));
    assert!(this.target.state.moves.imports.is_empty());
}

/// Hazard H53.
#[test]
fn dropping_a_copy_in_any_phase_keeps_the_neighbours_rows() {
    let phases: [fn(&mut Move); 3] = [|_| (), |this| assert!(this.copy_chunk()), Move::finish_copy];
    let start_over = MoveStep::PrepareImport { interval: moving(), shard: ShardId(91), source: GroupId(4) };
    for (reach, end) in phases.into_iter().flat_map(|reach| [(reach, MoveStep::Retire), (reach, start_over.clone())]) {
        let mut this = merging();
        this.target.write(step(27, prepare(txn(1, 1), 26, "z", puts(&[("b", "locked")])))).unwrap();
        let before = rows(&this.target, HOME, &Interval::all());
        assert_eq!(before.len(), 4, "b, f and their records");
        reach(&mut this);
        this.target.control(Command::AdvanceSafePoint(ts(26)));
        this.target.store.compact().unwrap();
        this.epoch = 2;
        assert_eq!(this.at_target(end), ControlReply::Done);
        this.target.store.compact().unwrap();
        assert_eq!((rows(&this.target, HOME, &Interval::all()), locks(&this.target, HOME)), (before, 1));
    }
}

#[test]
fn the_neighbours_safe_point_and_the_old_range_deletion_leave_the_copy_whole() {
    let mut this = merging();
    this.source.write(at_v8(26, "c", "newer")).unwrap();
    this.source.write(routed(8, at(27, delete("e")))).unwrap();
    this.finish_copy();
    let copied = rows(&this.target, HOME, &moving());
    assert_eq!(copied.len(), 7, "c and e twice, and three records");
    this.target.control(Command::AdvanceSafePoint(ts(28)));
    this.target.store.compact().unwrap();
    this.cut_over(30);
    this.target.store.compact().unwrap();
    assert_eq!(rows(&this.target, HOME, &moving()), copied);
}

/// Hazard H54.
#[test]
fn a_write_delayed_past_a_move_and_a_merge_is_refused() {
    let mut this = merged_back();
    let group = &mut this.target;
    assert_eq!((join(group), join(group)), (ControlReply::Done, ControlReply::AlreadyDone));
    assert_eq!(group.changes.last().unwrap().step, "join-intervals");
    assert_eq!(group.write(at(40, put("c", "late"))), Err(Refusal::StaleRoute { acquired_version: CatalogVersion(9) }));
    assert_eq!(group.write(routed(9, at(30, put("c", "low")))), Err(Refusal::TimestampTooLow { floor: ts(30) }));
    assert_eq!(group.write(once(41, put("c", "old"), "c", 900)), Ok(Outcome::Written { commit_ts: ts(11) }));
    group.write(routed(9, at(42, put("c", "current")))).unwrap();
    this.job = JobId(7);
    let whole = MoveStep::ArmMigration { interval: interval("a", "f"), target: GroupId(4) };
    assert_eq!(this.at_target(whole), ControlReply::Done);
}

/// Hazard H55.
#[test]
fn a_join_waits_for_an_old_lock_on_either_side() {
    for name in ["b", "c"] {
        let mut this = merged_back();
        let group = &mut this.target;
        group.write(routed(9, step(32, prepare(txn(1, 1), 31, "z", puts(&[(name, "old lock")]))))).unwrap();
        group.control(Command::AdvanceSafePoint(ts(50)));
        let before = group.state.clone();
        std::assert_matches!(join(group), ControlReply::Refused(why) if why.contains("holds a lock"));
        assert_eq!(group.state, before);
        group.write(routed(9, step(51, resolve(txn(1, 1), 31, Some(33), &[name])))).unwrap();
        group.write(routed(9, step(52, prepare(txn(2, 1), 50, "z", puts(&[(name, "recent lock")]))))).unwrap();
        assert_eq!(join(group), ControlReply::Done);
        assert_eq!((group.state.owned[0].safe_point, locks(group, HOME)), (ts(50), 1));
    }
}

/// Hazard H27.
#[test]
fn a_release_and_a_merge_back_replay_in_one_batch() {
    let mut this = merged_back();
    let group = &mut this.target;
    let compared = group.write(routed(9, at(31, cas("d", drover_types::Expectation::Present, "resurrected"))));
    assert_eq!(compared, Ok(Outcome::CompareFailed { current: None }));
    let deleted = group.write(routed(9, at(32, delete_range("a", "m"))));
    std::assert_matches!(deleted, Ok(Outcome::RangeDeleted { deleted: 4, .. }));
    let before = group.digest();
    group.restart();
    assert_eq!(group.digest(), before);
}
