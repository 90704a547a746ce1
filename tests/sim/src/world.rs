//! The main loop of a run: steps the nodes and clients, injects faults, and checks the properties after each tick.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Result, anyhow, ensure};
use drover_coordinator::Replica as Running;
use drover_types::{GroupId, NodeId};
use turmoil::{Builder, Sim};

use crate::clients::{self, Shared};
use crate::history::History;
use crate::machine;
use crate::net::SimulatedNetwork;
use crate::node::{Machine, NODES, name};
use crate::plan::{self, FAULTS_END, Fault, Planned, Trigger, Victim};
use crate::properties::{self, Property, Replica, Tick};
use crate::queue::Queue;
use crate::scenario::Scenario;
use crate::steps::{self, AppliedStep};
use crate::trace::Trace;

/// Maximum length of a run, in simulated time.
const MAX_DURATION: Duration = Duration::from_secs(300);
/// Maximum message latency in the absence of faults.
const MAX_LATENCY: Duration = Duration::from_millis(8);
/// One-way latency of a slow link.
const SLOW_LATENCY: Duration = Duration::from_millis(100);

/// The result of a run.
pub struct RunResult {
    /// The violation or error that ended the run, if any.
    pub verdict: Result<()>,
    /// Elapsed simulated time.
    pub simulated: Duration,
}

/// Runs a seed on this thread, with the nodes' files under `root`. Call at most once per process.
pub fn run(seed: u64, scenario: &Scenario, root: &std::path::Path, trace: &Trace) -> RunResult {
    machine::begin(seed);
    drover_seams::simulate(Arc::new(SimulatedNetwork { trace: trace.clone() }));
    let mut sim = Builder::new()
        .rng_seed(seed)
        .epoch(SystemTime::now())
        .simulation_duration(MAX_DURATION)
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::ZERO)
        .max_message_latency(MAX_LATENCY)
        .tcp_capacity(4_096)
        .enable_random_order()
        .build();
    let machines: Vec<Arc<Machine>> =
        (1..=scenario.nodes()).map(|node| Machine::new(NodeId(node), scenario, seed, root)).collect();
    let history = History::new(trace.clone());
    let has_queue = matches!(scenario, Scenario::Random) && seed.is_multiple_of(2);
    let queue = has_queue.then(|| Queue::new(history.clone(), scenario.healed() + clients::RUN_AFTER_FAULTS));
    for machine in &machines {
        let machine = Arc::clone(machine);
        let queue = queue.clone();
        sim.host(name(machine.node), move || {
            let machine = Arc::clone(&machine);
            let queue = queue.clone();
            async move { machine.run(queue).await.map_err(|error| format!("{error:#}").into()) }
        });
    }
    let shared =
        Shared { seed, scenario: scenario.clone(), history: history.clone(), queue, active_clients: Arc::default() };
    for (name, work) in clients::all(&shared) {
        sim.client(name, async move { work.await.map_err(|error| format!("{error:#}").into()) });
    }
    let (plan, triggers) = match scenario {
        Scenario::Random => (plan::draw(seed), plan::draw_triggers(seed)),
        Scenario::Liveness(episode) => (episode.plan(), Vec::new()),
    };
    let mut world = World {
        sim,
        machines,
        trace: trace.clone(),
        history,
        plan,
        triggers,
        active_faults: Vec::new(),
        loses_log: scenario.loses_log(seed),
        properties: properties::all(scenario, has_queue),
        seen: BTreeMap::new(),
    };
    let verdict = world.run_to_end();
    RunResult { verdict, simulated: world.sim.elapsed() }
}

struct World<'a> {
    sim: Sim<'a>,
    machines: Vec<Arc<Machine>>,
    trace: Trace,
    history: History,
    /// Pending faults, sorted by start time.
    plan: Vec<Planned>,
    /// Triggers that have not fired, sorted by the time they are armed.
    triggers: Vec<Trigger>,
    active_faults: Vec<Planned>,
    /// Whether the next crash loses the log.
    loses_log: bool,
    properties: Vec<Box<dyn Property>>,
    /// The last observed state of each replica.
    seen: BTreeMap<(NodeId, GroupId), Replica>,
}

impl World<'_> {
    fn run_to_end(&mut self) -> Result<()> {
        loop {
            machine::set_elapsed(self.sim.elapsed());
            self.reap_stopped_nodes();
            self.begin_and_end_faults();
            let finished = self.sim.step().map_err(|error| anyhow!("{error}"))?;
            machine::set_elapsed(self.sim.elapsed());
            let (changed, taken) = self.observe();
            let tick = Tick { changed: &changed, events: &self.history.take() };
            for property in &mut self.properties {
                property.check_tick(&tick).map_err(|violation| anyhow!("{}: {violation}", property.name()))?;
            }
            self.fire_triggers(&taken);
            if finished {
                ensure!(!self.machines.iter().any(|machine| machine.is_log_lost()), "a lost log went unnoticed");
                let mut properties = self.properties.iter();
                return properties.try_for_each(|property| {
                    property.check_final().map_err(|violation| anyhow!("{}: {violation}", property.name()))
                });
            }
        }
    }

    fn begin_and_end_faults(&mut self) {
        let now = self.sim.elapsed();
        let (over, on): (Vec<_>, Vec<_>) = self.active_faults.drain(..).partition(|planned| planned.until <= now);
        self.active_faults = on;
        for planned in over {
            self.trace.record(format_args!("healed: {}", planned.fault));
            self.end(planned.fault);
        }
        while let Some(planned) = self.plan.first().copied().filter(|planned| planned.from <= now) {
            self.plan.remove(0);
            self.begin_planned(planned);
        }
    }

    fn begin_planned(&mut self, planned: Planned) {
        // Skip a conflicting fault, because ending one would also end the other.
        if self.active_faults.iter().any(|other| other.fault.conflicts_with(&planned.fault)) {
            return;
        }
        self.trace.record(planned.fault);
        self.begin(planned);
        self.active_faults.push(planned);
    }

    /// Kills the remaining tasks of nodes that have completed a graceful shutdown, and restarts those that ask for it.
    fn reap_stopped_nodes(&mut self) {
        for machine in &self.machines {
            if machine.take_restart() {
                self.trace.record(format_args!("node {} restarts to rejoin", machine.node));
                self.sim.bounce(name(machine.node));
            }
            if let Some(stopped) = machine.take_stopped() {
                self.trace.record(format_args!("node {} has stopped: {stopped:?}", machine.node));
                self.sim.crash(name(machine.node));
            }
        }
    }

    /// Fires the triggers that wait for the given steps.
    fn fire_triggers(&mut self, taken: &[AppliedStep]) {
        let now = self.sim.elapsed();
        for taken in taken {
            let waits = |trigger: &Trigger| trigger.from <= now && now < FAULTS_END && trigger.step == taken.step;
            let Some(at) = self.triggers.iter().position(waits) else { continue };
            let Trigger { victim, kind, duration, .. } = self.triggers.remove(at);
            let group = match victim {
                Victim::Driver => GroupId::DEFAULT,
                Victim::Source => taken.source,
                Victim::Target => taken.target,
            };
            let Some(leader) = self.machines.iter().find_map(|machine| machine.leader(group)) else { continue };
            self.trace.record(format_args!(
                "{} as a range moves from group {} to {}",
                taken.step, taken.source, taken.target
            ));
            self.begin_planned(Planned { from: now, until: now + duration, fault: kind.on(leader) });
        }
    }

    fn begin(&mut self, planned: Planned) {
        match planned.fault {
            Fault::Crash(node) => {
                self.sim.crash(name(node));
                if std::mem::take(&mut self.loses_log) {
                    self.trace.record(format_args!("node {node} loses its log"));
                    self.machine(node).lose_log();
                }
            }
            Fault::Stop(node) => self.machine(node).request_stop(),
            Fault::Isolate(node) => self.others(node).for_each(|other| self.sim.partition(name(node), name(other))),
            Fault::Partition(a, b) => self.sim.partition(name(a), name(b)),
            Fault::PartitionOneWay(from, to) => self.sim.partition_oneway(name(from), name(to)),
            Fault::Hold(a, b) => self.sim.hold(name(a), name(b)),
            Fault::Slow(a, b) => self.sim.set_link_latency(name(a), name(b), SLOW_LATENCY),
            Fault::Stall(node) => self.machine(node).stall_disk(planned.until),
            Fault::Clock(node, ms) => self.machine(node).clock.set_offset(ms),
        }
    }

    fn end(&mut self, fault: Fault) {
        match fault {
            Fault::Crash(node) | Fault::Stop(node) => self.sim.bounce(name(node)),
            Fault::Isolate(node) => self.others(node).for_each(|other| self.sim.repair(name(node), name(other))),
            Fault::Partition(a, b) => self.sim.repair(name(a), name(b)),
            Fault::PartitionOneWay(from, to) => self.sim.repair_oneway(name(from), name(to)),
            Fault::Hold(a, b) => self.sim.release(name(a), name(b)),
            Fault::Slow(a, b) => {
                self.sim.set_link_latency(name(a), name(b), Duration::ZERO);
                self.sim.set_link_max_message_latency(name(a), name(b), MAX_LATENCY);
            }
            // The disk already knows when its stall ends.
            Fault::Stall(_) => {}
            Fault::Clock(node, _) => self.machine(node).clock.set_offset(0),
        }
    }

    fn others(&self, node: NodeId) -> impl Iterator<Item = NodeId> + use<> {
        (1..=NODES).map(NodeId).filter(move |other| *other != node)
    }

    fn machine(&self, node: NodeId) -> &Machine {
        let found = self.machines.iter().find(|machine| machine.node == node);
        found.expect("faults only target existing nodes")
    }

    /// Returns the replicas that applied entries since the last call, and the move steps among those entries.
    fn observe(&mut self) -> (Vec<Replica>, Vec<AppliedStep>) {
        let mut changed = Vec::new();
        let mut taken = Vec::new();
        for machine in &self.machines {
            let Some(directory) = machine.replicas() else { continue };
            for (id, running) in directory.replicas() {
                let Running::Running(group) = running else { continue };
                let fsm = group.fsm();
                let applied = fsm.applied_log_id().borrow().map_or(0, |applied| applied.index);
                let known = self.seen.get(&(machine.node, id));
                if known.is_some_and(|known| known.applied == applied && Arc::ptr_eq(&known.state, &fsm.state())) {
                    continue;
                }
                let catalog = (id == GroupId::DEFAULT).then(|| Arc::clone(&fsm.catalog().borrow()));
                let replica = Replica { node: machine.node, group: id, applied, state: fsm.state(), catalog };
                let before = self.seen.insert((machine.node, id), replica.clone());
                taken.extend(before.into_iter().flat_map(|before| steps::taken(id, &before.state, &replica.state)));
                changed.push(replica);
            }
        }
        (changed, taken)
    }
}
