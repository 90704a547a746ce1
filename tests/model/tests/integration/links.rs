//! Checks the model of linked moves, and that each of its safeguards is necessary.

use drover_model::links::Safeguard::*;
use drover_model::links::{LinkModel, NO_REPLICA_IS_STUCK, ROWS_ARE_EQUAL};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn every_replica_gets_the_same_linked_rows_from_its_files_or_a_snapshot() {
    let explore = |without| LinkModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    for safeguard in [UndoLaterWrites, AtomicSwitch] {
        assert!(explore(Some(safeguard)).discovery(ROWS_ARE_EQUAL).is_some(), "{safeguard:?}");
    }
    for safeguard in [AllHaveStaged, FilesBeforeEntry, KeptUntilDurable] {
        assert!(explore(Some(safeguard)).discovery(NO_REPLICA_IS_STUCK).is_some(), "{safeguard:?}");
    }
}
