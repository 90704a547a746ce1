//! Delays actions that keep failing, so that they leave the budgets to others.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_types::{GroupId, JobId, NodeId, RouteId};

use crate::Step;

/// The longest delay, in rounds.
const MAX_ROUNDS: u32 = 64;

/// Steps that share one count of failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Attempt {
    Add(GroupId),
    Remove(GroupId),
    Transfer(GroupId, NodeId),
    Create,
    Lifecycle(GroupId),
    RemoveNode(NodeId),
    Move(GroupId),
    Merge(RouteId),
    Abandon(JobId),
}

impl Attempt {
    pub fn of(step: &Step) -> Self {
        match *step {
            Step::AddReplica { group, .. } => Self::Add(group),
            Step::RemoveReplica { group, .. } => Self::Remove(group),
            Step::TransferLeader { group, to, .. } => Self::Transfer(group, to),
            Step::CreateGroup { .. } => Self::Create,
            Step::ActivateGroup { group } | Step::RetireGroup { group } | Step::RemoveGroup { group } => {
                Self::Lifecycle(group)
            }
            Step::RemoveNode { node } => Self::RemoveNode(node),
            Step::Move { source, .. } | Step::MoveIntoNeighbour { source, .. } => Self::Move(source),
            Step::MergeRoutes { right, .. } => Self::Merge(right),
            Step::AbandonJob { job } => Self::Abandon(job),
        }
    }
}

/// The number of consecutive failures of each attempt, and the time of the last.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backoff(BTreeMap<Attempt, (u32, Duration)>);

impl Backoff {
    /// Counts a failure and returns the count.
    pub fn fail(&mut self, attempt: Attempt, now: Duration) -> u32 {
        let entry = self.0.entry(attempt).or_default();
        *entry = (entry.0.saturating_add(1), now);
        entry.0
    }

    pub fn clear(&mut self, attempt: Attempt) {
        self.0.remove(&attempt);
    }

    pub fn expire(&mut self, now: Duration, interval: Duration) {
        self.0.retain(|_, (_, at)| now < *at + 4 * MAX_ROUNDS * interval);
    }

    /// Refuses an attempt that has to wait. One failure is usually a stale plan, and delays nothing.
    pub fn check(&self, attempt: Attempt, now: Duration, interval: Duration) -> Result<(), String> {
        match self.0.get(&attempt) {
            Some(&(failures @ 2.., at)) if now < at + 2_u32.saturating_pow(failures).min(MAX_ROUNDS) * interval => {
                Err(format!("the last {failures} attempts failed, so the next one is delayed"))
            }
            _ => Ok(()),
        }
    }
}
