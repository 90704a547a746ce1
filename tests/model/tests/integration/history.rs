//! Checks the model of a keyspace's own history, and that each of its safeguards is necessary.

use drover_model::history::Safeguard::*;
use drover_model::history::{COPY_IS_STABLE, HISTORY_IS_KEPT, HOLDS_ARE_KEPT, HistoryModel, READS_ARE_COMPLETE};
use stateright::{Checker, Model};

#[test]
fn a_keyspace_keeps_its_history_and_holds_back_no_other_keys() {
    let explore = |without| HistoryModel { without }.checker().spawn_bfs().join();
    explore(None).assert_properties();
    for (property, safeguards) in [
        (READS_ARE_COMPLETE, &[NeverLowered, VersionsTravel, RecoveryForgets][..]),
        (HISTORY_IS_KEPT, &[TimeBeforeCatalog, BoundTravels, JoinKeeps]),
        (HOLDS_ARE_KEPT, &[LowerBoundWins]),
        (COPY_IS_STABLE, &[FrozenWhileMoving]),
    ] {
        for safeguard in safeguards {
            assert!(explore(Some(*safeguard)).discovery(property).is_some(), "{safeguard:?}");
        }
    }
}
