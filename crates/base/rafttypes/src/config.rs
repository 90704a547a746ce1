use drover_types::ReplicaId;
use openraft::RaftTypeConfig;

use crate::{ApplyReply, CommandBytes};

openraft::declare_raft_types!(
    /// The openraft type configuration of every group.
    pub TypeConfig:
        D = CommandBytes,
        R = ApplyReply,
        NodeId = u64,
        Node = Node,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

/// A member of a Raft group.
///
/// Raft must never confuse a new replica with an earlier one on the same node, because the new replica does not know
/// what the earlier one voted for or acknowledged. The membership and every message to a member therefore carry the
/// replica id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// The node's network address.
    pub addr: String,
    /// The replica's id within the group.
    pub replica: ReplicaId,
}

impl Node {
    /// Creates a member for `replica` at `addr`.
    pub fn new(addr: impl Into<String>, replica: ReplicaId) -> Self {
        Self { addr: addr.into(), replica }
    }
}

/// A log position: `(term, index)`.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A vote.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// A log entry.
pub type Entry = <TypeConfig as RaftTypeConfig>::Entry;
/// The payload of a log entry.
pub type Payload = <TypeConfig as RaftTypeConfig>::Payload;
/// Voters and learners.
pub type Membership = openraft::Membership<u64, Node>;
/// A membership and the log id it was set at.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// Snapshot metadata: the last log id and membership in the snapshot.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
/// Sends the reply for one entry to its proposer.
pub type Responder = openraft::storage::ApplyResponder<TypeConfig>;
