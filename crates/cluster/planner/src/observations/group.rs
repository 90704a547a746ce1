//! What the planner has seen of one group.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use drover_catalog::{GroupDescriptor, Replica, ReplicaState, Route};
use drover_types::{NodeId, ReplicaId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::replica_status::{Role, Suspicion};

use super::apply::ApplyShare;
use crate::figures::Figures;
use crate::quorum::{MAX_FOLLOWER_SILENCE_MS, Quorum};
use crate::work::Work;

/// Other replicas also fill a joining node's disk, so its growth counts as progress only up to this many times the
/// size of the group.
const MAX_SNAPSHOT_GROWTH: u64 = 4;
/// A node that cannot measure all its groups in time for one poll reports them in turn. A group's statistics stay
/// valid for this long meanwhile.
const MAX_STATISTICS_AGE: Duration = Duration::from_secs(30);
/// With the default `merge_after`, the longest wait then outlasts a daily cycle of the load.
const MAX_REVERSALS: u32 = 6;

#[derive(Debug, Clone, Default)]
pub(crate) struct GroupRecord {
    pub leader: Option<(NodeId, v1::ReplicaStatus)>,
    statistics_age: Duration,
    pub apply: ApplyShare,
    /// The size of the largest running replica.
    pub state_bytes: Option<u64>,
    /// The replicas that run and are in contact with the leader.
    pub running: Vec<ReplicaId>,
    /// The nodes whose replicas run, but cannot read all of their stores.
    pub damaged: Vec<NodeId>,
    /// The nodes whose replicas have stopped or are damaged, without proof that their files are at fault.
    pub suspected: BTreeMap<NodeId, Suspicion>,
    /// Which replicas can help to commit an entry.
    pub quorum: Quorum,
    /// The replicas that do not work although their nodes answer.
    pub faults: BTreeMap<ReplicaId, Fault>,
    change: Option<Change>,
    /// How long the group has been active without a route.
    pub empty: Option<Duration>,
    /// When a join last failed on each node.
    pub failed_joins: BTreeMap<NodeId, Duration>,
    // The starts of the three cooldowns.
    pub leader_moved: Option<Duration>,
    pub replica_moved: Option<Duration>,
    pub range_moved: Option<Duration>,
    /// When a split of the group was last undone.
    pub split_undone: Option<Duration>,
    /// Whether the planner has moved ranges together here since it last split the group.
    pub(super) was_joined: bool,
    /// How often it has split the group after that.
    pub(super) reversals: u32,
}

/// A replica that has stopped, is missing or is on a stalled disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    /// Whether waiting cannot help.
    pub is_permanent: bool,
    pub age: Duration,
}

/// The progress of a joining or leaving replica.
#[derive(Debug, Clone)]
struct Change {
    node: NodeId,
    replica: Replica,
    applied_index: u64,
    /// The most of a snapshot that the leader has reported as sent.
    sent_bytes: u64,
    disk_bytes: Option<u64>,
    disk_growth: u64,
    stalled: Duration,
}

type Reports<'a> = [(NodeId, &'a v1::ReplicaStatus)];
type Answers<'a> = BTreeMap<NodeId, &'a v1::NodeStatus>;

impl GroupRecord {
    pub(super) fn observe(
        &mut self,
        descriptor: &GroupDescriptor,
        reports: &Reports,
        answers: &Answers,
        elapsed: Duration,
    ) {
        let led = reports.iter().filter(|(_, report)| matches!(report.role(), Role::Leader | Role::Follower));
        let term = led.map(|(_, report)| report.term).max();
        let leader = reports.iter().find(|(_, report)| report.role() == Role::Leader && Some(report.term) == term);
        self.observe_leader(leader.map(|&(node, report)| (node, report.clone())), elapsed);
        self.state_bytes = None;
        self.running.clear();
        self.damaged.clear();
        let suspicions = reports.iter().map(|(node, report)| (*node, report.suspicion()));
        self.suspected = suspicions.filter(|(_, suspicion)| *suspicion != Suspicion::Unspecified).collect();
        self.quorum = Quorum::of_reports(descriptor.id, reports.iter().map(|(node, report)| (answers[node], *report)));
        let faults = mem::take(&mut self.faults);
        for (node, replica) in &descriptor.replicas {
            // A node that shuts down stops its replicas.
            let Some(status) = answers.get(node).filter(|status| !status.draining) else { continue };
            let report = report_of(reports, *node);
            let is_active = replica.state == ReplicaState::Active;
            let has_stopped = report.is_some_and(|report| report.role() == Role::Stopped);
            if has_stopped || status.disk_stalled || (is_active && report.is_none()) {
                let may_resume = status.disk_full || self.suspected.get(node) == Some(&Suspicion::Retrying);
                let is_permanent = has_stopped && is_active && !may_resume;
                let age = faults.get(&replica.id).map_or(Duration::ZERO, |fault| fault.age + elapsed);
                self.faults.insert(replica.id, Fault { is_permanent, age });
            } else if let Some(report) = report.filter(|report| report.role() != Role::Unspecified) {
                self.state_bytes = self.state_bytes.max(Some(report.state_bytes));
                self.damaged.extend((!report.damage.is_empty()).then_some(*node));
                let silence =
                    leader.filter(|(id, _)| id != node).and_then(|(_, leader)| leader.follower_silence_ms.get(&node.0));
                if report.role() != Role::Candidate && silence.is_none_or(|ms| *ms < MAX_FOLLOWER_SILENCE_MS) {
                    self.running.push(replica.id);
                }
            }
        }
        self.observe_change(descriptor, reports, answers, elapsed);
    }

    fn observe_leader(&mut self, leader: Option<(NodeId, v1::ReplicaStatus)>, elapsed: Duration) {
        let before = mem::replace(&mut self.leader, leader);
        let Some((node, report)) = self.leader.as_mut().filter(|(_, report)| report.statistics.is_none()) else {
            self.statistics_age = Duration::ZERO;
            return;
        };
        self.statistics_age += elapsed;
        let before = before.filter(|(old, _)| *old == *node && self.statistics_age <= MAX_STATISTICS_AGE);
        report.statistics = before.and_then(|(_, old)| old.statistics);
    }

    fn observe_change(
        &mut self,
        descriptor: &GroupDescriptor,
        reports: &Reports,
        answers: &Answers,
        elapsed: Duration,
    ) {
        let before = self.change.take();
        let mut changing = descriptor.nodes_in(ReplicaState::Joining).chain(descriptor.nodes_in(ReplicaState::Leaving));
        let Some(node) = changing.next() else { return };
        let replica = descriptor.replicas[&node];
        let applied_index = report_of(reports, node).map_or(0, |report| report.applied_index);
        let disk_bytes = answers.get(&node).map(|status| status.disk_used_bytes);
        let snapshots = self.leader.iter().flat_map(|(leader, _)| &answers[leader].snapshots);
        let snapshots = snapshots.filter(|one| (one.group_id, one.to_node) == (descriptor.id.0, node.0));
        let sent_bytes = snapshots.map(|one| one.sent_bytes).max().unwrap_or(0);
        let mut change =
            Change { node, replica, applied_index, sent_bytes, disk_bytes, disk_growth: 0, stalled: Duration::ZERO };
        if let Some(before) = before.filter(|before| before.replica == replica) {
            let growth = disk_bytes.zip(before.disk_bytes).map_or(0, |(now, then)| now.saturating_sub(then));
            let expected = self.state_bytes.unwrap_or(0).saturating_mul(MAX_SNAPSHOT_GROWTH);
            let advanced = applied_index > before.applied_index
                || sent_bytes > before.sent_bytes
                || (growth > 0 && before.disk_growth < expected);
            change.applied_index = applied_index.max(before.applied_index);
            change.sent_bytes = sent_bytes.max(before.sent_bytes);
            change.disk_growth = before.disk_growth.saturating_add(growth);
            if !advanced || replica.state == ReplicaState::Leaving {
                let could_advance = self.leader.is_some() || descriptor.founder().is_some();
                change.stalled = before.stalled + if could_advance { elapsed } else { Duration::ZERO };
            }
        }
        self.change = Some(change);
    }

    pub(super) fn is_joining(&self, node: NodeId) -> bool {
        self.change.as_ref().is_some_and(|change| change.node == node && change.replica.state == ReplicaState::Joining)
    }

    /// How long the replica change in `descriptor` has made no progress.
    pub fn stalled(&self, descriptor: &GroupDescriptor) -> Duration {
        let change =
            self.change.as_ref().filter(|change| descriptor.replicas.get(&change.node) == Some(&change.replica));
        change.map_or(Duration::ZERO, |change| change.stalled)
    }

    /// Doubles a wait for each time that the group was joined and split again, so that the two cannot alternate for long.
    pub fn prolong(&self, wait: Duration) -> Duration {
        wait * (1 << self.reversals.min(MAX_REVERSALS))
    }

    pub fn route_work(&self, route: &Route) -> Option<Work> {
        Some(Work::new(self.route_figures(route).load?, self.route_statistics(route)?.write_load?))
    }

    pub fn statistics(&self) -> Option<&v1::GroupStatistics> {
        self.leader.as_ref()?.1.statistics.as_ref()
    }

    /// The statistics of a route, if they cover exactly its keys.
    pub fn route_statistics(&self, route: &Route) -> Option<&v1::RouteStatistics> {
        let routes = &self.statistics()?.routes;
        let found = &routes[routes.binary_search_by(|measured| measured.start.cmp(route.interval.start())).ok()?];
        (found.end.as_ref() == route.interval.end().as_key()).then_some(found)
    }

    pub fn route_figures(&self, route: &Route) -> Figures {
        match self.statistics().zip(self.route_statistics(route)) {
            Some((group, route)) => Figures { bytes: route.bytes, load: route.load.filter(|_| group.complete) },
            None => Figures::default(),
        }
    }
}

fn report_of<'a>(reports: &Reports<'a>, node: NodeId) -> Option<&'a v1::ReplicaStatus> {
    reports.iter().find(|(id, _)| *id == node).map(|(_, report)| *report)
}
