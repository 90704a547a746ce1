//! Derives what the planner has done from the audit log.

use std::collections::BTreeMap;

use drover_client::AuditEvent;
use serde::{Deserialize, Serialize};

/// The planner's name in the audit log.
const PLANNER: &str = "drover-planner";

/// A kind of work that the planner must do in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// A replica that replaces one on a dead node became a voter.
    Repair,
    /// A replica that evens out the replica counts became a voter.
    ReplicaMove,
    /// A leader transfer was requested. The audit log does not record its outcome.
    LeaderTransfer,
    /// A new group was activated.
    GroupCreation,
    /// A move out of a large or busy group finished.
    Split,
    /// Two routes became one.
    Merge,
    /// A group was removed.
    GroupRemoval,
    /// A route reached the group that its transactions also touch.
    Gather,
    /// A route left a group that was not needed.
    Join,
}

impl Work {
    /// The work that follows the loss and return of a node.
    pub const ON_NODES: &[Work] = &[Work::Repair, Work::ReplicaMove, Work::LeaderTransfer];

    /// The work that follows changes of the thresholds, in a run with or without `--gather`.
    pub fn on_ranges(gather: bool) -> &'static [Work] {
        match gather {
            true => &[Work::GroupCreation, Work::Split, Work::Join, Work::Gather],
            false => &[Work::GroupCreation, Work::Split, Work::Merge, Work::GroupRemoval],
        }
    }
}

/// Matches the planner's commands with the later events that complete them.
#[derive(Debug, Default)]
pub(super) struct Started(BTreeMap<String, Work>);

impl Started {
    /// Takes the next event, and returns the work that it completes.
    pub fn follow(&mut self, event: &AuditEvent) -> Option<Work> {
        let AuditEvent { actor, action, subject, details, .. } = event;
        let started = match action.as_str() {
            // A group adds one replica at a time.
            "promote-replica" => return self.0.remove(subject),
            "remove-replicas" if details.contains("which was joining") => return self.0.remove(subject).and(None),
            "job" if details.contains(": done,") => return self.0.remove(subject),
            _ if actor != PLANNER => return None,
            "transfer-leader" => return Some(Work::LeaderTransfer),
            "activate-group" => return Some(Work::GroupCreation),
            "merge-routes" => return Some(Work::Merge),
            "remove-group" => return Some(Work::GroupRemoval),
            "add-replica" if details.contains("(repair: node ") => Work::Repair,
            "add-replica" if details.contains("(replica-balance: ") => Work::ReplicaMove,
            "start-job" if details.contains("(split: ") => Work::Split,
            "start-job" if details.contains("(gather: ") => Work::Gather,
            "start-job" if details.contains("(join-groups: ") => Work::Join,
            _ => return None,
        };
        self.0.insert(subject.clone(), started);
        None
    }
}

/// Returns the job that `event` starts, if that job copies a route into its neighbour's shard.
pub(super) fn merging_job(event: &AuditEvent) -> Option<u64> {
    let job = event.subject.strip_prefix("job ")?.parse().ok();
    job.filter(|_| event.action == "start-job" && event.details.contains("into the shard of route"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_completed_work_of_the_planner_counts() {
        let repair = "replica 4 joins on node 5 (repair: node 2 is dead)";
        let table = [
            (PLANNER, "add-replica", "group 2", repair, None),
            (PLANNER, "add-replica", "group 3", repair, None),
            (PLANNER, "remove-replicas", "group 3", "replica 4 on node 5 leaves, which was joining", None),
            ("node 1", "promote-replica", "group 3", "replica 5 on node 1 votes", None),
            ("node 1", "promote-replica", "group 2", "replica 4 on node 5 votes", Some(Work::Repair)),
            (PLANNER, "start-job", "job 7", "to group 5 (split: group 3 holds 1 MiB)", None),
            ("node 1", "job", "job 6", "finish: done, epoch 1", None),
            ("node 1", "job", "job 7", "carve: backfill, epoch 1", None),
            ("node 1", "job", "job 7", "finish: done, epoch 1", Some(Work::Split)),
            ("jepsen", "merge-routes", "route 1", "", None),
            (PLANNER, "merge-routes", "route 1", "", Some(Work::Merge)),
        ];
        let mut started = Started::default();
        for (actor, action, subject, details, expect) in table {
            let [actor, action, subject, details] = [actor, action, subject, details].map(str::to_owned);
            let event = AuditEvent { actor, action, subject, details, ..AuditEvent::default() };
            assert_eq!(started.follow(&event), expect, "{event:?}");
        }
    }
}
