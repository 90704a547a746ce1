//! What one term's planner has seen and done.
//!
//! Timers that lead to an action, such as a node's silence, add up the time between observations. They skip a gap in
//! which the planner did not run. Timers that prevent an action, such as cooldowns, compare instants.

mod apply;
mod backoff;
mod group;
mod node;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use apply::Reading;
pub(crate) use apply::{APPLY_SATURATED_PERCENT, APPLY_SPARE_PERCENT};
pub(crate) use backoff::Attempt;
use backoff::Backoff;
use drover_catalog::job::{JobPhase, MigratorOptions};
use drover_catalog::{Catalog, GroupState, PLANNER_ACTOR, PolicySetting, ReplicaState, Route};
use drover_types::{GroupId, JobId, NodeId, RouteId};
use drover_wire::proto::v1;
pub(crate) use group::GroupRecord;
pub(crate) use node::{NodeRecord, shortage_wait};
use trial::Trial;

use crate::cluster::{Cluster, is_running};
use crate::cpu::{Cpu, SPARE_PERCENT};
use crate::figures::{Figures, GAIN_PERCENT, Limits, MERGE_PERCENT, is_below};
use crate::{Action, Rule, Step, Subject, rules};

/// A gap between observations that exceeds two intervals by this much means that the planner was suspended.
const GAP_MARGIN: Duration = Duration::from_secs(2);
/// A poll that is older than two intervals by this much says nothing about the present.
const STALE_MARGIN: Duration = Duration::from_secs(10);
/// A node with this percentage of another's load sheds some even if the two are equally fast.
const SHARE_PERCENT: u64 = 125;

/// The planner's memory. Create a new one for each term.
#[derive(Debug, Clone, Default)]
pub struct Observations {
    observed: Stopwatch,
    polled: Stopwatch,
    pub(crate) nodes: BTreeMap<NodeId, NodeRecord>,
    pub(crate) groups: BTreeMap<GroupId, GroupRecord>,
    /// The planner's own running jobs.
    pub(crate) jobs: BTreeMap<JobId, JobRecord>,
    /// How long the routes on both sides of a boundary that the planner made have been small and idle.
    pub(crate) cold: BTreeMap<(RouteId, RouteId), Duration>,
    /// How long each route could have been gathered, and each group joined with another.
    pub(crate) joinable: BTreeMap<Subject, Duration>,
    /// The splits for CPU that have not passed their check.
    pub(crate) trials: Vec<Trial>,
    pub(crate) backoff: Backoff,
    /// The settings of the migrator, which runs on the planner's node.
    pub(crate) migrator: MigratorOptions,
}

/// The progress of a move.
#[derive(Debug, Clone)]
pub(crate) struct JobRecord {
    source: GroupId,
    /// The phase and the size of the target's store.
    mark: (JobPhase, Option<u64>),
    pub stalled: Duration,
    pub age: Duration,
}

/// Measures the time in which the planner was running.
#[derive(Debug, Clone, Default)]
struct Stopwatch {
    last: Option<Duration>,
    was_late: bool,
}

impl Stopwatch {
    /// The time since the last call. One long gap counts for nothing. Further ones in a row count in part, so that
    /// slow rounds delay repair but do not prevent it.
    fn lap(&mut self, now: Duration, interval: Duration) -> Duration {
        let gap = now.saturating_sub(self.last.unwrap_or(now));
        self.last = self.last.max(Some(now));
        let limit = 2 * interval + GAP_MARGIN;
        let was_late = mem::replace(&mut self.was_late, gap > limit);
        if self.was_late && !was_late { Duration::ZERO } else { gap.min(limit) }
    }
}

impl Observations {
    /// The memory of a planner on a node whose migrator has these settings.
    pub fn new(migrator: MigratorOptions) -> Self {
        Self { migrator, ..Self::default() }
    }

    /// Adds the catalog's heartbeats and a poll of all nodes. A status with `error` set is a failed poll. `statuses`
    /// is empty if the driver did not poll.
    pub fn observe(&mut self, catalog: &Catalog, statuses: &[v1::NodeStatus], now: Duration) {
        let interval = catalog.policy().duration(PolicySetting::Interval);
        let elapsed = self.observed.lap(now, interval);
        self.nodes.retain(|id, _| catalog.node(*id).is_some());
        self.groups.retain(|id, _| catalog.group(*id).is_some());
        self.backoff.expire(now, interval);
        for entry in catalog.nodes() {
            self.nodes.entry(entry.id).or_default().observe_heartbeat(entry, elapsed);
        }
        if statuses.is_empty() {
            return;
        }
        let elapsed = self.polled.lap(now, interval);
        let answers = statuses.iter().filter(|status| status.error.is_empty());
        let answers: BTreeMap<NodeId, _> = answers.map(|status| (NodeId(status.node_id), status)).collect();
        let answering = catalog.nodes().filter(|entry| answers.contains_key(&entry.id));
        let taken: BTreeMap<&str, NodeId> = answering.map(|entry| (entry.address.as_str(), entry.id)).collect();
        for (id, node) in &mut self.nodes {
            // The catalog gives an address to a second node only after the first one's registration has expired.
            let heir = catalog.node(*id).and_then(|entry| taken.get(&*entry.address));
            let heir = heir.filter(|heir| *heir > id && !answers.contains_key(id));
            node.is_superseded = heir.is_some();
            node.was_wiped = heir.is_some_and(|heir| node.was_wiped || answers[heir].replicas.is_empty());
            node.observe_poll(answers.get(id).copied(), elapsed);
            node.observe_cpu(catalog.policy(), elapsed);
        }
        self.observe_groups(catalog, &answers, elapsed);
        self.observe_apply(catalog, &answers);
        self.observe_jobs(catalog, elapsed);
        self.observe_routes(catalog, elapsed);
        self.observe_departures(catalog);
        let mut trials = mem::take(&mut self.trials);
        trials.retain_mut(|trial| trial.observe(catalog, self, elapsed));
        self.trials = trials;
        self.observe_joinable(catalog, now, elapsed);
    }

    /// A timer stands still while a figure is unknown, as it is after each move.
    fn observe_joinable(&mut self, catalog: &Catalog, now: Duration, elapsed: Duration) {
        let verdicts = rules::joinable(&Cluster::new(catalog, catalog.policy(), self, now));
        let before = mem::take(&mut self.joinable);
        for (subject, is_joinable) in verdicts {
            let known = before.get(&subject).copied();
            let time = match is_joinable {
                Some(holds) => holds.then(|| known.map_or(Duration::ZERO, |time| time + elapsed)),
                None => known,
            };
            self.joinable.extend(time.map(|time| (subject, time)));
        }
    }

    /// A node's CPU says nothing about its future while a range or a replica is leaving it.
    fn observe_departures(&mut self, catalog: &Catalog) {
        for job in catalog.jobs().filter(|job| is_running(job) && !job.is_handed_over()) {
            self.reset_shortage(self.leader(job.source));
        }
        for group in catalog.groups() {
            self.reset_shortage(catalog.placement(group.id).replacement.map(|(_, old)| old));
        }
    }

    fn reset_shortage(&mut self, node: Option<NodeId>) {
        if let Some(record) = node.and_then(|node| self.nodes.get_mut(&node)) {
            record.shortage = Duration::ZERO;
        }
    }

    fn observe_groups(&mut self, catalog: &Catalog, answers: &BTreeMap<NodeId, &v1::NodeStatus>, elapsed: Duration) {
        let mut reports: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
        for (node, status) in answers {
            for replica in &status.replicas {
                reports.entry(GroupId(replica.group_id)).or_default().push((*node, replica));
            }
        }
        for descriptor in catalog.groups() {
            let record = self.groups.entry(descriptor.id).or_default();
            if descriptor.nodes_in(ReplicaState::Active).any(|node| record.is_joining(node)) {
                self.backoff.clear(Attempt::Add(descriptor.id));
            }
            let mut reports = reports.remove(&descriptor.id).unwrap_or_default();
            // A removed replica may go on reporting that it leads.
            reports.retain(|(node, _)| descriptor.replicas.contains_key(node));
            record.observe(descriptor, &reports, answers, elapsed);
            for (follower, ms) in record.leader.iter().flat_map(|(_, leader)| &leader.follower_silence_ms) {
                if let Some(node) = self.nodes.get_mut(&NodeId(*follower)) {
                    node.silence = node.silence.min(Duration::from_millis(*ms));
                }
            }
        }
    }

    /// A move adds entries of its own and changes the load, so both of its groups are measured again after it.
    fn observe_apply(&mut self, catalog: &Catalog, answers: &BTreeMap<NodeId, &v1::NodeStatus>) {
        let running = catalog.jobs().filter(|job| is_running(job));
        let moving: BTreeSet<GroupId> = running.flat_map(|job| [job.source, job.target]).collect();
        for (id, record) in &mut self.groups {
            let reading = record.leader.as_ref().filter(|_| !moving.contains(id)).map(|(node, replica)| Reading {
                leader: (*node, replica.term),
                uptime_ms: answers[node].uptime_ms,
                apply_ms: replica.apply_ms,
            });
            record.apply.observe(reading, shortage_wait(catalog.policy()));
        }
    }

    fn observe_jobs(&mut self, catalog: &Catalog, elapsed: Duration) {
        let mut before = mem::take(&mut self.jobs);
        for job in catalog.jobs().filter(|job| job.actor == PLANNER_ACTOR) {
            let known = before.remove(&job.id);
            if known.is_some() && job.is_handed_over() {
                self.backoff.clear(Attempt::Move(job.source));
            }
            if !job.holds_range() || job.is_handed_over() || job.paused || job.phase == JobPhase::Abandoning {
                continue;
            }
            let mark = (job.phase, self.groups.get(&job.target).and_then(|target| target.state_bytes));
            let age = known.as_ref().map_or(Duration::ZERO, |known| known.age + elapsed);
            let stalled =
                known.filter(|known| known.mark == mark).map_or(Duration::ZERO, |known| known.stalled + elapsed);
            self.jobs.insert(job.id, JobRecord { source: job.source, mark, stalled, age });
        }
    }

    fn observe_routes(&mut self, catalog: &Catalog, elapsed: Duration) {
        let Some(map) = catalog.routes() else { return };
        let targets = catalog.jobs().filter(|job| job.holds_range()).map(|job| job.target);
        let used: BTreeSet<GroupId> = map.routes().map(|route| route.group).chain(targets).collect();
        for (id, record) in &mut self.groups {
            let is_empty = !used.contains(id) && catalog.placement(*id).state == GroupState::Active;
            record.empty = is_empty.then(|| record.empty.map_or(Duration::ZERO, |time| time + elapsed));
        }
        let before = mem::take(&mut self.cold);
        let pairs = map.routes().zip(map.routes().skip(1));
        for (left, right) in pairs.filter(|(_, right)| catalog.is_automatic_boundary(right.interval.start())) {
            let known = before.get(&(left.id, right.id)).copied();
            let time = match self
                .figures(left)
                .plus(self.figures(right))
                .are_below(MERGE_PERCENT, Limits::of(catalog.policy()))
            {
                _ if self.spread_cpu(left, right) => None,
                Some(true) => Some(known.map_or(Duration::ZERO, |time| time + elapsed)),
                Some(false) => None,
                None => known,
            };
            self.cold.extend(time.map(|time| ((left.id, right.id), time)));
        }
    }

    /// Records the outcome of an action. Success starts its cooldowns, and repeated failure delays the next attempt.
    pub fn record(&mut self, action: &Action, applied: bool, now: Duration) {
        let attempt = Attempt::of(&action.step);
        if !applied {
            if self.backoff.fail(attempt, now) > 1
                && let Step::AddReplica { group, node, .. } = action.step
            {
                self.groups.entry(group).or_default().failed_joins.insert(node, now);
            }
            return;
        }
        // Joins and moves have succeeded only once they complete.
        if !matches!(attempt, Attempt::Add(_) | Attempt::Move(_)) {
            self.backoff.clear(attempt);
        }
        if let Step::AbandonJob { job } = action.step
            && let Some(job) = self.jobs.get(&job)
        {
            self.backoff.fail(Attempt::Move(job.source), now);
        }
        match action.step {
            Step::TransferLeader { from, .. } => self.reset_shortage(Some(from)),
            Step::Move { source, .. } => self.reset_shortage(self.leader(source)),
            _ => {}
        }
        self.record_move(action, now);
        for group in action.step.groups() {
            let record = self.groups.entry(group).or_default();
            match (&action.step, action.rule) {
                (Step::TransferLeader { .. }, _) => record.leader_moved = Some(now),
                (Step::AddReplica { .. }, Rule::ReplicaBalance) => record.replica_moved = Some(now),
                (Step::Move { .. } | Step::MoveIntoNeighbour { .. }, rule) if rule >= Rule::UndoSplit => {
                    record.range_moved = Some(now);
                    // A small move can end before the next poll sees it.
                    record.apply = Default::default();
                }
                (Step::RemoveReplica { node, .. }, _) if record.is_joining(*node) => {
                    record.failed_joins.insert(*node, now);
                    self.backoff.fail(Attempt::Add(group), now);
                }
                _ => {}
            }
        }
    }

    fn record_move(&mut self, action: &Action, now: Duration) {
        let (Step::Move { source, target, .. } | Step::MoveIntoNeighbour { source, target, .. }) = action.step else {
            return;
        };
        if action.rule == Rule::UndoSplit {
            // Its trial ends once the range is back, so an abandoned move starts again.
            self.groups.entry(target).or_default().split_undone = Some(now);
        } else {
            // The outcome of an earlier split can no longer be told from that of this move.
            self.trials.retain(|trial| !trial.groups.contains(&source) && !trial.groups.contains(&target));
        }
        if let (Rule::CpuSplit, Step::Move { interval, .. }) = (action.rule, &action.step) {
            let trial = Trial::begin(self, [source, target], interval);
            self.trials.extend(trial);
            let is_slow = self.had_its_share(source, target).unwrap_or(true);
            if let Some(donor) = self.leader(source).and_then(|node| self.nodes.get_mut(&node)) {
                donor.may_be_slow = is_slow;
            }
        }
        match action.rule {
            Rule::UndoSplit | Rule::Gather | Rule::JoinGroups => {
                self.groups.entry(target).or_default().was_joined = true
            }
            Rule::Split | Rule::CpuSplit => {
                let record = self.groups.entry(source).or_default();
                record.reversals += u32::from(mem::take(&mut record.was_joined));
            }
            _ => {}
        }
    }

    /// Whether the leader of `source` has little more load for its cores than that of `target`, or than the average
    /// node. Uneven load then does not explain why it is short of CPU.
    fn had_its_share(&self, source: GroupId, target: GroupId) -> Option<bool> {
        let level = |only: Option<NodeId>| {
            let counts = |node: NodeId| only.is_none_or(|only| only == node);
            let led = self.groups.values().filter(|group| group.leader.as_ref().is_some_and(|(node, _)| counts(*node)));
            let load: u64 = led.filter_map(|group| group.statistics()?.load).sum();
            let cpus = self.nodes.iter().filter(|(id, _)| counts(**id)).filter_map(|(_, node)| Cpu::of(node.status()?));
            load.saturating_mul(1_000).checked_div(cpus.map(|cpu| cpu.limit).sum())
        };
        let other = level(Some(self.leader(target)?))?.max(level(None)?);
        Some(is_below(level(Some(self.leader(source)?))?, SHARE_PERCENT, other))
    }

    /// Whether the last poll is recent enough to act on.
    pub(crate) fn are_current(&self, now: Duration, interval: Duration) -> bool {
        self.polled.last.is_some_and(|at| now.saturating_sub(at) <= 2 * interval + STALE_MARGIN)
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.groups.get(&group)?.leader.as_ref().map(|(node, _)| *node)
    }

    /// Whether merging two routes would move load between busy nodes or groups. On small nodes, or if its requests are
    /// costly, a low load may need both.
    fn spread_cpu(&self, left: &Route, right: &Route) -> bool {
        let leaders: BTreeSet<NodeId> = [left, right].iter().filter_map(|route| self.leader(route.group)).collect();
        let cpus = leaders.iter().filter_map(|node| Cpu::of(self.nodes.get(node)?.status()?));
        let percent: u64 = cpus.map(Cpu::own_percent).sum();
        let matters = |route: &Route| {
            let whole = self.groups.get(&route.group).and_then(|group| group.statistics()?.load);
            self.figures(route).load.zip(whole).is_some_and(|(load, whole)| !is_below(load, GAIN_PERCENT, whole.max(1)))
        };
        let apply: u64 = [left, right].iter().filter_map(|route| self.groups.get(&route.group)?.apply.percent).sum();
        let is_busy = percent >= SPARE_PERCENT || apply >= APPLY_SPARE_PERCENT;
        !left.shares_shard_with(right) && is_busy && (matters(left) || matters(right))
    }

    fn figures(&self, route: &Route) -> Figures {
        self.groups.get(&route.group).map(|group| group.route_figures(route)).unwrap_or_default()
    }
}
