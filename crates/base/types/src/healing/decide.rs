//! Maps the evidence about a failure to the node's next action.

use drover_guards::{self as guards, Guard};

use crate::healing::{Finding, Grade};

/// What has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The store of one replica.
    Store,
    /// A file of the open Raft log.
    LogFile,
    /// The entries that a rewrite of the log must copy, because no store has flushed them.
    LiveEntries,
    /// The directory of the open Raft log. Proof means that it was deleted.
    LogDirectory,
    /// The directory of the stores, or the data directory. Proof means that it was deleted, or that another has its path.
    Directory,
    /// A Raft log that a starting node cannot open.
    ClosedLog {
        /// Whether each of the node's groups can commit without it.
        is_dispensable: bool,
    },
}

/// What the node does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Change nothing, and try the same files again.
    Retry,
    /// Offer the replica for replacement. The planner removes it only if the other voters can commit without it.
    Replace,
    /// Copy the log's votes, index ranges and live entries into new files, and delete the old ones.
    RewriteLog,
    /// Stop voting and restart, which reopens every directory.
    Restart,
    /// Record that the log must never be used again, and restart.
    DistrustLog,
    /// Discard the log and all replicas. This cannot be undone.
    GiveUpLog,
}

/// Chooses the action for the finding about `subject`.
pub fn decide(subject: Subject, finding: &Finding) -> Action {
    let is_proven = finding.grade() == Some(Grade::Proof) || !guards::on(Guard::SuspicionRetried);
    if !is_proven && !finding.is_persistent() {
        return Action::Retry;
    }
    match subject {
        Subject::Store => Action::Replace,
        Subject::LogFile => Action::RewriteLog,
        Subject::LiveEntries | Subject::LogDirectory if is_proven => Action::DistrustLog,
        // Do not restart: the node still serves now, but could not open this log again.
        Subject::LiveEntries => Action::Retry,
        Subject::LogDirectory | Subject::Directory => Action::Restart,
        Subject::ClosedLog { is_dispensable: true } => Action::GiveUpLog,
        Subject::ClosedLog { is_dispensable: false } => Action::Retry,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Action::*;
    use super::*;

    /// Hazard H107.
    #[test]
    fn only_proof_or_a_persistent_suspicion_leads_to_an_action() {
        for (subject, after_proof, after_persistence) in [
            (Subject::Store, Replace, Replace),
            (Subject::LogFile, RewriteLog, RewriteLog),
            (Subject::LiveEntries, DistrustLog, Retry),
            (Subject::LogDirectory, DistrustLog, Restart),
            (Subject::Directory, Restart, Restart),
            (Subject::ClosedLog { is_dispensable: true }, GiveUpLog, GiveUpLog),
            (Subject::ClosedLog { is_dispensable: false }, Retry, Retry),
        ] {
            let after = |grade, seconds| {
                let mut finding = Finding::default();
                (0..seconds).for_each(|second| finding.observe(grade, Duration::from_secs(second)));
                decide(subject, &finding)
            };
            assert_eq!(after(Grade::Proof, 1), after_proof, "{subject:?}");
            assert_eq!(after(Grade::Suspicion, 20), after_persistence, "{subject:?}");
            assert_eq!([after(Grade::Suspicion, 10), after(Grade::Shortage, 1_000)], [Retry; 2], "{subject:?}");
        }
    }
}
