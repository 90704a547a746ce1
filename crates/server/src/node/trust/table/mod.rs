//! What follows from each piece of evidence. This module does no I/O and reads no clock.
//!
//! The table has three parts, because the possible verdicts differ: [`at_start`], [`while_running`] and
//! [`for_replica`]. In each, the first row that matches applies. For a failed file, [`healing::decide`] says whether
//! the failure is proven or has lasted long enough to act on.

#[cfg(test)]
mod tests;
mod types;

use drover_types::healing::{self, Action, Finding, Subject};
pub use types::{Cluster, Evidence, Fork, NextStart, Occupant, ReplicaVerdict, Role, StartVerdict, Verdict};

/// Decides for a starting node that cannot use its Raft log. `finding` holds the failed attempts to open it.
pub fn at_start(finding: &Finding, cluster: Cluster) -> StartVerdict {
    let may_give_up =
        |is_dispensable| healing::decide(Subject::ClosedLog { is_dispensable }, finding) == Action::GiveUpLog;
    if may_give_up(cluster == Cluster::CanSpareNode) {
        StartVerdict::GiveUpLog
    } else if !may_give_up(true) {
        // A volume may still be mounted, so the cluster's answer would change nothing yet.
        StartVerdict::WaitForFiles
    } else if cluster == Cluster::Unknown {
        StartVerdict::Exit
    } else {
        StartVerdict::AskCluster
    }
}

/// Decides for a running node.
pub fn while_running(evidence: Evidence, role: Role) -> Verdict {
    match evidence {
        Evidence::OldImage => match role {
            // The node may have committed new writes with a majority, so its accuser's replicas may be the ones to
            // discard. Stopping it would undo nothing, and could leave its groups without a majority.
            Role::Serving => Verdict::StayUntilSpare,
            Role::NeverServed | Role::Spare => Verdict::Restart(NextStart::ReplaceOutdatedLog),
        },

        Evidence::LogDisplaced { finding, has_new_id } => match healing::decide(Subject::LogDirectory, &finding) {
            Action::DistrustLog => Verdict::Restart(NextStart::ReplaceDamagedLog),
            // Until the log has a new id, the next start could accept a stale copy at the old path.
            Action::Restart if has_new_id => Verdict::Restart(NextStart::Resume),
            _ => Verdict::Continue,
        },

        Evidence::LogUnreadable(finding) => match healing::decide(Subject::LiveEntries, &finding) {
            Action::DistrustLog => Verdict::Restart(NextStart::ReplaceDamagedLog),
            _ => Verdict::Continue,
        },

        Evidence::StoresDisplaced(finding) => match healing::decide(Subject::Directory, &finding) {
            Action::Restart => Verdict::Restart(NextStart::Resume),
            _ => Verdict::Continue,
        },

        // The data directory is the working directory, so the node still reaches its own files.
        Evidence::RootDisplaced { was_empty: false, .. } => Verdict::Continue,
        // The node started on an empty mount point, and a volume may have been mounted there since.
        Evidence::RootDisplaced { was_empty: true, occupant } => match occupant {
            // The node has founded a new cluster, or taken its own place. It would report every stored key as absent.
            Occupant::OtherCluster | Occupant::SameNode => Verdict::Restart(NextStart::UseMountedDirectory),
            // It has joined under a new id. The planner may have moved the old node's replicas to it, and removed that node.
            Occupant::OtherNode => Verdict::Continue,
            Occupant::Nothing | Occupant::SameStore => Verdict::Continue,
        },

        // The caches accept only newer versions, and those of the lost timeline may be ahead of the cluster's.
        Evidence::CatalogForked => Verdict::Restart(NextStart::Resume),
    }
}

/// Decides for one replica whose log may have forked.
pub fn for_replica(fork: Fork) -> ReplicaVerdict {
    match fork {
        // Only a majority can stop a replica. Otherwise a lost timeline with a higher term could stop all the others.
        Fork::Proven { has_majority: true } | Fork::Suspected { has_majority: true } => ReplicaVerdict::Stop,
        Fork::Proven { has_majority: false } => ReplicaVerdict::Dispute,
        // The leader's proof of its majority may just have been slow.
        Fork::Suspected { has_majority: false } => ReplicaVerdict::CompareAgain,
        // Such a candidate cannot win in a correct timeline, so a refusal delays no election.
        Fork::CandidateLacksEntry => ReplicaVerdict::Refuse,
        // No leader will contact these replicas again, and they may have the only copy of acknowledged writes.
        Fork::GroupUnknown | Fork::SuspectedAtRemoval => ReplicaVerdict::Stop,
    }
}
