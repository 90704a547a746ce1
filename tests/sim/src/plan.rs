//! The fault schedule, generated from the seed before the run starts.

use std::fmt;
use std::time::Duration;

use drover_types::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::node::NODES;
use crate::steps::Step;

/// Earliest time of a fault. The cluster has bootstrapped by then.
pub const FAULTS_START: Duration = Duration::from_secs(6);
/// Length of the period in which faults start.
const FAULT_PERIOD: Duration = Duration::from_secs(24);

/// A temporary fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The process crashes and loses all non-durable state.
    Crash(NodeId),
    /// The process shuts down gracefully, and is killed if it is still running when the fault ends.
    Stop(NodeId),
    /// Messages between the node and all others are lost.
    Isolate(NodeId),
    /// Messages between two nodes are lost.
    Partition(NodeId, NodeId),
    /// Messages from the first node to the second are lost.
    PartitionOneWay(NodeId, NodeId),
    /// Messages between two nodes are delivered late.
    Hold(NodeId, NodeId),
    /// The link between two nodes has a round trip of 200 ms.
    Slow(NodeId, NodeId),
    /// No write to the node's Raft log completes.
    Stall(NodeId),
    /// The node's wall clock is offset by this many milliseconds.
    Clock(NodeId, i64),
}

impl Fault {
    /// Returns whether two faults affect the same process, disk, clock or link, so that ending one would end both.
    pub fn conflicts_with(&self, other: &Fault) -> bool {
        match (self, other) {
            (Fault::Crash(a) | Fault::Stop(a), Fault::Crash(b) | Fault::Stop(b))
            | (Fault::Stall(a), Fault::Stall(b))
            | (Fault::Clock(a, _), Fault::Clock(b, _)) => a == b,
            _ => self.links().iter().any(|link| other.links().contains(link)),
        }
    }

    /// Returns the links that the fault affects.
    fn links(&self) -> Vec<(NodeId, NodeId)> {
        match self {
            Fault::Crash(_) | Fault::Stop(_) | Fault::Stall(_) | Fault::Clock(..) => Vec::new(),
            Fault::Partition(a, b) | Fault::PartitionOneWay(a, b) | Fault::Hold(a, b) | Fault::Slow(a, b) => {
                vec![(*a.min(b), *a.max(b))]
            }
            Fault::Isolate(node) => {
                let others = (1..=NODES).map(NodeId).filter(|other| other != node);
                others.map(|other| (*node.min(&other), *node.max(&other))).collect()
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Crash(node) => write!(f, "crash of node {node}"),
            Fault::Stop(node) => write!(f, "stop of node {node}"),
            Fault::Isolate(node) => write!(f, "node {node} is isolated"),
            Fault::Partition(a, b) => write!(f, "nodes {a} and {b} are partitioned"),
            Fault::PartitionOneWay(a, b) => write!(f, "messages from node {a} to node {b} are dropped"),
            Fault::Hold(a, b) => write!(f, "messages between nodes {a} and {b} are delayed"),
            Fault::Slow(a, b) => write!(f, "the link between nodes {a} and {b} is slow"),
            Fault::Stall(node) => write!(f, "the disk of node {node} is stalled"),
            Fault::Clock(node, ms) => write!(f, "the clock of node {node} is skewed by {ms} ms"),
        }
    }
}

/// A scheduled fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Planned {
    /// Start time.
    pub from: Duration,
    /// End time.
    pub until: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

/// The group whose leader a triggered fault targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    /// The default group, whose leader drives the move.
    Driver,
    /// The move's source group.
    Source,
    /// The move's target group.
    Target,
}

/// The kind of fault that a trigger injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// See [`Fault::Crash`].
    Crash,
    /// See [`Fault::Isolate`].
    Isolate,
    /// See [`Fault::Hold`]. The peer is the node this many ids after the victim, wrapping around.
    Hold(u64),
}

impl FaultKind {
    /// Returns the fault with `node` as its victim.
    pub fn on(self, node: NodeId) -> Fault {
        match self {
            FaultKind::Crash => Fault::Crash(node),
            FaultKind::Isolate => Fault::Isolate(node),
            FaultKind::Hold(offset) => Fault::Hold(node, NodeId((node.0 + offset - 1) % NODES + 1)),
        }
    }
}

/// Injects a fault when a move reaches a given step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trigger {
    /// When the trigger is armed.
    pub from: Duration,
    /// The step that fires the trigger.
    pub step: Step,
    /// The leader to target.
    pub victim: Victim,
    /// The fault to inject.
    pub kind: FaultKind,
    /// The fault's duration.
    pub duration: Duration,
}

/// No fault starts at or after this time.
pub const FAULTS_END: Duration = Duration::from_secs(FAULTS_START.as_secs() + FAULT_PERIOD.as_secs());

/// Generates a run's triggers, sorted by the time they are armed.
pub fn draw_triggers(seed: u64) -> Vec<Trigger> {
    let mut random = StdRng::seed_from_u64(seed ^ 0x00a3_b057);
    let mut at = FAULTS_START;
    let mut triggers = Vec::new();
    loop {
        at += Duration::from_millis(random.random_range(500..6_000));
        if at >= FAULTS_END {
            return triggers;
        }
        let step = Step::ALL[random.random_range(0..Step::ALL.len())];
        let victim = match random.random_range(0..4) {
            0..2 => Victim::Driver,
            2 => Victim::Source,
            _ => Victim::Target,
        };
        let kind = match random.random_range(0..4) {
            0 => FaultKind::Crash,
            1 => FaultKind::Isolate,
            _ => FaultKind::Hold(random.random_range(1..NODES)),
        };
        triggers.push(Trigger {
            from: at,
            step,
            victim,
            kind,
            duration: Duration::from_millis(random.random_range(100..3_000)),
        });
    }
}

/// Generates a run's scheduled faults, sorted by start time.
pub fn draw(seed: u64) -> Vec<Planned> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut plan = Vec::new();
    let mut at = FAULTS_START;
    // Some runs have few faults and some have many.
    let pause_ms = random.random_range(400..4_000);
    loop {
        at += Duration::from_millis(random.random_range(pause_ms / 4..pause_ms * 2));
        if at >= FAULTS_END {
            return plan;
        }
        let one = NodeId(random.random_range(1..=NODES));
        let other = NodeId((one.0 + random.random_range(0..NODES - 1)) % NODES + 1);
        let (fault, longest_ms) = match random.random_range(0..16) {
            0..4 => (Fault::Crash(one), 3_000),
            10..12 => (Fault::Stop(one), 5_000),
            4..6 => (Fault::Isolate(one), 4_000),
            6 => (Fault::Partition(one, other), 4_000),
            7 => (Fault::PartitionOneWay(one, other), 3_000),
            8..10 => (Fault::Hold(one, other), 1_500),
            12 => (Fault::Slow(one, other), 6_000),
            13 => (Fault::Stall(one), 6_000),
            _ => (Fault::Clock(one, random.random_range(-20_000..20_000)), 6_000),
        };
        let until = at + Duration::from_millis(random.random_range(50..longest_ms));
        plan.push(Planned { from: at, until, fault });
    }
}

/// All faults have ended by this time, for any seed.
pub const ALL_HEALED: Duration = Duration::from_secs(36);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_deterministic_and_end_in_time() {
        let mut crashes = 0;
        for seed in 0..200 {
            let plan = draw(seed);
            assert_eq!(plan, draw(seed));
            assert!(plan.is_sorted_by_key(|planned| planned.from));
            for Planned { from, until, fault } in &plan {
                assert!(FAULTS_START <= *from && from < until && *until <= ALL_HEALED, "{seed}: {fault}");
                let nodes = match fault {
                    Fault::Crash(node)
                    | Fault::Stop(node)
                    | Fault::Isolate(node)
                    | Fault::Stall(node)
                    | Fault::Clock(node, _) => vec![node],
                    Fault::Partition(a, b) | Fault::PartitionOneWay(a, b) | Fault::Hold(a, b) | Fault::Slow(a, b) => {
                        vec![a, b]
                    }
                };
                assert!(nodes.iter().all(|node| (1..=NODES).contains(&node.0)), "{fault}");
                assert!(nodes.len() < 2 || nodes[0] != nodes[1], "{fault}");
                crashes += usize::from(matches!(fault, Fault::Crash(_)));
            }
        }
        assert!(crashes > 200);
    }

    #[test]
    fn triggers_are_deterministic_and_target_valid_nodes() {
        for seed in 0..200 {
            let triggers = draw_triggers(seed);
            assert_eq!(triggers, draw_triggers(seed));
            assert!(!triggers.is_empty() && triggers.is_sorted_by_key(|trigger| trigger.from));
            for trigger in triggers {
                assert!(FAULTS_END + trigger.duration <= ALL_HEALED);
                for node in (1..=NODES).map(NodeId) {
                    if let Fault::Hold(one, other) = trigger.kind.on(node) {
                        assert!(one == node && one != other && (1..=NODES).contains(&other.0), "{trigger:?}");
                    }
                }
            }
        }
    }
}
