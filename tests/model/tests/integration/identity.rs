//! Checks the model of restored and copied directories, and that each of its safeguards is necessary.

use drover_model::identity::Safeguard::*;
use drover_model::identity::{IdentityModel, NO_FALSE_ACCUSATION, NO_STALE_VOTE, ONE_PROCESS};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_stale_disk_never_votes_and_an_honest_one_is_never_exposed() {
    let explore =
        |without| IdentityModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    for (safeguard, property) in [
        (StampChecked, NO_STALE_VOTE),
        (RaisedWhenConnected, NO_STALE_VOTE),
        (HeardSaved, NO_STALE_VOTE),
        (HeardOnlyRises, NO_STALE_VOTE),
        (NumbersFenced, NO_STALE_VOTE),
        (DurableBeforeSent, NO_FALSE_ACCUSATION),
        (NewLogForgiven, NO_FALSE_ACCUSATION),
        (CopyRefused, ONE_PROCESS),
    ] {
        assert!(explore(Some(safeguard)).discovery(property).is_some(), "{safeguard:?}");
    }
}
