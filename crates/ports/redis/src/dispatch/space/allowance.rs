//! Bounds what a full database admits without credit, and how far credit may grow it.
//!
//! Each node spends its own share of the cluster's allowance, so no write waits for another node. Over a quota, the
//! cluster's count of the keyspace corrects the node's sums, which miss expiries and the sweeper's work. On a full
//! disk there is no such count, and the levels of the reserve stop the workers instead.

use std::time::{Duration, Instant};

/// The allowance is a tenth of the quota, and at least this much.
const MIN_BYTES: usize = 8 << 20;
/// How far the last write may exceed a node's share, so that a job also fits in a large cluster.
const OVERDRAFT_BYTES: usize = 512 << 10;
const RENEWAL_PERIOD: Duration = Duration::from_secs(60);

/// A part of the allowance. A producer that uses up one leaves the others to the workers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Pool {
    /// Any client's updates. It is half of the allowance, and each other pool is an eighth.
    Updates,
    /// What a worker writes beyond its credit, such as a large result.
    Excess,
    /// Retries that their credit does not cover, as when no node remembers the job. They wait while it is empty.
    Returns,
    /// What workers write between jobs. That data is short-lived, so the pool is renewed.
    Heartbeats,
    Scripts,
}

/// How far a keyspace has grown since it exceeded its quota.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Growth {
    Allowed,
    /// Beyond the allowance and its overdrafts. The pools are closed to all but workers, and scripts start no new jobs.
    Excessive,
    /// Beyond twice the allowance. The workers add more than they remove, so they get no further jobs.
    Runaway,
}

/// What a node knows of a full database.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Shortage {
    pub nodes: usize,
    /// The exceeded quota, and the count that first exceeded it. `None` if only a disk is full.
    pub quota: Option<(u64, u64)>,
    /// The latest count, which is about a second old.
    pub used_bytes: Option<usize>,
}

/// One node's spending since a database became full.
#[derive(Default)]
pub(super) struct Allowance {
    shortage: Shortage,
    spent: [usize; Pool::Scripts as usize + 1],
    /// All growth that this node has admitted or paid for, including that on credit.
    admitted_bytes: usize,
    /// The count from which growth is measured.
    base_bytes: usize,
    renewed: Option<Instant>,
    /// The slack that this node's jobs have paid since the growth became [`Growth::Runaway`].
    pub runaway_slack_bytes: usize,
}

impl Allowance {
    pub fn observe(&mut self, shortage: Shortage, now: Instant) -> Growth {
        if self.shortage.quota != shortage.quota {
            *self = Self::default();
        }
        self.shortage = shortage;
        // Producers overshoot a quota until every node has heard of it. That must not stop the workers, so growth
        // counts only as far as this node's admissions can explain it.
        let unexplained = shortage.used_bytes.unwrap_or(0).saturating_sub(self.admitted_bytes * shortage.nodes);
        self.base_bytes = self.base_bytes.max(unexplained);
        let grown = shortage.used_bytes.map(|used| used.saturating_sub(self.base_bytes));
        let growth = match grown.unwrap_or(0) {
            grown if grown > self.bytes() * 2 => Growth::Runaway,
            grown if grown > self.bytes() / 4 * 5 => Growth::Excessive,
            _ => Growth::Allowed,
        };
        if growth != Growth::Allowed {
            self.spent[Pool::Updates as usize] = self.share(Pool::Updates);
        } else if now >= *self.renewed.get_or_insert(now) + RENEWAL_PERIOD {
            self.spent = self.spent.map(|spent| grown.map_or(spent, |grown| spent.min(grown / shortage.nodes)));
            self.spent[Pool::Heartbeats as usize] = 0;
            self.renewed = Some(now);
        }
        growth
    }

    /// Returns whether the pool could pay.
    pub fn spend(&mut self, pool: Pool, bytes: usize) -> bool {
        let fits = self.fits(pool, bytes);
        self.spent[pool as usize] += if fits { bytes } else { 0 };
        fits
    }

    pub fn fits(&self, pool: Pool, bytes: usize) -> bool {
        let share = self.share(pool);
        let spent = self.spent[pool as usize];
        spent < share && spent + bytes <= share + OVERDRAFT_BYTES
    }

    /// Counts an admitted unit. A small part of what it removed returns to the pools, so they last through a long
    /// drain, and the database still shrinks beside a producer.
    pub fn record(&mut self, grown_bytes: usize, removed_bytes: usize) {
        self.admitted_bytes += grown_bytes;
        self.spent = self.spent.map(|spent| spent.saturating_sub(removed_bytes / 32));
    }

    fn bytes(&self) -> usize {
        MIN_BYTES.max(self.shortage.quota.map_or(0, |(limit, _)| limit as usize / 10))
    }

    fn share(&self, pool: Pool) -> usize {
        self.bytes() / self.shortage.nodes.max(1) / if pool == Pool::Updates { 2 } else { 8 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_admitted_growth_stops_workers_and_only_shrinking_renews_updates() {
        let mut allowance = Allowance::default();
        let start = Instant::now();
        // Each minute: the MiB that this node has admitted on credit, the count, and the MiB of updates that then fit.
        let minutes = [
            (0, 200, Growth::Allowed, 5),
            (0, 210, Growth::Allowed, 0),
            (0, 900, Growth::Allowed, 0),
            (10, 920, Growth::Excessive, 0),
            (10, 940, Growth::Runaway, 0),
            (0, 894, Growth::Allowed, 3),
        ];
        for (minute, (admitted, used, growth, updates)) in (0..).zip(minutes) {
            allowance.record(admitted << 20, 0);
            let shortage = Shortage { nodes: 2, quota: Some((200 << 20, 0)), used_bytes: Some(used << 20) };
            assert_eq!(allowance.observe(shortage, start + RENEWAL_PERIOD * minute), growth, "{minute}");
            assert_eq!((0..99).filter(|_| allowance.spend(Pool::Updates, 1 << 20)).count(), updates, "{minute}");
            allowance.record(updates << 20, 0);
        }
    }
}
