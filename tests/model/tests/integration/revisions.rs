//! Checks the model of the timestamp step, and that each of its safeguards is necessary.

use drover_model::revisions::Safeguard::*;
use drover_model::revisions::{LOCKS_LAST, REVISIONS_ARE_EXACT, RevisionModel, TIMESTAMPS_RISE};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn revisions_stay_exact_while_other_operations_are_exempt_from_the_step() {
    let explore =
        |without| RevisionModel { without }.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    explore(None).assert_properties();
    for (safeguard, property) in [
        (UnknownKeyspaceHasStep, REVISIONS_ARE_EXACT),
        (CoordinatorAsksForMultiple, REVISIONS_ARE_EXACT),
        (OriginIsMultiple, REVISIONS_ARE_EXACT),
        (HeaderRoundsDown, REVISIONS_ARE_EXACT),
        (DecisionIgnoresEntry, REVISIONS_ARE_EXACT),
        (EntryIsEnclosed, TIMESTAMPS_RISE),
        (LockTimeIsFresh, LOCKS_LAST),
    ] {
        assert!(explore(Some(safeguard)).discovery(property).is_some(), "{safeguard:?}");
    }
}
