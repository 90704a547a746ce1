//! Checks the adoption model, and that each of its safeguards is necessary.

use drover_model::adoption::Safeguard::{self, *};
use drover_model::adoption::{AT_MOST_ONCE, AdoptionModel, Budget, READS_ARE_RIGHT};
use stateright::{Checker, HasDiscoveries, Model};

fn check(budget: Budget, property: &'static str, safeguards: &[Safeguard]) {
    let explore = |without| {
        AdoptionModel { budget, without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
    };
    let complete = explore(None);
    complete.assert_properties();
    println!("{budget:?}: {} states", complete.unique_state_count());
    for &safeguard in safeguards {
        let trace = explore(Some(safeguard)).discovery(property);
        let trace = trace.unwrap_or_else(|| panic!("no counterexample without {safeguard:?}"));
        println!("without {safeguard:?}: {:?}", trace.into_actions());
    }
}

#[test]
fn the_switch_and_the_copy_keep_every_read_right() {
    let switch = [PauseRefusesOldMaps, ReadsPause, LocksDrain, EventsAreCurrent, EmptyAfterDrain];
    let copy = [NewestFirst, Hold, LateBackfillRefused, LateDualReadRefused];
    let budget = Budget { writes: 3, overruns: 1, deposals: 1, ..Budget::default() };
    check(budget, READS_ARE_RIGHT, &[&switch[..], &copy].concat());
}

#[test]
fn a_retry_that_straddles_the_switch_applies_at_most_once() {
    let budget = Budget { writes: 1, overruns: 1, deposals: 1, moves: 0, retries: true };
    check(budget, AT_MOST_ONCE, &[RetriesLookBack, OldCommitsPinned, RecordsOutlivePurge, PauseRefusesOldMaps]);
}

#[test]
fn either_side_may_move_at_any_time() {
    let budget = Budget { writes: 2, moves: 2, ..Budget::default() };
    check(budget, READS_ARE_RIGHT, &[BackfillTracked, BackfillFenced, VersionNeedsOwner]);
}

#[test]
#[ignore = "deep tier"]
fn all_faults_together_break_nothing() {
    check(Budget { writes: 1, overruns: 1, deposals: 1, moves: 1, retries: true }, READS_ARE_RIGHT, &[]);
}
