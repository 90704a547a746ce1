//! Describes the network faults between nodes. Several nemeses can inject faults concurrently. Each uses its own name
//! and heals only its own faults.

use std::collections::{BTreeMap, BTreeSet};

/// A set of blocked links, as (sender, receiver).
pub type Cut = BTreeSet<(u64, u64)>;

/// A kind of packet fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoiseKind {
    /// Drops packets.
    Loss,
    /// Resets the connection.
    Reset,
    /// Delays each packet by a random time, which reorders them.
    Delay {
        /// The maximum delay, in milliseconds.
        max_ms: u32,
    },
    /// Delays all packets to and from the node by a fixed time, preserving their order.
    Lag {
        /// The delay, in milliseconds.
        ms: u32,
    },
}

/// A fault that affects the packets that a node receives from other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Noise {
    /// The receiving node.
    pub node: u64,
    /// The kind of fault.
    pub kind: NoiseKind,
    /// The share of affected packets, in thousandths.
    pub permille: u32,
}

/// All active faults, by owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Faults {
    cuts: BTreeMap<String, Cut>,
    noise: BTreeMap<String, Vec<Noise>>,
}

impl Faults {
    /// Sets the links that `owner` blocks.
    pub fn cut(&mut self, owner: &str, pairs: Cut) {
        self.cuts.insert(owner.to_owned(), pairs);
    }

    /// Sets the packet faults of `owner`.
    pub fn disturb(&mut self, owner: &str, noise: Vec<Noise>) {
        self.noise.insert(owner.to_owned(), noise);
    }

    /// Removes the faults of `owner`.
    pub fn heal(&mut self, owner: &str) {
        self.cuts.remove(owner);
        self.noise.remove(owner);
    }

    /// Returns only the faults of `owner`.
    pub fn only(&self, owner: &str) -> Faults {
        let cuts = self.cuts.iter().filter(|(name, _)| *name == owner);
        let noise = self.noise.iter().filter(|(name, _)| *name == owner);
        Faults {
            cuts: cuts.map(|(name, cut)| (name.clone(), cut.clone())).collect(),
            noise: noise.map(|(name, noise)| (name.clone(), noise.clone())).collect(),
        }
    }

    /// Removes all faults.
    pub fn heal_all(&mut self) {
        *self = Self::default();
    }

    /// Whether the link from `from` to `to` is blocked.
    pub fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cuts.values().any(|cut| cut.contains(&(from, to)))
    }

    /// Returns the nodes whose packets cannot reach `receiver`.
    pub fn blocked_senders(&self, receiver: u64) -> BTreeSet<u64> {
        self.cuts.values().flatten().filter(|(_, to)| *to == receiver).map(|(from, _)| *from).collect()
    }

    /// Returns the minimum and maximum delay of packets to a node, in milliseconds.
    pub fn delay_at(&self, node: u64) -> (u32, u32) {
        let delay = |noise: Noise| match noise.kind {
            NoiseKind::Delay { max_ms } => (0, max_ms),
            NoiseKind::Lag { ms } => (ms, ms),
            NoiseKind::Loss | NoiseKind::Reset => (0, 0),
        };
        let longer = |one: (u32, u32), other: (u32, u32)| (one.0.max(other.0), one.1.max(other.1));
        self.noise_at(node).into_iter().map(delay).fold((0, 0), longer)
    }

    /// Returns the faults that affect packets to a node.
    pub fn noise_at(&self, node: u64) -> Vec<Noise> {
        self.noise.values().flatten().filter(|noise| noise.node == node).copied().collect()
    }
}

/// Returns all links between the two sides, in both directions.
pub fn halves(one: &[u64], other: &[u64]) -> Cut {
    let pairs = one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b)));
    pairs.filter(|(a, b)| a != b).flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

/// Returns a cut that leaves each node connected only to its neighbours in a ring. With five nodes, each sees a
/// different majority.
pub fn ring(nodes: &[u64]) -> Cut {
    let count = nodes.len();
    let reach = (count / 2) / 2;
    let mut cut = Cut::new();
    for (i, a) in nodes.iter().enumerate() {
        for (j, b) in nodes.iter().enumerate() {
            let distance = i.abs_diff(j).min(count - i.abs_diff(j));
            if distance > reach.max(1) {
                cut.insert((*a, *b));
            }
        }
    }
    cut
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healing_one_owner_keeps_the_faults_of_others() {
        let mut faults = Faults::default();
        faults.cut("a", halves(&[1], &[2, 3]));
        faults.cut("b", Cut::from([(2, 1)]));
        assert!(faults.is_cut(1, 2) && faults.is_cut(2, 1) && faults.is_cut(3, 1) && !faults.is_cut(2, 3));
        faults.heal("a");
        assert!(!faults.is_cut(1, 2) && faults.is_cut(2, 1));
        assert_eq!(faults.blocked_senders(1), BTreeSet::from([2]));
        faults.heal("b");
        assert_eq!(faults, Faults::default());
    }

    #[test]
    fn each_node_in_a_ring_of_five_reaches_a_bare_majority() {
        let nodes = [1, 2, 3, 4, 5];
        let cut = ring(&nodes);
        for node in nodes {
            let reachable = nodes.iter().filter(|other| !cut.contains(&(**other, node))).count();
            assert_eq!(reachable, 3, "node {node}: {cut:?}");
        }
        assert!(cut.iter().all(|(a, b)| cut.contains(&(*b, *a))));
    }
}
