//! Names a lost majority as the cause of a failure.
//!
//! A node knows only its own connections. The message therefore does not say whether the other nodes are down or this
//! one is cut off.

use drover_keys::{GroupId, NodeId};
use drover_kv::{Error, Reason};

use crate::dispatch::Dispatcher;

/// Starts the message, which names no key. The client libraries recognise it.
pub const NO_MAJORITY: &str = "no majority: ";

impl Dispatcher {
    /// Replaces the message of a request that waited in vain, if this node reaches no majority of `group`, or of the
    /// default group, which issues the timestamps.
    pub(crate) fn explain(&self, group: GroupId, error: Error) -> Error {
        if !matches!(error.reason, Reason::Timeout | Reason::TimeoutIndefinite | Reason::Unavailable) {
            return error;
        }
        let Some(cause) = self.lost_majority(group).or_else(|| self.lost_majority(GroupId::DEFAULT)) else {
            return error;
        };
        let effect = if error.is_unknown() { "the request may still apply" } else { "nothing was changed" };
        Error { message: format!("{NO_MAJORITY}{cause}; {effect}; run `drover status`"), ..error }
    }

    fn lost_majority(&self, group: GroupId) -> Option<String> {
        let voters: Vec<NodeId> = match self.directory().running(group) {
            Some(replica) => replica.raft().voter_ids().map(NodeId).collect(),
            None => self.directory().members(group).to_vec(),
        };
        let (me, all) = (self.peers().options().node_id, voters.len());
        let reached = voters.into_iter().filter(|node| *node == me || self.peers().is_connected(*node)).count();
        (all > 0 && 2 * reached <= all)
            .then(|| format!("node {me} reaches only {reached} of the {all} replicas of group {group}"))
    }
}
