//! A simulated cluster: a real catalog, with nodes that elect leaders, copy replicas and run moves after random delays.

mod cpu;
mod invariants;
mod nodes;
mod status;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

pub use cpu::Costs;
use drover_catalog::job::JobOptions;
use drover_catalog::{
    Bootstrap, BootstrapNode, CHANGES_REPLICAS, Catalog, CatalogCommand, CatalogCommandKind as Kind, CatalogSettings,
    MOVES_RANGES, PLANNER_ACTOR, PlacementCommand, PolicySetting, RegisterNode, RequestId, Route, RouteState, Version,
    features,
};
use drover_planner::{Action, Observations, Plan, Rule, Step, Subject, plan};
use drover_types::{End, GroupId, Interval, NodeId, ReplicaId, RouteId, ShardId, StoreId};
use drover_wire::proto::v1;
use rand::SeedableRng;
use rand::rngs::StdRng;
pub use transactions::Flow;

pub const GIB: u64 = 1 << 30;
pub const MINUTE: Duration = Duration::from_secs(60);
/// The number of keys in each of the first routes.
pub const KEYS: usize = 32;

#[derive(Default)]
pub struct Machine {
    pub is_up: bool,
    pub started: Duration,
    pub zone: &'static str,
    pub capacity: u64,
    pub millicores: u64,
    /// How much more CPU time than usual its work takes.
    pub slower_percent: u64,
    /// Disk use besides the voting replicas.
    pub other_bytes: u64,
    /// Whether joins on this node never complete.
    pub is_stuck: bool,
    /// Changes the node's status before the planner sees it.
    pub edit: Option<fn(&mut v1::NodeStatus)>,
}

#[derive(Clone, Copy)]
pub struct Key {
    pub bytes: u64,
    pub load: u64,
}

pub struct World {
    pub catalog: Catalog,
    pub observations: Observations,
    /// The policy's `leader_zones`, one letter each.
    pub leader_zones: &'static str,
    pub machines: BTreeMap<NodeId, Machine>,
    /// Each group's leader, and when its statistics become complete.
    pub leaders: BTreeMap<GroupId, (NodeId, Duration)>,
    pub stopped: BTreeSet<(GroupId, ReplicaId)>,
    pub keys: Vec<Key>,
    /// The share of the load that is writes.
    pub write_percent: u64,
    /// Transactions, which add to the keys' own load.
    pub flows: Vec<Flow>,
    /// The key that sequential inserts have reached.
    pub tail: Option<usize>,
    /// Whether loads are steady enough to offer a split point.
    pub is_steady: bool,
    /// Without these, nodes report no CPU.
    pub costs: Option<Costs>,
    /// The time that a group takes to apply a unit of load, in microseconds.
    pub apply_us: u64,
    pub noise_percent: u64,
    /// The chance that a replica change or a job advances in a round.
    pub speed: f64,
    pub refuses: fn(&Step) -> bool,
    /// The actions that were applied.
    pub log: Vec<Action>,
    pub time: Duration,
    pub term: u64,
    pub rng: StdRng,
    /// The version that the nodes run.
    version: Version,
    term_began: Duration,
    requests: u128,
    /// The time that each group has spent applying.
    apply_times: BTreeMap<GroupId, Duration>,
}

fn key(index: usize) -> Vec<u8> {
    if index == 0 { Vec::new() } else { format!("{index:06}").into_bytes() }
}

impl World {
    /// A cluster in mode `full`. Each group is led by its first node, and each but the first has one route.
    pub fn new(nodes: u64, groups: &[&[u64]]) -> Self {
        let mut world = Self::upgraded(nodes, groups);
        world.set(PolicySetting::Mode, 2);
        // The tests' sizes are scaled to this limit.
        world.set(PolicySetting::GroupBytes, 8 * GIB);
        world
    }

    /// The same with no setting but the mode, so that the planner derives the size of a group.
    pub fn with_derived_sizes(nodes: u64, groups: &[&[u64]]) -> Self {
        let mut world = Self::upgraded(nodes, groups);
        world.set(PolicySetting::Mode, 2);
        world
    }

    /// Like [`World::new`], at a cluster version whose moves can link files.
    pub fn with_links(nodes: u64, groups: &[&[u64]]) -> Self {
        let mut world = Self::at_version(features::LINKED_MOVES, nodes, groups);
        world.set(PolicySetting::Mode, 2);
        world.set(PolicySetting::GroupBytes, 8 * GIB);
        world
    }

    /// A cluster without a policy.
    pub fn upgraded(nodes: u64, groups: &[&[u64]]) -> Self {
        Self::at_version(features::BASELINE, nodes, groups)
    }

    fn at_version(version: Version, nodes: u64, groups: &[&[u64]]) -> Self {
        let ids = (1..).map(GroupId).zip(groups);
        let count = groups.len() - 1;
        let route = |n: usize| {
            let end = if n == count { End::Unbounded } else { End::Key(key(n * KEYS).into()) };
            let id = n as u64;
            let interval = Interval::new(key((n - 1) * KEYS), end).unwrap();
            Route { id: RouteId(id), interval, group: GroupId(id + 1), shard: ShardId(id), state: RouteState::Active }
        };
        let mut world = Self {
            catalog: Catalog::default(),
            observations: Observations::default(),
            leader_zones: "",
            machines: BTreeMap::new(),
            leaders: ids.clone().map(|(id, nodes)| (id, (NodeId(nodes[0]), Duration::ZERO))).collect(),
            stopped: BTreeSet::new(),
            keys: vec![Key { bytes: GIB / KEYS as u64, load: 0 }; count * KEYS],
            write_percent: 0,
            flows: Vec::new(),
            tail: None,
            is_steady: true,
            costs: None,
            apply_us: 0,
            noise_percent: 0,
            speed: 1.0,
            refuses: |_| false,
            log: Vec::new(),
            time: MINUTE,
            term: 1,
            rng: StdRng::seed_from_u64(0),
            version,
            term_began: MINUTE,
            requests: 0,
            apply_times: BTreeMap::new(),
        };
        let node = |n| (NodeId(n), BootstrapNode { address: format!("node-{n}"), admin_address: String::new() });
        world.apply(Kind::Bootstrap(Box::new(Bootstrap {
            settings: CatalogSettings {
                node_ttl_ms: 3_600_000,
                delta_log: 1,
                audit_log: 1,
                request_log: 1,
                ..Default::default()
            },
            routes: (1..=count).map(route).collect(),
            groups: ids.map(|(id, nodes)| (id, nodes.iter().copied().map(NodeId).collect())).collect(),
            nodes: (1..=nodes).map(node).collect(),
        })));
        for node in 1..=nodes {
            world.join(node);
            world.machine(node).started = Duration::ZERO;
        }
        world
    }

    /// Applies a command after advancing catalog time, which otherwise stands still.
    pub fn apply_as(&mut self, actor: &str, after_ms: u64, kind: Kind) {
        self.requests += 1;
        let request_id = RequestId(self.requests.to_be_bytes());
        let now = self.catalog.clock().saturating_add_ms(after_ms);
        let command = CatalogCommand { request_id, actor: actor.to_owned(), now, follower: None, hold: None, kind };
        self.catalog.apply(&command).unwrap_or_else(|refusal| panic!("{command:?}: {refusal}"));
    }

    pub fn apply(&mut self, kind: Kind) {
        self.apply_as("operator", 0, kind);
    }

    pub fn register(&mut self, node: u64, address: u64, after_ms: u64) {
        let request = RegisterNode {
            node: Some(NodeId(node)),
            store: StoreId(u128::from(node).to_be_bytes()),
            address: format!("node-{address}"),
            admin_address: String::new(),
            version: self.version,
            capabilities: [CHANGES_REPLICAS, MOVES_RANGES].map(str::to_owned).into(),
        };
        self.apply_as("node", after_ms, Kind::RegisterNode(request));
    }

    pub fn join(&mut self, node: u64) {
        self.register(node, node, 0);
        self.start(node);
    }

    pub fn machine(&mut self, node: u64) -> &mut Machine {
        self.machines.entry(NodeId(node)).or_insert(Machine {
            capacity: 1_000 * GIB,
            millicores: 1_000,
            ..Machine::default()
        })
    }

    pub fn start(&mut self, node: u64) {
        self.machine(node).started = self.time;
        self.machine(node).is_up = true;
    }

    pub fn kill(&mut self, node: u64) {
        self.machine(node).is_up = false;
    }

    pub fn stop_replica(&mut self, group: u64, node: u64) {
        self.stopped.insert((GroupId(group), self.catalog.group(GroupId(group)).unwrap().replicas[&NodeId(node)].id));
    }

    /// Gives each node the zone named by one letter.
    pub fn zones(&mut self, letters: &'static str) {
        (0..letters.len()).for_each(|n| self.machine(n as u64 + 1).zone = &letters[n..=n]);
    }

    pub fn set(&mut self, setting: PolicySetting, value: u64) {
        self.apply(Kind::Placement(PlacementCommand::SetPolicy { setting, value }));
    }

    pub fn pin(&mut self, group: u64) {
        self.apply(Kind::Placement(PlacementCommand::PinGroup { group: GroupId(group), on: true }));
    }

    pub fn drain(&mut self, node: u64) {
        self.apply(Kind::DrainNode { node: NodeId(node), on: true });
    }

    pub fn decommission(&mut self, node: u64) {
        self.apply(Kind::Placement(PlacementCommand::Decommission { node: NodeId(node), on: true }));
    }

    /// Spreads a load over the keys that a group had at the start.
    pub fn load(&mut self, group: usize, load: u64) {
        self.keys[(group - 2) * KEYS..][..KEYS].iter_mut().for_each(|key| key.load = load / KEYS as u64);
    }

    /// The same for a size.
    pub fn size(&mut self, group: usize, bytes: u64) {
        self.keys[(group - 2) * KEYS..][..KEYS].iter_mut().for_each(|key| key.bytes = bytes / KEYS as u64);
    }

    /// Takes a step as the planner would for a split.
    pub fn take(&mut self, step: Step) {
        let action = Action { rule: Rule::Split, subject: Subject::Cluster, step, reason: "a test".to_owned() };
        self.execute(&Plan { actions: vec![action], blocked: Vec::new() });
        self.run(1);
    }

    pub fn split_off(&mut self, keys: Range<usize>, target: u64) {
        let interval = Interval::new(key(keys.start), End::Key(key(keys.end).into())).unwrap();
        let route = self.catalog.routes().unwrap().route_of(interval.start());
        self.take(Step::Move { route: route.id, interval, source: route.group, target: GroupId(target) });
    }

    pub fn keys_of(&self, interval: &Interval) -> Range<usize> {
        let index = |key: &[u8]| key.iter().fold(0, |index, digit| 10 * index + usize::from(digit - b'0'));
        index(interval.start())..interval.end().as_key().map_or(self.keys.len(), |end| index(end))
    }

    pub fn new_term(&mut self) {
        self.observations = Observations::default();
        self.term_began = self.time;
        self.term += 1;
    }

    pub fn now(&self) -> Duration {
        self.time - self.term_began
    }

    pub fn observe(&mut self) {
        let statuses = self.statuses();
        self.observations.observe(&self.catalog, &statuses, self.now());
    }

    pub fn plan(&self) -> Plan {
        let mut policy = self.catalog.policy().clone();
        policy.leader_zones = self.leader_zones.chars().map(String::from).collect();
        plan(&self.catalog, &policy, &self.observations, self.now())
    }

    /// Applies a plan as the driver does. A refusal by the catalog fails the test.
    pub fn execute(&mut self, plan: &Plan) {
        let command = |action: &Action| action.command(&self.catalog, self.term, JobOptions::default());
        let commands: Vec<_> = plan.actions.iter().map(command).collect();
        let term = self.term;
        for (action, command) in plan.actions.iter().zip(commands) {
            assert_eq!(self.term, term, "{action:?} comes after the end of the term");
            self.check(action);
            let applied = !(self.refuses)(&action.step);
            self.observations.record(action, applied, self.now());
            match action.step {
                _ if !applied => continue,
                Step::TransferLeader { group, to, .. } => self.elect(group, to),
                _ => self.apply_as(PLANNER_ACTOR, 0, command.unwrap()),
            }
            self.log.push(action.clone());
        }
    }

    pub fn round(&mut self) {
        self.advance();
        if self.leaders.contains_key(&GroupId::DEFAULT) {
            self.observe();
            self.execute(&self.plan());
        }
    }

    pub fn run(&mut self, minutes: u32) {
        let end = self.time + minutes * MINUTE;
        while self.time < end {
            self.round();
        }
    }

    /// Runs until the planner has taken one more step of this kind.
    pub fn run_until(&mut self, step: &str) {
        let before = self.count(step);
        let end = self.time + 120 * MINUTE;
        while self.count(step) == before {
            assert!(self.time < end, "no {step}: {:#?}", self.plan());
            self.round();
        }
    }

    /// Runs until the planner has been idle for `minutes`, which must take at most twelve times as long.
    #[track_caller]
    pub fn settle(&mut self, minutes: u32) {
        assert!(self.settles(minutes), "{:#?}", &self.log[self.log.len().saturating_sub(12)..]);
    }

    /// The same, but returns whether the planner became idle.
    pub fn settles(&mut self, minutes: u32) -> bool {
        (0..12).any(|_| {
            let before = self.log.len();
            self.run(minutes);
            self.log.len() == before
        })
    }

    /// The group of each route.
    pub fn owners(&self) -> Vec<u64> {
        self.catalog.routes().unwrap().routes().map(|route| route.group.0).collect()
    }

    /// The number of groups that have routes.
    pub fn data_groups(&self) -> usize {
        BTreeSet::from_iter(self.owners()).len()
    }

    /// Cooldowns must not be what ends an oscillation.
    pub fn hurry(&mut self) {
        self.set(PolicySetting::GroupCooldown, 0);
        self.set(PolicySetting::LeaderCooldown, 0);
        self.set(PolicySetting::MergeAfter, 120_000);
    }

    /// The actions so far and the present obstacles, one on each line.
    pub fn history(&self) -> String {
        let actions = self.log.iter().map(|action| format!("\n  {}: {}", action.step, action.reason));
        actions.chain(self.plan().blocked.iter().map(|blocked| format!("\n  blocked: {}", blocked.reason))).collect()
    }

    pub fn count(&self, step: &str) -> usize {
        self.log.iter().filter(|action| action.step.name() == step).count()
    }

    /// The nodes of each group, such as `123 124`.
    pub fn layout(&self) -> String {
        let groups = self.catalog.groups().map(|group| group.replicas.keys().map(NodeId::to_string).collect());
        groups.collect::<Vec<String>>().join(" ")
    }

    pub fn leader_counts(&self) -> Vec<usize> {
        self.catalog
            .nodes()
            .map(|node| self.leaders.values().filter(|(leader, _)| *leader == node.id).count())
            .collect()
    }

    pub fn replica_counts(&self) -> Vec<usize> {
        self.catalog
            .nodes()
            .map(|node| self.catalog.groups().filter(|group| group.replicas.contains_key(&node.id)).count())
            .collect()
    }

    /// Asserts that something waits for a reason that contains `text`, or that nothing waits if it is empty.
    #[track_caller]
    pub fn assert_blocked(&self, case: &str, text: &str) {
        let blocked = self.plan().blocked;
        let holds =
            if text.is_empty() { blocked.is_empty() } else { blocked.iter().any(|one| one.reason.contains(text)) };
        assert!(holds, "{case}: expected {text:?} in {blocked:#?}");
    }
}

/// The difference between the highest and the lowest count.
pub fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}
