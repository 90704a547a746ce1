//! Checks the model of healing, and that each of its safeguards is necessary.

use drover_model::healing::Safeguard::*;
use drover_model::healing::{HealingModel, MAJORITY_STAYS, PROOF_HOLDS, SOUND_LOG_KEPT};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_node_gives_up_only_a_lost_log_that_its_group_can_spare() {
    let explore =
        |without| HealingModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    for (safeguard, property) in [
        (Graded, SOUND_LOG_KEPT),
        (Rewritten, SOUND_LOG_KEPT),
        (Rechecked, SOUND_LOG_KEPT),
        (OthersAppend, MAJORITY_STAYS),
        (ProofSaved, PROOF_HOLDS),
    ] {
        assert!(explore(Some(safeguard)).discovery(property).is_some(), "{safeguard:?}");
    }
}
