//! What the cluster does without the planner: elections, membership changes and jobs.

use drover_catalog::job::{HandoverTerms, JobEvent, JobPhase, SplitJob};
use drover_catalog::{CatalogCommandKind as Kind, GroupDescriptor, PolicySetting, ReplicaState};
use drover_types::{GroupId, NodeId, Timestamp};
use rand::RngExt;

use super::{MINUTE, World};

impl World {
    /// Lets one interval pass.
    pub fn advance(&mut self) {
        let interval = self.catalog.policy().duration(PolicySetting::Interval);
        let served = self.served();
        self.time += interval;
        for (group, share) in self.apply_demand() {
            *self.apply_times.entry(group).or_default() += interval.mul_f64(share * served);
        }
        self.leaders.retain(|group, _| self.catalog.group(*group).is_some());
        for group in self.catalog.groups().cloned().collect::<Vec<_>>() {
            self.advance_group(&group);
        }
        for job in self.catalog.jobs().filter(|job| !job.phase.has_ended()).cloned().collect::<Vec<_>>() {
            if job.groups().iter().all(|group| self.leaders.contains_key(group)) && self.rng.random_bool(self.speed) {
                self.advance_job(&job);
            }
        }
    }

    pub fn works(&self, group: &GroupDescriptor, node: NodeId) -> bool {
        self.machines[&node].is_up && !self.stopped.contains(&(group.id, group.replicas[&node].id))
    }

    pub fn elect(&mut self, group: GroupId, node: NodeId) {
        self.leaders.insert(group, (node, self.time + MINUTE));
        if group == GroupId::DEFAULT {
            self.new_term();
        }
    }

    fn advance_group(&mut self, group: &GroupDescriptor) {
        let voters = group.nodes_in(ReplicaState::Active).chain(group.founder());
        let live: Vec<NodeId> = voters.clone().filter(|node| self.works(group, *node)).collect();
        if 2 * live.len() <= voters.count() {
            self.leaders.remove(&group.id);
            return;
        }
        if !self.leaders.get(&group.id).is_some_and(|(leader, _)| live.contains(leader)) {
            self.elect(group.id, live[0]);
        }
        for (&node, replica) in group.replicas.iter().filter(|(_, replica)| replica.state != ReplicaState::Active) {
            if !self.rng.random_bool(self.speed) {
                continue;
            }
            if replica.state == ReplicaState::Leaving {
                self.apply(Kind::DropReplica { group: group.id, node, replica: replica.id });
            } else if self.works(group, node) && !self.machines[&node].is_stuck {
                self.apply(Kind::PromoteReplica { group: group.id, node, replica: replica.id });
            }
        }
    }

    fn advance_job(&mut self, job: &SplitJob) {
        use JobEvent::{Abandoned, Activated, Begin, Carve, CutOver, Fence, Finish, Freed, HandOver, Sealed};

        let at = Timestamp::from_raw(1);
        let terms = HandoverTerms { floor_ts: at, history_start: at, txn_horizon: at, record_horizon: at };
        let events = match job.phase {
            JobPhase::Planned => vec![Begin, Carve],
            JobPhase::Backfill => {
                self.leaders.get_mut(&job.target).unwrap().1 = self.time + MINUTE;
                vec![Fence { copied: None }, Sealed, CutOver, HandOver(terms), Activated]
            }
            JobPhase::Cleanup => vec![Finish],
            JobPhase::Abandoning => vec![Freed, Abandoned],
            _ => Vec::new(),
        };
        for event in events {
            self.apply(Kind::JobEvent { job: job.id, epoch: Some(job.epoch), event });
        }
    }
}
