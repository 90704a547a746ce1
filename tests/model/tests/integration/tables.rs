//! Checks the model of table files, and that each of its safeguards is necessary.

use drover_model::tables::Safeguard::*;
use drover_model::tables::{APPLY_IS_ATOMIC, ROWS_ARE_AVAILABLE, TableModel};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_chunk_in_a_file_behaves_like_one_in_the_log() {
    let explore =
        |without| TableModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    for safeguard in [LeaderHasFile, FileBeforeEntry, KeptWhileAppending, KeptUntilPurged] {
        assert!(explore(Some(safeguard)).discovery(ROWS_ARE_AVAILABLE).is_some(), "{safeguard:?}");
    }
    for safeguard in [FlushBeforeIngest, IngestBeforeApplied] {
        assert!(explore(Some(safeguard)).discovery(APPLY_IS_ATOMIC).is_some(), "{safeguard:?}");
    }
}
