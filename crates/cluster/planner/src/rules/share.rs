//! Decides how much load a node that is short of CPU hands to another.
//!
//! CPU use says when to act, but not how much to move: a group that has any writes waiting proposes entries as fast as
//! it can, so a tenth of the load may take most of the CPU time that all of it would. Nodes therefore aim at shares of
//! the load in proportion to their limits.

use crate::cpu::{Cpu, GAP_PERCENT, SPARE_PERCENT, WIDE_GAP_PERCENT};
use crate::figures::{GAIN_PERCENT, is_below};

/// Nodes within this many points of each other are equally busy.
const NOISE_PERCENT: u64 = 5;

/// An amount of something on some nodes, and their limits in millicores.
#[derive(Debug, Clone, Copy)]
pub(super) struct Level {
    amount: u64,
    limit: u64,
}

impl Level {
    pub fn plus(self, other: Self) -> Self {
        Self { amount: self.amount.saturating_add(other.amount), limit: self.limit + other.limit }
    }

    /// The proportional amount for another limit.
    pub fn at(self, limit: u64) -> u64 {
        self.amount.saturating_mul(limit) / self.limit
    }

    fn excess_over(self, level: Self) -> u64 {
        self.amount.saturating_sub(level.at(self.limit))
    }
}

/// A node's CPU and the load that it leads.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub cpu: Cpu,
    /// Counts for a receiver, because a saturated node also idles briefly, when its clients wait for another.
    pub peak_percent: u64,
    /// See [`Node::stays_idle`](crate::cluster::Node::stays_idle).
    pub stays_idle: bool,
    pub load: u64,
}

impl Share {
    pub fn level(self) -> Level {
        Level { amount: self.load, limit: self.cpu.limit }
    }

    pub fn is_busier_than(self, other: Self) -> bool {
        self.cpu.percent() >= other.peak_percent + GAP_PERCENT
    }

    /// The load to hand to `receiver`, if that is worth a move. `cluster` is the level of all nodes.
    pub fn surplus(self, receiver: Self, cluster: Level) -> Option<u64> {
        let is_worthwhile = |load: &u64| !is_below(*load, GAIN_PERCENT, self.load);
        let by_cpu = || self.surplus_by_cpu(receiver).filter(is_worthwhile);
        Some(self.surplus_by_load(receiver, cluster)).filter(is_worthwhile).or_else(by_cpu)
    }

    /// Whether the node is busy with the load that it leads, and not with other processes or compactions.
    pub fn is_serving(self) -> bool {
        self.cpu.own_percent() >= SPARE_PERCENT && self.cpu.is_due_to(self.load)
    }

    /// The load to hand to a `receiver` that leads less than its share, yet looks as busy. Requests cost less in larger
    /// batches, so it can serve more. `leaders` is the level of the nodes that [serve](Self::is_serving).
    pub fn imbalance(self, receiver: Self, leaders: Level) -> Option<u64> {
        let can_take = receiver.load < leaders.at(receiver.cpu.limit)
            && receiver.cpu.percent() <= self.cpu.percent() + NOISE_PERCENT;
        let load = self.excess(receiver, leaders);
        (self.is_serving() && receiver.is_serving() && can_take && !is_below(load, GAIN_PERCENT, self.load))
            .then_some(load)
    }

    /// Stopping at either node's share saves a second move of the same keys.
    fn excess(self, receiver: Self, cluster: Level) -> u64 {
        let level = self.level();
        let excess = level.excess_over(cluster).min(level.excess_over(level.plus(receiver.level())));
        let deficit = cluster.at(receiver.cpu.limit).saturating_sub(receiver.load);
        if deficit >= (excess / 2).max(self.load / 8) { excess.min(deficit) } else { excess }
    }

    fn surplus_by_load(self, receiver: Self, cluster: Level) -> u64 {
        // A follower's work shrinks once it has to compete, because entries then grow. That of a leader may not.
        let Cpu { limit, busy, own } = receiver.cpu;
        let taken = if receiver.load == 0 { busy.saturating_sub(own) } else { busy };
        self.excess(receiver, cluster).min(self.load_of((limit - taken) * 3 / 4))
    }

    fn surplus_by_cpu(self, receiver: Self) -> Option<u64> {
        let [busy, idle] = [self.cpu, receiver.cpu].map(|cpu| Level { amount: cpu.busy, limit: cpu.limit });
        let is_wide = receiver.stays_idle && self.cpu.percent() >= receiver.peak_percent + WIDE_GAP_PERCENT;
        is_wide.then(|| self.load_of(busy.excess_over(busy.plus(idle))))
    }

    /// The load that this node leads with so many millicores.
    fn load_of(self, millicores: u64) -> u64 {
        self.load.saturating_mul(millicores) / self.cpu.own.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_aims_at_equal_shares_within_the_receivers_spare_cpu() {
        let node = |(busy, load)| Share {
            cpu: Cpu { limit: 1_000, busy, own: busy },
            peak_percent: busy / 10,
            stays_idle: true,
            load,
        };
        // Columns: the receiver's millicores and load, the average load, and what leaves a saturated node with 900/s.
        for (name, receiver, average, expected) in [
            ("one group on three nodes", (400, 0), 300, Some(300)),
            ("on a hundred", (0, 0), 9, Some(450)),
            ("six groups on nine nodes", (0, 0), 600, Some(300)),
            ("a busy follower", (800, 0), 300, Some(300)),
            ("a busy leader", (800, 100), 400, Some(135)),
            ("equal shares", (600, 850), 880, None),
            ("cheaper requests elsewhere", (200, 5_000), 3_000, Some(360)),
        ] {
            assert_eq!(node((1_000, 900)).surplus(node(receiver), node((0, average)).level()), expected, "{name}");
        }
    }
}
