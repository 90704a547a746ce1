//! The inputs and verdicts of the table.

use drover_types::healing::Finding;

/// What a starting node knows of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cluster {
    /// The node has no address of another node.
    Unknown,
    /// The cluster has not been asked, has not answered, or has a group that needs this node.
    MayNeedNode,
    /// Each of the node's groups can commit without it.
    CanSpareNode,
}

/// What a starting node does about a log that it cannot use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartVerdict {
    /// Change nothing, and try the files again.
    WaitForFiles,
    /// Ask whether the node's groups can spare it.
    AskCluster,
    /// Exit, because there is no cluster to rejoin.
    Exit,
    /// Set the log and all replicas aside, and rejoin. This cannot be undone.
    GiveUpLog,
}

/// What a detector has found out about a running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// A peer has received a stamp or an acknowledgement that this node's disk has forgotten.
    OldImage,
    /// The path of the Raft log no longer leads to the open log.
    LogDisplaced {
        finding: Finding,
        /// Whether the open log has been given a new id, which invalidates its copies.
        has_new_id: bool,
    },
    /// A rewrite of the log has failed on entries that no store has applied.
    LogUnreadable(Finding),
    /// The path of the stores no longer leads to the open stores.
    StoresDisplaced(Finding),
    /// The path of the data directory no longer leads to the open directory.
    RootDisplaced {
        /// Whether this process found the directory empty, and created its identity.
        was_empty: bool,
        occupant: Occupant,
    },
    /// The node has cached the catalog of a timeline that the cluster has lost.
    CatalogForked,
}

/// Whose files are now at the path of the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occupant {
    /// The path has no readable identity.
    Nothing,
    /// A copy of the open directory.
    SameStore,
    /// Another directory of this node.
    SameNode,
    /// Another node of this cluster.
    OtherNode,
    /// A node of another cluster.
    OtherCluster,
}

/// How far its groups depend on a running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// No replica has formed a majority with other nodes, or followed a leader.
    NeverServed,
    /// One has, in this run or in an earlier run that was found to be outdated.
    Serving,
    /// `drover node can-stop` holds for the node's groups, and it has tried to hand over its leaderships.
    Spare,
}

/// What a running node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Keep running. The detector shows a warning, and checks again.
    Continue,
    /// Keep serving, write the file `OUTDATED`, and decide again once the role is [`Role::Spare`].
    StayUntilSpare,
    /// Refuse every Raft RPC from now on, and restart.
    Restart(NextStart),
}

/// What a node does after it has restarted itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextStart {
    /// Wait for its own directories, and continue with them.
    Resume,
    /// Run as the node whose directory is now at its path.
    UseMountedDirectory,
    /// Never use the log again, because it is damaged or deleted.
    ReplaceDamagedLog,
    /// Never use the log again, because it lacks votes or entries that peers rely on.
    ReplaceOutdatedLog,
}

impl NextStart {
    /// Whether the node must record that its log is unusable.
    pub fn replaces_log(self) -> bool {
        matches!(self, Self::ReplaceDamagedLog | Self::ReplaceOutdatedLog)
    }
}

/// Evidence that a replica's log has forked. `has_majority` says whether the other replica is a leader that has just
/// proven a majority without this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fork {
    /// The logs contradict each other, or a current leader lacks an entry that this replica has committed.
    Proven { has_majority: bool },
    /// The logs prove nothing, but a voter was restored from an image, or another local replica has forked.
    Suspected { has_majority: bool },
    /// A candidate lacks an entry that this replica has committed.
    CandidateLacksEntry,
    /// The catalog has never allocated the id of the replica's group.
    GroupUnknown,
    /// The replica has left its group. The logs prove nothing, but some node reports a fork or a restored image.
    SuspectedAtRemoval,
}

/// What a replica does about a fork. In every case it refuses the message that led to the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaVerdict {
    /// Do not remember the refusal, so that the next message leads to a new comparison.
    CompareAgain,
    /// Remember the refusal.
    Refuse,
    /// Remember the refusal, and report the fork in the node's status.
    Dispute,
    /// Stop, and keep the files for the operator.
    Stop,
}
