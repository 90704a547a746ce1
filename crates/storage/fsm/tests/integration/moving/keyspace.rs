//! Keyspace steps on a range that is moving.

use drover_types::{Change, KeyspaceStep};

use super::*;

fn routed(step: KeyspaceStep) -> Command {
    Command::Keyspace(step, CatalogVersion(7))
}

fn require() -> Command {
    routed(KeyspaceStep::RequireVersion(moving()))
}

fn backfill(name: &str, commit_ts: u64) -> Command {
    routed(KeyspaceStep::Backfill(vec![Change::new(key(name), ts(commit_ts), Some(key("old")), None)]))
}

fn refuses_old_maps(replica: &mut Replica) -> bool {
    replica.restart();
    matches!(replica.write(at(90, put("d", "late"))), Err(Refusal::StaleRoute { .. }))
}

fn is_fenced(reply: ControlReply) -> bool {
    matches!(reply, ControlReply::Gated(refusal) if matches!(*refusal, Refusal::RouteFenced { .. }))
}

/// Hazard H69.
#[test]
fn a_required_version_survives_every_phase_of_a_move() {
    let phases: [fn(&mut Move); 2] = [Move::begin, Move::finish_copy];
    for (done, abandons) in [(0, false), (1, false), (2, false), (1, true), (2, true)] {
        let mut this = Move::new();
        phases[..done].iter().for_each(|phase| phase(&mut this));
        assert_eq!(this.source.control(require()), ControlReply::Done);
        assert!(refuses_old_maps(&mut this.source));
        phases[done..].iter().for_each(|phase| phase(&mut this));
        if abandons {
            this.at_source(MoveStep::Retire);
            this.source.control(Command::AdvanceSafePoint(ts(5)));
            assert_eq!(this.source.state.owned.len(), 2, "the pieces coalesce");
            assert!(refuses_old_maps(&mut this.source));
        } else {
            this.at_source(MoveStep::ArmReadFence);
            // The catalog may already have chosen the target's version, so neither group can make the promise.
            for replica in [&mut this.source, &mut this.target] {
                assert_eq!(replica.control(require()), ControlReply::Gated(Box::new(Refusal::CutoverPending)));
            }
            this.at_target(this.activation(20));
            assert!(refuses_old_maps(&mut this.target));
        }
    }
}

#[test]
fn repeated_backfills_below_the_safe_point_keep_the_checksum_of_a_move() {
    let mut this = Move::new();
    this.source.control(Command::AdvanceSafePoint(ts(20)));
    this.source.control(backfill("c", 10));
    this.begin();
    this.scan();
    for _ in 0..2 {
        while this.copy_chunk() {}
        for (name, commit_ts) in [("c", 10), ("d", 30), ("d", 15)] {
            assert_eq!(this.source.control(backfill(name, commit_ts)), ControlReply::Done);
        }
    }
    assert!(is_fenced(this.source.control(routed(KeyspaceStep::Purge(moving())))));
    this.finish_copy();
    assert!(is_fenced(this.source.control(backfill("e", 10))));
    assert_eq!((this.phase(), rows(&this.target, COPY, &moving()).len()), (ImportPhase::Closed, 3));
}
