//! Checks the model of postponed expiries, and that each of its safeguards is necessary.

use drover_model::expiry::Safeguard::*;
use drover_model::expiry::{ExpiryModel, NO_KEY_RETURNS, NO_WRITE_IS_LOST, THE_COMMAND_ENDS, THE_READER_ENDS};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_command_outlasts_its_keys_and_none_of_them_returns() {
    ExpiryModel { without: None }.checker().spawn_bfs().join().assert_properties();
    for (safeguard, property) in [
        (ExpiryConflicts, NO_KEY_RETURNS),
        (OverdueDeleted, NO_KEY_RETURNS),
        (ReaderRunsAgain, NO_KEY_RETURNS),
        (RewriteValidated, NO_WRITE_IS_LOST),
        (ReservedFirst, THE_COMMAND_ENDS),
        (SkippedAwaited, THE_COMMAND_ENDS),
        (LeftoverDeleted, THE_COMMAND_ENDS),
        (LiveRestored, THE_READER_ENDS),
    ] {
        let checker = ExpiryModel { without: Some(safeguard) }.checker();
        let explored = checker.finish_when(HasDiscoveries::AnyOf([property].into())).spawn_bfs().join();
        assert!(explored.discovery(property).is_some(), "{safeguard:?}");
    }
}
