use std::fmt;
use std::ops::Range;

use crate::{GroupId, NodeId};

/// What code needs to know about an error besides its [`Reason`](crate::Reason). The message is for people only.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Detail {
    /// The credentials are missing, unknown, expired or revoked.
    Unauthenticated,
    /// The caller's roles do not allow the request.
    PermissionDenied,
    /// The node cannot reach the catalog to confirm the caller's rights.
    RightsUnconfirmed,
    /// The keyspace is over its quota, so every other node would refuse the write too.
    OverQuota,
    /// The feed does not exist.
    FeedNotFound,
    /// The feed cannot deliver its next change, and never will.
    FeedBroken,
    /// Another consumer has opened the feed.
    FeedTakenOver,
    /// A transaction acknowledges a batch of a feed that is already acknowledged.
    FeedAcknowledged,
    /// The feed to be created has the name, the keyspace and the range of another user's.
    FeedOtherOwner,
    /// A protocol's rows are missing or cannot be decoded.
    DamagedRows,
    /// A client reached none of its endpoints.
    NoEndpointResponded,
    /// The request failed because its node reaches no majority of a group.
    NoMajority(LostMajority),
    /// These bytes of the message are an escaped route key, which the coordinator translates. Only nodes see this.
    Key(Range<usize>),
}

impl Detail {
    /// The stable name that clients see, or `None` if they learn the detail in another way or do not need it.
    pub fn name(&self) -> Option<&'static str> {
        match self {
            Self::RightsUnconfirmed => Some("RIGHTS_UNCONFIRMED"),
            Self::OverQuota => Some("OVER_QUOTA"),
            Self::FeedNotFound => Some("FEED_NOT_FOUND"),
            Self::FeedBroken => Some("FEED_BROKEN"),
            Self::FeedTakenOver => Some("FEED_TAKEN_OVER"),
            Self::FeedAcknowledged => Some("FEED_ACKNOWLEDGED"),
            Self::FeedOtherOwner => Some("FEED_OTHER_OWNER"),
            Self::NoMajority(_) => Some("NO_MAJORITY"),
            Self::Unauthenticated
            | Self::PermissionDenied
            | Self::DamagedRows
            | Self::NoEndpointResponded
            | Self::Key(_) => None,
        }
    }
}

/// A node's report that it is connected to no majority of a group's voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostMajority {
    /// The reporting node.
    pub node: NodeId,
    /// The number of voters that it reaches, including itself.
    pub reached: u64,
    /// The number of voters.
    pub replicas: u64,
    /// The group.
    pub group: GroupId,
}

impl LostMajority {
    /// Reports that `node` reaches only `reached` of the `replicas` of `group`.
    pub fn new(node: NodeId, reached: u64, replicas: u64, group: GroupId) -> Self {
        Self { node, reached, replicas, group }
    }

    /// Makes this the cause of `error`. The new message names no key.
    pub fn explain(self, error: super::Error) -> super::Error {
        let effect = if error.is_unknown() { "the request may still apply" } else { "nothing was changed" };
        error.reworded(|_| format!("{self}; {effect}; run `drover status`")).with_detail(Detail::NoMajority(self))
    }
}

impl fmt::Display for LostMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, reached, replicas, group } = self;
        write!(f, "no majority: node {node} reaches only {reached} of the {replicas} replicas of group {group}")
    }
}
