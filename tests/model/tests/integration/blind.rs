//! Checks the model of blind writes, and that each of its guards is necessary.

use drover_guards::{self as guards, Guard, VARIABLE};
use drover_model::blind::{ABOVE_RESOLVED, BlindModel, LOCKED_ONCE, NO_DEADLOCK, READS_HOLD};
use stateright::{Checker, HasDiscoveries, Model};

fn explore(model: BlindModel) -> impl Checker<BlindModel> {
    model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
}

/// Hazard H112.
#[test]
fn blind_writes_are_serializable_and_never_deadlock() {
    for model in BlindModel::all() {
        let checker = explore(model);
        println!("{:?}: {} states", checker.model(), checker.unique_state_count());
        checker.assert_properties();
    }
}

/// A process reads the set of disabled guards only once, so this test reruns itself in a subprocess for each guard.
#[test]
fn disabling_a_guard_of_blind_writes_violates_its_property() {
    let cases = [
        (Guard::TxnReadIsNotBlind, READS_HOLD),
        (Guard::TxnTimestampAfterPrepares, ABOVE_RESOLVED),
        (Guard::TxnPrepareOnce, LOCKED_ONCE),
        (Guard::TxnBlindMarker, LOCKED_ONCE),
        (Guard::TxnOnlyOlderWaits, NO_DEADLOCK),
    ];
    for (guard, property) in cases {
        if std::env::var_os(VARIABLE).is_none() {
            drover_subprocess::assert_passes(drover_subprocess::this_test().env(VARIABLE, guard.name()));
        } else if !guards::on(guard) {
            // The pairs come last, and have fewer states.
            let mut checkers = BlindModel::all().into_iter().rev().map(explore);
            assert!(checkers.any(|checker| checker.discovery(property).is_some()), "{guard:?}");
        }
    }
}
