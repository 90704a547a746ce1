//! Names a lost majority as the cause of a failure.
//!
//! A node knows only its own connections. The message therefore does not say whether the other nodes are down or this
//! one is cut off.

use drover_types::{Error, GroupId, LostMajority, NodeId, Reason};

use crate::dispatch::Dispatcher;

impl Dispatcher {
    /// Replaces the message of a request that waited in vain, if this node reaches no majority of `group`, or of the
    /// default group, which issues the timestamps.
    pub(crate) fn explain(&self, group: GroupId, error: Error) -> Error {
        if !matches!(error.reason, Reason::Timeout | Reason::TimeoutIndefinite | Reason::Unavailable) {
            return error;
        }
        match self.lost_majority(group).or_else(|| self.lost_majority(GroupId::DEFAULT)) {
            Some(lost) => lost.explain(error),
            None => error,
        }
    }

    fn lost_majority(&self, group: GroupId) -> Option<LostMajority> {
        let voters: Vec<NodeId> = match self.directory().running(group) {
            Some(replica) => replica.raft().voter_ids().map(NodeId).collect(),
            None => self.directory().members(group).to_vec(),
        };
        let me = self.peers().options().node_id;
        let all = voters.len();
        let reached = voters.into_iter().filter(|node| *node == me || self.peers().is_connected(*node)).count();
        (all > 0 && 2 * reached <= all).then(|| LostMajority::new(me, reached as u64, all as u64, group))
    }
}
