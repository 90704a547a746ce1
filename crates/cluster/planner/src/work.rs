//! What a load costs the nodes, in the CPU time of one read.
//!
//! A read costs only the leader. A write costs every replica, so a split among the same nodes saves none of them
//! anything. The constants come from benchmarks; design record 0056 has the figures.

use std::collections::BTreeMap;
use std::ops::{Add, Mul, Sub};

use drover_types::NodeId;

use crate::cluster::{Cluster, Node};

/// What a write costs each replica.
const WRITE_COST: f64 = 5.0;
/// The extra writes per group of a commit across two groups. It takes four writes, and a commit in one group takes one:
/// (4 - 1) / 2.
pub(crate) const CROSSING_WRITES: f64 = 1.5;

/// Units of load per second.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Work {
    pub reads: f64,
    pub writes: f64,
}

impl Work {
    pub fn new(load: u64, write_load: u64) -> Self {
        Self { reads: load.saturating_sub(write_load) as f64, writes: write_load as f64 }
    }

    /// The extra work of each of two groups if `load` of their transactions cross between them.
    pub fn crossing(load: u64) -> Self {
        Self { reads: 0.0, writes: CROSSING_WRITES * load as f64 }
    }

    /// The part of this work that `load` of its units do.
    pub fn part(self, load: u64) -> Self {
        self * (load as f64 / (self.reads + self.writes).max(1.0))
    }

    /// A follower's part of a group's work.
    pub fn replicated(self) -> Self {
        Self { reads: 0.0, ..self }
    }

    pub fn cost(self) -> f64 {
        self.reads + WRITE_COST * self.writes
    }
}

impl Add for Work {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { reads: self.reads + other.reads, writes: self.writes + other.writes }
    }
}

impl Sub for Work {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { reads: self.reads - other.reads, writes: self.writes - other.writes }
    }
}

impl Mul<f64> for Work {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self { reads: self.reads * factor, writes: self.writes * factor }
    }
}

/// Whether a split takes more work off a group than its `crossing` transactions add to the two groups. It divides
/// `load`, of which `write_load` is writes, into `part` and the rest.
pub fn split_pays(load: u64, write_load: u64, part: u64, crossing: u64) -> bool {
    let gain = Work::new(load, write_load).part(part.min(load.saturating_sub(part)));
    crossing == 0 || 2.0 * Work::crossing(crossing).cost() < gain.cost()
}

/// How a move would change the cost on each node.
#[derive(Default)]
pub(crate) struct Shift(BTreeMap<NodeId, f64>);

impl Shift {
    /// Adds work to a group. The work may be negative.
    pub fn add(&mut self, members: &[NodeId], leader: NodeId, work: Work) {
        for node in members {
            *self.0.entry(*node).or_default() += if *node == leader { work } else { work.replicated() }.cost();
        }
    }

    pub fn nodes<'a>(&self, cluster: &'a Cluster<'a>) -> Vec<(&'a Node<'a>, f64)> {
        self.0.iter().map(|(node, change)| (cluster.node(*node), *change)).collect()
    }
}

impl Node<'_> {
    /// The node's cost for each millicore of its limit, after a change.
    pub fn level_with(&self, change: f64) -> Option<f64> {
        Some((self.cost? + change) / self.cpu?.limit as f64)
    }

    /// How busy its own process would be after a change, in percent, if work takes the CPU time that it does on `model`.
    pub fn percent_with(&self, change: f64, model: &Node) -> Option<u64> {
        let millicores = change * model.cpu?.own as f64 / model.cost?.max(1.0);
        Some(self.cpu?.own_percent_with(millicores as u64))
    }
}
