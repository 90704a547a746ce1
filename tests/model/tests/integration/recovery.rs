//! Checks the recovery model, and that each of the planner's guards is necessary.

use drover_guards::{Guard, VARIABLE};
use drover_model::recovery::{INTACT_IS_WHOLE, RecoveryModel};
use stateright::{Checker, Model};

fn check(path: &'static [usize], damaged: usize) {
    let checker = RecoveryModel { path, damaged }.checker().spawn_bfs().join();
    checker.assert_properties();
    println!("{path:?}: {} states", checker.unique_state_count());
}

#[test]
fn a_recovery_keeps_the_newest_rows_during_moves_and_merges() {
    check(&[0, 1, 2], 3);
    check(&[0, 1, 0], 2);
}

#[test]
#[ignore = "deep tier"]
fn a_recovery_keeps_the_newest_rows_of_a_range_that_returns_and_leaves_again() {
    for path in [&[0, 1, 0, 1], &[0, 1, 0, 2], &[0, 1, 2, 0], &[0, 1, 2, 1]] {
        check(path, 3);
    }
}

/// Without `RecoveryNewestOwner`, the highest version wins. A process reads the set of disabled guards only once, so this
/// test reruns itself for each.
#[test]
fn without_either_guard_an_intact_range_loses_a_put() {
    if std::env::var_os(VARIABLE).is_none() {
        for guard in [Guard::RecoveryNewestOwner, Guard::RecoveryReportsDoubt] {
            drover_subprocess::assert_passes(drover_subprocess::this_test().env(VARIABLE, guard.name()));
        }
        return;
    }
    let checker = RecoveryModel { path: &[0, 1], damaged: 1 }.checker().spawn_bfs().join();
    println!("{:?}", checker.discovery(INTACT_IS_WHOLE).expect("a counterexample").into_actions());
}
