//! The two kinds of run: random faults during moves, and one long fault that a majority must outlive.

use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use drover_types::NodeId;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::node::NODES;
use crate::plan::{ALL_HEALED, FAULTS_START, Fault, Planned};

/// How long the majority must serve without a failure, after its recovery time.
const OBSERVATION: Duration = Duration::from_secs(6);

/// The data groups fall asleep within a pause of this length.
pub const SLEEP_PAUSE: Duration = Duration::from_secs(4);

/// What a run does.
#[derive(Debug, Clone)]
pub enum Scenario {
    /// Overlapping faults from [`crate::plan`], while ranges and replicas move.
    Random,
    /// One fault, on five nodes that each hold every group.
    Liveness(Episode),
}

impl Scenario {
    /// Returns the number of nodes.
    pub fn nodes(&self) -> u64 {
        match self {
            Scenario::Random => NODES,
            Scenario::Liveness(episode) => episode.nodes.len() as u64,
        }
    }

    /// Whether the first node to crash also loses its Raft log, and the planner repairs that.
    pub fn loses_log(&self, seed: u64) -> bool {
        matches!(self, Scenario::Random) && seed.is_multiple_of(7)
    }

    /// Whether a client watches a range of many parts, on nodes with the smallest watch index.
    pub fn watches(&self, seed: u64) -> bool {
        matches!(self, Scenario::Random) && seed % 6 == 1
    }

    /// Returns the time by which all faults have ended.
    pub fn healed(&self) -> Duration {
        match self {
            Scenario::Random => ALL_HEALED,
            Scenario::Liveness(episode) => episode.must_serve().end,
        }
    }
}

/// A fault that leaves a connected, healthy majority. One node leads every group when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LivenessFault {
    /// Every link has a round trip of 200 ms.
    SlowLinks,
    /// The leader's links have a round trip of 200 ms.
    SlowLeader,
    /// One node is down, and the leader reaches only one of the other three.
    MinorityLeader,
    /// The leader can send but receives nothing.
    DeafLeader,
    /// Two majorities share one node.
    Bridge,
    /// The leader's disk stalls, and writes to one group fill its log queue.
    StalledDisk,
}

/// A [`LivenessFault`] with its time and nodes.
#[derive(Debug, Clone)]
pub struct Episode {
    /// The fault.
    pub fault: LivenessFault,
    /// When it starts.
    pub from: Duration,
    /// The nodes by role, starting with the leader.
    pub nodes: [NodeId; 5],
    /// How long the clients pause before it. With even seeds, the fault hits sleeping groups.
    pause: Duration,
}

impl Episode {
    /// Draws the start time and the roles.
    pub fn draw(fault: LivenessFault, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut nodes = [1, 2, 3, 4, 5].map(NodeId);
        nodes.shuffle(&mut random);
        let pause = if seed.is_multiple_of(2) { SLEEP_PAUSE } else { Duration::ZERO };
        Self { fault, from: FAULTS_START + pause + Duration::from_millis(random.random_range(0..1_000)), nodes, pause }
    }

    /// Returns the period from the guaranteed recovery to the end of the fault.
    pub fn must_serve(&self) -> Range<Duration> {
        let recovered = self.from + Duration::from_secs(if self.fault == LivenessFault::StalledDisk { 10 } else { 5 });
        recovered..recovered + OBSERVATION
    }

    /// Returns the period in which the workloads and samplers pause. A write to a full log queue blocks its group's
    /// Raft task, which would cause a failover even if the node never noticed that its disk is stalled.
    pub fn idle(&self) -> Range<Duration> {
        match self.fault {
            LivenessFault::StalledDisk => {
                self.from - self.pause.max(Duration::from_millis(500))..self.from + Duration::from_secs(4)
            }
            _ => self.from - self.pause..self.from + self.pause / 2,
        }
    }

    /// Returns the nodes that belong to a connected, healthy majority.
    pub fn majority(&self) -> &[NodeId] {
        match self.fault {
            LivenessFault::SlowLinks | LivenessFault::SlowLeader | LivenessFault::Bridge => &self.nodes,
            LivenessFault::MinorityLeader => &self.nodes[1..4],
            LivenessFault::DeafLeader | LivenessFault::StalledDisk => &self.nodes[1..],
        }
    }

    /// Returns the fault schedule.
    pub fn plan(&self) -> Vec<Planned> {
        let [leader, a, b, c, d] = self.nodes;
        let faults = match self.fault {
            LivenessFault::SlowLinks => {
                let pairs = self.nodes.into_iter().flat_map(|one| self.nodes.map(|other| (one, other)));
                pairs.filter(|(one, other)| one < other).map(|(one, other)| Fault::Slow(one, other)).collect()
            }
            LivenessFault::SlowLeader => [a, b, c, d].map(|node| Fault::Slow(leader, node)).to_vec(),
            LivenessFault::MinorityLeader => {
                vec![Fault::Crash(d), Fault::Partition(leader, b), Fault::Partition(leader, c)]
            }
            LivenessFault::DeafLeader => [a, b, c, d].map(|node| Fault::PartitionOneWay(node, leader)).to_vec(),
            LivenessFault::Bridge => [leader, a].map(|one| [c, d].map(|other| Fault::Partition(one, other))).concat(),
            LivenessFault::StalledDisk => vec![Fault::Stall(leader)],
        };
        faults.into_iter().map(|fault| Planned { from: self.from, until: self.must_serve().end, fault }).collect()
    }
}
