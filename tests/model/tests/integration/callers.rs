//! Checks the model of callers that name a wrong key, id or attempt.

use drover_model::callers::CallersModel;
use stateright::{Checker, HasDiscoveries, Model};

/// Hazard H98.
#[test]
fn no_wrong_key_id_or_attempt_tears_a_commit_or_gets_a_false_answer() {
    for model in CallersModel::all() {
        let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        println!("{model:?}: {} states", checker.unique_state_count());
        checker.assert_properties();
    }
}
