//! Checks the model of leadership proofs by vote counts, and that each of its safeguards is necessary.

use drover_model::vote_counts::Safeguard::*;
use drover_model::vote_counts::{NO_STALE_READ, VoteCountModel};
use stateright::{Checker, HasDiscoveries, Model};

#[test]
fn a_deposed_leader_never_passes_a_proof() {
    let explore = |changes_members, without| {
        let checker = VoteCountModel { changes_members, without }.checker();
        checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
    };
    explore(false, None).assert_properties();
    explore(true, None).assert_properties();
    for safeguard in
        [CountedBeforeSaved, ReadBeforeHeartbeat, ProcessNamed, PollFollowsRead, OwnVoteChecked, CountsFollowTimestamp]
    {
        assert!(explore(false, Some(safeguard)).discovery(NO_STALE_READ).is_some(), "{safeguard:?}");
    }
    assert!(explore(true, Some(MembershipApplied)).discovery(NO_STALE_READ).is_some());
}
