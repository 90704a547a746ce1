//! Checks the model of reused proofs, and that each of its safeguards is necessary.

use drover_model::proven::Safeguard::*;
use drover_model::proven::{ProvenModel, SNAPSHOTS_ARE_COMPLETE};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_read_that_reuses_a_proof_sees_its_whole_snapshot() {
    let explore =
        |without| ProvenModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    let of_proofs = [TimestampIssued, CoversTimestamp, CoversMap, ProofSucceeded, ProofApplied];
    for safeguard in of_proofs.into_iter().chain([PendingChecked, LocksChecked, OwnerChecked]) {
        assert!(explore(Some(safeguard)).discovery(SNAPSHOTS_ARE_COMPLETE).is_some(), "{safeguard:?}");
    }
}
