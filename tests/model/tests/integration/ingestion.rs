//! Checks the model of an ingestion, and that each of its safeguards is necessary.

use drover_model::ingestion::Safeguard::*;
use drover_model::ingestion::{
    INTERVAL_WAS_EMPTY, IngestionModel, MOVE_MISSES_NOTHING, READS_ARE_STABLE, READS_END, REPLAY_AGREES,
};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn an_ingestion_is_a_transaction_on_its_interval() {
    IngestionModel { without: None }.checker().spawn_bfs().join().assert_properties();
    for (safeguard, broken) in [
        (PendingFirst, READS_ARE_STABLE),
        (WriteCancelsClaim, READS_ARE_STABLE),
        (BoundToTerm, READS_ARE_STABLE),
        (FindsNoRows, INTERVAL_WAS_EMPTY),
        (FindsNoLock, INTERVAL_WAS_EMPTY),
        (RaisesReadFloor, INTERVAL_WAS_EMPTY),
        (KnowsOwnRows, REPLAY_AGREES),
        (AvoidsMoves, MOVE_MISSES_NOTHING),
        (ClaimExpires, READS_END),
    ] {
        let checker = IngestionModel { without: Some(safeguard) }.checker();
        let explored = checker.finish_when(HasDiscoveries::AnyOf([broken].into())).spawn_bfs().join();
        assert!(explored.discovery(broken).is_some(), "{safeguard:?}");
    }
}
