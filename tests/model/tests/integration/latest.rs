//! Checks the model of a latest read, and that each of its safeguards is necessary.

use drover_model::latest::{LatestModel, READ_IS_LINEARIZABLE, Safeguard};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_latest_read_of_an_expiring_value_is_linearizable() {
    let explore =
        |without| LatestModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    for safeguard in [Safeguard::TimeAfterRead, Safeguard::ExpiredReadAgain] {
        assert!(explore(Some(safeguard)).discovery(READ_IS_LINEARIZABLE).is_some(), "{safeguard:?}");
    }
}
