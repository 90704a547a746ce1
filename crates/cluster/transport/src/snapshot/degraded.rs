//! Tells whether a snapshot repairs a group that lacks a voter or cannot reach one.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_types::NodeId;
use parking_lot::Mutex;

use crate::pool::PeerPool;

/// The nodes whose replicas of one group did not respond to their last heartbeat.
pub(crate) type Unresponsive = Arc<Mutex<BTreeSet<NodeId>>>;

/// What a transfer knows about the voters of its group.
pub(crate) struct Degraded {
    /// As the snapshot lists them.
    pub voters: Vec<NodeId>,
    pub recipient: NodeId,
    pub unresponsive: Unresponsive,
}

impl Degraded {
    pub(super) fn is_degraded(&self, pool: &PeerPool) -> bool {
        let me = pool.options().node_id;
        let is_up = |node: NodeId| pool.is_connected(node) && !self.unresponsive.lock().contains(&node);
        // A voter that needs a snapshot cannot acknowledge writes.
        lacks_voter(&self.voters, |node| node == me || (node != self.recipient && is_up(node)))
    }
}

/// A whole group has an odd number of voters, at least three, that all work.
fn lacks_voter(voters: &[NodeId], works: impl Fn(NodeId) -> bool) -> bool {
    voters.len() < 3 || voters.len().is_multiple_of(2) || !voters.iter().copied().all(works)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_degraded_if_a_voter_is_missing_or_does_not_work() {
        // The number of voters, the node that does not work, and the result.
        for row @ (count, down, expect) in [(1, 9, true), (2, 9, true), (3, 9, false), (3, 2, true), (4, 9, true)] {
            let voters: Vec<NodeId> = (1..=count).map(NodeId).collect();
            assert_eq!(lacks_voter(&voters, |node| node != NodeId(down)), expect, "{row:?}");
        }
    }
}
