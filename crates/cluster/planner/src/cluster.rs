//! The catalog and the observations, joined into one read-only view for a round.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use drover_catalog::job::{JobPhase, SplitJob};
use drover_catalog::keyspace::KeyspaceState;
use drover_catalog::{
    BalanceMode, Catalog, GroupDescriptor, GroupPlacement, GroupState, NodeEntry, Policy, PolicySetting, ReplicaRole,
    ReplicaState, Route,
};
use drover_types::protocols::Protocol;
use drover_types::{GroupId, NodeId, RouteId, escape};
use drover_wire::proto::v1;
use drover_wire::proto::v1::replica_status::Suspicion;

use crate::Observations;
use crate::cpu::Cpu;
use crate::figures::{Figures, Limits, group_bytes, max_replica_bytes};
use crate::observations::{Attempt, GroupRecord, shortage_wait};
use crate::work::Work;

static UNOBSERVED: LazyLock<GroupRecord> = LazyLock::new(GroupRecord::default);

pub(crate) struct Cluster<'a> {
    pub catalog: &'a Catalog,
    pub policy: &'a Policy,
    pub observations: &'a Observations,
    pub now: Duration,
    /// In id order.
    pub nodes: Vec<Node<'a>>,
    pub groups: BTreeMap<GroupId, Group<'a>>,
    pub routes: BTreeMap<RouteId, &'a Route>,
    pub limits: Limits,
    /// For each route, the load of the transactions that also touch each other route.
    pub links: BTreeMap<RouteId, BTreeMap<RouteId, u64>>,
}

/// A zone's number. A node without one shares its zone with no other.
pub(crate) type Zone = Option<usize>;

/// The position of a zone in `leader_zones`. Lower is better.
pub(crate) type Rank = usize;
/// The rank of every zone that is not listed.
pub(crate) const UNLISTED: Rank = Rank::MAX;

pub(crate) struct Node<'a> {
    pub id: NodeId,
    /// The position in [`Cluster::nodes`].
    pub index: usize,
    pub entry: &'a NodeEntry,
    /// The answer to the last poll.
    pub status: Option<&'a v1::NodeStatus>,
    pub zone: Zone,
    pub rank: Rank,
    pub is_dead: bool,
    pub is_decommissioning: bool,
    /// Whether the node restarted less than `leader_cooldown` ago.
    pub is_warming: bool,
    /// Why the node can take no replica and no leadership.
    pub unfit: Option<&'static str>,
    /// The groups that list the node, in any state.
    pub groups: Vec<GroupId>,
    pub leads: Vec<GroupId>,
    /// The load of the groups that the node leads.
    pub load: Option<u64>,
    /// The [cost](Work::cost) of the groups that it leads or follows.
    pub cost: Option<f64>,
    pub cpu: Option<Cpu>,
    /// The busiest that the CPU has recently been.
    pub peak_percent: u64,
    /// How long the node has been short of CPU.
    pub shortage: Duration,
    /// Whether the node has been half idle for as long as a shortage must last. A shorter gap to a busy node does not show
    /// that requests cost more there: while that node compacts, all clients wait for it.
    pub stays_idle: bool,
    /// Whether the node has been busy since it shed load of which it had no more than its share.
    pub may_be_slow: bool,
}

pub(crate) struct Group<'a> {
    pub id: GroupId,
    catalog: &'a Catalog,
    pub descriptor: &'a GroupDescriptor,
    pub placement: &'a GroupPlacement,
    pub record: &'a GroupRecord,
    pub leader: Option<NodeId>,
    /// The nodes that hold the group once its current change is complete.
    pub members: Vec<NodeId>,
    /// The replicas known to work. A replica that is in neither this list nor the next is unknown.
    pub live: Vec<NodeId>,
    /// The replicas that have stopped or are on dead nodes.
    pub failed: Vec<NodeId>,
    pub routes: Vec<&'a Route>,
    pub figures: Figures,
    pub work: Option<Work>,
    /// The jobs that hold a range which moves from or to the group.
    pub jobs: Vec<&'a SplitJob>,
}

impl<'a> Cluster<'a> {
    pub fn new(catalog: &'a Catalog, policy: &'a Policy, observations: &'a Observations, now: Duration) -> Self {
        let nodes = Vec::new();
        let groups = BTreeMap::new();
        let limits = Limits::of(policy);
        let links = BTreeMap::new();
        let routes = catalog.routes().into_iter().flat_map(|map| map.routes()).map(|route| (route.id, route)).collect();
        let mut cluster = Self { catalog, policy, observations, now, nodes, groups, routes, limits, links };
        let is_current = observations.are_current(now, policy.duration(PolicySetting::Interval));
        let mut zones = BTreeMap::new();
        for entry in catalog.nodes() {
            cluster.add_node(entry, is_current, &mut zones);
        }
        let mut routes: BTreeMap<GroupId, Vec<&Route>> = BTreeMap::new();
        for route in catalog.routes().into_iter().flat_map(|map| map.routes()) {
            routes.entry(route.group).or_default().push(route);
        }
        for descriptor in catalog.groups() {
            let record = observations.groups.get(&descriptor.id).filter(|_| is_current).unwrap_or(&UNOBSERVED);
            cluster.add_group(descriptor, record, routes.remove(&descriptor.id).unwrap_or_default());
        }
        for job in catalog.jobs().filter(|job| job.holds_range()) {
            for id in [job.source, job.target] {
                cluster.groups.entry(id).and_modify(|group| group.jobs.push(job));
            }
            // The target's figures lack the range that is on its way.
            let target = catalog.group(job.target).filter(|_| is_running(job) && !job.is_handed_over());
            for node in target.iter().flat_map(|target| target.replicas.keys()) {
                let index = cluster.node(*node).index;
                cluster.nodes[index].cost = None;
            }
        }
        cluster.limits.bytes = group_bytes(policy, cluster.nodes.iter().filter_map(|node| node.status));
        cluster.add_links();
        cluster
    }

    /// A leader reports a link within its group for both routes. A transaction across groups appears only in the report
    /// of the group that does not have its primary key.
    ///
    /// An adoption links a prefix with its keyspace only until it ends, which is no reason to move either for good.
    fn add_links(&mut self) {
        let Some(keyspaces) = self.catalog.routes().map(|map| map.keyspaces()) else { return };
        let copying = keyspaces.iter().filter(|keyspace| keyspace.state == KeyspaceState::Copying);
        let adoptions: Vec<_> = copying.filter_map(|one| one.fallback().zip(keyspaces.primary(one.id))).collect();
        let adopts = |from: &Route, to: &Route| {
            adoptions.iter().any(|(prefix, primary)| prefix.overlaps(&from.interval) && primary.overlaps(&to.interval))
        };
        for group in self.groups.values() {
            for route in &group.routes {
                for link in group.record.route_statistics(route).iter().flat_map(|statistics| &statistics.links) {
                    let other = self.routes.get(&RouteId(link.route_id));
                    let Some(other) = other.filter(|other| !adopts(route, other) && !adopts(other, route)) else {
                        continue;
                    };
                    *self.links.entry(route.id).or_default().entry(other.id).or_default() += link.load;
                    if other.group != route.group {
                        *self.links.entry(other.id).or_default().entry(route.id).or_default() += link.load;
                    }
                }
            }
        }
    }

    /// The other routes that the route's transactions touch, each with their load.
    pub fn linked(&self, route: RouteId) -> Vec<(&'a Route, u64)> {
        self.links.get(&route).into_iter().flatten().map(|(other, load)| (self.routes[other], *load)).collect()
    }

    /// The load of the route's transactions that also touch another route of `group`.
    pub fn linked_load(&self, route: &Route, group: GroupId) -> u64 {
        self.linked(route.id).iter().filter(|(other, _)| other.group == group).map(|(_, load)| load).sum()
    }

    fn add_node(&mut self, entry: &'a NodeEntry, is_current: bool, zones: &mut BTreeMap<&'a str, usize>) {
        let record = self.observations.nodes.get(&entry.id).filter(|_| is_current);
        let status = record.and_then(|record| record.status());
        let zone = record.and_then(|record| record.last_status.as_ref()).map(|status| status.zone.as_str());
        let index = self.nodes.len();
        let is_dead = record.is_some_and(|record| record.is_dead(self.policy.duration(PolicySetting::DeadAfter)));
        let is_decommissioning = self.catalog.is_decommissioning(entry.id);
        let presence = self.catalog.settings().and_then(|settings| entry.live(self.catalog.clock(), settings));
        let unfit = match status {
            _ if is_decommissioning => Some("is being decommissioned"),
            _ if is_dead => Some("is dead"),
            _ if entry.draining => Some("is drained"),
            None => Some("does not answer"),
            Some(status) if status.draining => Some("is shutting down"),
            Some(status) if status.disk_full => Some("has a full disk"),
            Some(status) if status.disk_stalled => Some("has a stalled disk"),
            Some(status) if status.disk_failing => Some("has a failing disk"),
            Some(_) if presence.is_none() => Some("has sent no recent heartbeat"),
            Some(_) => None,
        };
        let is_young = status.is_some_and(|status| status.uptime_ms < self.policy.get(PolicySetting::LeaderCooldown));
        self.nodes.push(Node {
            id: entry.id,
            index,
            entry,
            status,
            zone: zone.filter(|zone| !zone.is_empty()).map(|zone| *zones.entry(zone).or_insert(index)),
            rank: self.policy.leader_zones.iter().position(|listed| Some(&**listed) == zone).unwrap_or(UNLISTED),
            is_dead,
            is_decommissioning,
            is_warming: is_young && record.is_some_and(|record| record.has_restarted),
            unfit,
            groups: Vec::new(),
            leads: Vec::new(),
            load: status.map(|_| 0),
            cost: status.map(|_| 0.0),
            cpu: status.and_then(Cpu::of),
            peak_percent: record.map_or(0, |record| record.peak_percent()),
            shortage: record.map_or(Duration::ZERO, |record| record.shortage),
            stays_idle: record.is_some_and(|record| record.idle >= shortage_wait(self.policy)),
            may_be_slow: record.is_some_and(|record| record.may_be_slow),
        });
    }

    fn add_group(&mut self, descriptor: &'a GroupDescriptor, record: &'a GroupRecord, routes: Vec<&'a Route>) {
        let id = descriptor.id;
        let placement = self.catalog.placement(descriptor.id);
        let measured = routes.iter().filter_map(|route| record.route_statistics(route)).count();
        let figures = match record.statistics() {
            _ if routes.is_empty() => Figures::ZERO,
            // Otherwise the totals date from before a route changed.
            Some(totals) if measured > 0 && measured == totals.routes.len() => {
                Figures { bytes: totals.bytes, load: totals.load.filter(|_| totals.complete) }
            }
            _ => Figures::default(),
        };
        let writes = if routes.is_empty() { Some(0) } else { record.statistics().and_then(|totals| totals.write_load) };
        let work = figures.load.zip(writes).map(|(load, writes)| Work::new(load, writes));
        let leader =
            record.leader.as_ref().map(|(node, _)| *node).filter(|node| descriptor.replicas.contains_key(node));
        let replaced = placement.replacement.filter(|(new, old)| new != old).map(|(_, old)| old);
        let mut members = Vec::new();
        let mut live = Vec::new();
        let mut failed = Vec::new();
        for (node, replica) in &descriptor.replicas {
            let has_failed = record.faults.get(&replica.id).is_some_and(|fault| {
                let wait = if fault.is_permanent { PolicySetting::Interval } else { PolicySetting::DeadAfter };
                fault.age >= self.policy.duration(wait)
            });
            let index = self.node(*node).index;
            let node = &mut self.nodes[index];
            node.groups.push(id);
            if leader == Some(node.id) {
                node.leads.push(id);
                node.load = node.load.zip(figures.load).map(|(sum, load)| sum.saturating_add(load));
            }
            if replica.state != ReplicaState::Leaving && replaced != Some(node.id) {
                members.push(node.id);
                let own = work.map(|work| if leader == Some(node.id) { work } else { work.replicated() });
                node.cost = node.cost.zip(own).map(|(sum, own)| sum + own.cost());
            }
            if node.is_dead || has_failed {
                failed.push(node.id);
            } else if record.running.contains(&replica.id) {
                live.push(node.id);
            }
        }
        let catalog = self.catalog;
        let jobs = Vec::new();
        self.groups.insert(
            id,
            Group {
                id,
                catalog,
                descriptor,
                placement,
                record,
                leader,
                members,
                live,
                failed,
                routes,
                figures,
                work,
                jobs,
            },
        );
    }

    pub fn find_node(&self, id: NodeId) -> Option<&Node<'a>> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok().map(|index| &self.nodes[index])
    }

    /// The node of a replica.
    pub fn node(&self, id: NodeId) -> &Node<'a> {
        self.find_node(id).expect("the catalog lists the node of every replica")
    }

    /// The groups that list `node`.
    pub fn groups_on(&self, node: &Node) -> impl Iterator<Item = &Group<'a>> {
        node.groups.iter().map(|id| &self.groups[id])
    }

    /// The zones of `nodes`, one entry per node.
    pub fn zones(&self, nodes: &[NodeId], except: Option<NodeId>) -> Zones {
        Zones(nodes.iter().filter(|node| Some(**node) != except).map(|node| self.node(*node).zone).collect())
    }

    /// Whether the rules from [`crate::Rule::Replicas`] on apply to the group.
    pub fn manages(&self, group: &Group) -> bool {
        self.policy.mode() == BalanceMode::Full
            && !group.placement.pinned
            && group.placement.state == GroupState::Active
    }

    /// The load above which the group splits. The default applies only to a leader that does not report its CPU.
    pub fn load_limit(&self, group: &Group) -> Option<u64> {
        let leader = group.leader.and_then(|node| self.node(node).status);
        let applies = self.policy.values.contains_key(&PolicySetting::GroupLoad)
            || leader.is_some_and(|status| status.resources.is_none());
        applies.then(|| self.policy.get(PolicySetting::GroupLoad))
    }

    /// The size of the largest replica that the node should have, if its disk is too small for the derived `group_bytes`.
    pub fn small_disk_limit(&self, node: &Node) -> Option<u64> {
        let is_derived = !self.policy.values.contains_key(&PolicySetting::GroupBytes);
        node.status.map(max_replica_bytes).filter(|limit| is_derived && *limit < self.limits.bytes)
    }

    /// The number of replicas that the group may lose without replacement.
    pub fn surplus(&self, group: &Group) -> usize {
        let surplus = group.members.len().saturating_sub(self.policy.count(PolicySetting::Replicas));
        if self.manages(group) { surplus } else { 0 }
    }

    /// Refuses while a cooldown that began at `since` runs.
    pub fn check_cooldown(&self, since: Option<Duration>, setting: PolicySetting) -> Result<(), String> {
        match since.map(|since| (since + self.policy.duration(setting)).saturating_sub(self.now)) {
            Some(left) if !left.is_zero() => {
                Err(format!("{} ends in {} s", setting.name(), left.as_millis().div_ceil(1_000)))
            }
            _ => Ok(()),
        }
    }

    pub fn check_backoff(&self, attempt: Attempt) -> Result<(), String> {
        self.observations.backoff.check(attempt, self.now, self.policy.duration(PolicySetting::Interval))
    }

    /// Whether the group's replica change has made no progress for `join_timeout`.
    pub fn is_stalled(&self, group: &Group) -> bool {
        group.record.stalled(group.descriptor) >= self.policy.duration(PolicySetting::JoinTimeout)
    }

    /// When a join of the group failed on the node, if that was recently.
    pub fn failed_join(&self, group: &Group, node: NodeId) -> Option<Duration> {
        let is_recent = |at: &Duration| self.now < *at + 3 * self.policy.duration(PolicySetting::JoinTimeout);
        group.record.failed_joins.get(&node).copied().filter(is_recent)
    }
}

impl Group<'_> {
    /// A route key as `drover route list` prints it, such as `[redis]jobs`.
    pub fn label(&self, route_key: &[u8]) -> String {
        let named = self.catalog.routes().map(|map| map.keyspaces()).and_then(|all| {
            all.iter().find_map(|keyspace| {
                let row = route_key.strip_prefix(&all.primary(keyspace.id)?.start()[..])?;
                let protocol = Protocol::of(keyspace.served.as_ref().map(|served| served.protocol.as_str()));
                Some(format!("[{}]{}", keyspace.name, protocol.label(row, escape)))
            })
        });
        named.unwrap_or_else(|| escape(route_key))
    }

    pub fn voters(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.descriptor.nodes_in(ReplicaState::Active)
    }

    pub fn live_voters(&self) -> usize {
        self.voters().filter(|node| self.live.contains(node)).count()
    }

    pub fn joining(&self) -> Option<NodeId> {
        self.descriptor.nodes_in(ReplicaState::Joining).next()
    }

    pub fn is_changing(&self) -> bool {
        self.descriptor.in_change().is_some() || self.placement.replacement.is_some()
    }

    /// Whether a range is being copied from or to the group.
    pub fn is_moving(&self) -> bool {
        self.jobs.iter().any(|job| is_running(job))
    }

    /// Whether the group has no range and none is on its way.
    pub fn is_empty(&self) -> bool {
        self.id != GroupId::DEFAULT && self.routes.is_empty() && self.jobs.is_empty()
    }

    /// Whether the group has a leader, no change in progress and only live, undamaged replicas.
    pub fn is_healthy(&self) -> bool {
        self.leader.is_some()
            && !self.is_changing()
            && self.live.len() == self.members.len()
            && self.record.damaged.is_empty()
            && self.check_undisputed().is_ok()
    }

    /// Whether so many voters have failed that no majority is left.
    pub fn is_lost(&self) -> bool {
        !self.has_majority(|node| !self.failed.contains(node))
    }

    /// Refuses unless the group can commit.
    pub fn check_quorum(&self) -> Result<(), String> {
        if !self.has_majority(|node| self.live.contains(node)) {
            let live = self.live_voters();
            let voters = self.voters().count();
            return Err(format!("group {} has no live majority ({live} of {voters} voters)", self.id));
        }
        self.leader.map(drop).ok_or_else(|| format!("group {} has no leader", self.id))
    }

    /// Refuses unless the group can commit, and its leader can fill a new replica.
    pub fn check_source(&self) -> Result<(), String> {
        self.check_quorum()?;
        match self.leader.filter(|leader| self.record.damaged.contains(leader)) {
            Some(leader) => Err(format!("the leader's replica, on node {leader}, is damaged and cannot be copied")),
            None => Ok(()),
        }
    }

    /// Refuses while the fault of the replica on `node` is a suspicion that may pass, or that half of the voters share.
    /// The cause is then likely to be outside their disks, where a new replica would meet it too.
    pub fn check_evidence(&self, node: NodeId) -> Result<(), String> {
        let suspected = &self.record.suspected;
        let is_minority =
            2 * self.voters().filter(|voter| suspected.contains_key(voter)).count() < self.voters().count();
        match suspected.get(&node) {
            Some(Suspicion::Retrying) if !self.failed.contains(&node) => {
                Err(format!("node {node} is still checking whether the fault passes"))
            }
            Some(_) if !is_minority => Err("the disks of most voters return errors; repair them".to_owned()),
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses while the replicas differ without a majority, because any one of them may be the only correct copy.
    pub fn check_undisputed(&self) -> Result<(), String> {
        match self.record.leader.as_ref().is_some_and(|(_, report)| report.is_disputed) {
            true => Err(format!("the replicas of group {} differ; see `drover health`", self.id)),
            false => Ok(()),
        }
    }

    /// Raft may or may not have removed the leaving voters yet, so a majority with or without them counts.
    fn has_majority(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        let all = self.descriptor.replicas.iter().filter(|(_, replica)| replica.role == ReplicaRole::Voter);
        2 * self.voters().filter(&counts).count() > self.voters().count()
            || 2 * all.clone().filter(|(node, _)| counts(node)).count() > all.count()
    }

    /// The size of a new replica.
    pub fn replica_bytes(&self) -> Result<u64, String> {
        let bytes = self.record.state_bytes.or(self.is_empty().then_some(0));
        bytes.ok_or_else(|| format!("no replica of group {} answers", self.id))
    }

    /// An upper bound on the size of one of the group's routes.
    pub fn route_bytes(&self, route: &Route) -> Result<u64, String> {
        self.record.route_figures(route).bytes.map_or_else(|| self.replica_bytes(), Ok)
    }
}

/// Whether a job advances without an operator.
pub(crate) fn is_running(job: &SplitJob) -> bool {
    job.holds_range() && !job.paused && job.phase != JobPhase::Failed
}

/// The zones of some replicas.
pub(crate) struct Zones(Vec<Zone>);

impl Zones {
    /// The number of replicas in `zone`.
    pub fn sharing(&self, zone: Zone) -> usize {
        self.0.iter().filter(|other| zone.is_some() && **other == zone).count()
    }

    /// The rank of the zone that a replica on `node` would add to these, or [`UNLISTED`] if it adds none.
    pub fn added_rank(&self, node: &Node) -> Rank {
        if self.sharing(node.zone) == 0 { node.rank } else { UNLISTED }
    }

    /// Whether a replica beside these may move for balance: its zones get no more crowded, and no worse for leaders.
    pub fn allow_move(&self, from: &Node, to: &Node) -> bool {
        self.sharing(to.zone) <= self.sharing(from.zone) && self.added_rank(to) <= self.added_rank(from)
    }

    pub fn distinct(&self) -> usize {
        self.0.iter().enumerate().filter(|(n, zone)| zone.is_none() || !self.0[..*n].contains(zone)).count()
    }
}
