//! Decides, from a transaction's conflicts so far, whether it runs again and reserves its keys. Does no I/O.

use std::time::Duration;

/// Conflicts after which a transaction counts as starved.
const STARVED_AFTER: u32 = 3;
/// Each reserved run gets this much more time than the one before.
const LEASE_STEP: Duration = Duration::from_millis(100);

/// The runs of one transaction that ended in a conflict.
#[derive(Debug, Default)]
pub(crate) struct Conflicts {
    pub runs: u32,
    /// The duration of the fastest run.
    shortest: Duration,
    /// The duration of the slowest run without a reservation. A reserved run may have waited for its own lease.
    longest: Duration,
    reserved_runs: u32,
}

impl Conflicts {
    pub fn record(&mut self, took: Duration, reserved: bool) {
        self.shortest = if self.runs == 0 { took } else { self.shortest.min(took) };
        self.runs += 1;
        match reserved {
            true => self.reserved_runs += 1,
            false => self.longest = self.longest.max(took),
        }
    }

    /// Whether another run is worth starting. A commit that the deadline interrupts has an unknown outcome, which is
    /// worse than a conflict. A few runs say little about the next one: they may have waited for a failover.
    pub fn has_time(&self, remaining: Duration) -> bool {
        remaining > if self.runs >= STARVED_AFTER { self.shortest * 2 } else { Duration::ZERO }
    }

    /// The lease for the next run, if it needs a reservation. A slow transaction reserves early, while the `remaining`
    /// time still allows a run.
    pub fn lease(&self, remaining: Duration) -> Option<Duration> {
        let is_starved = self.runs >= STARVED_AFTER || (self.runs > 1 && remaining < self.shortest * 4);
        is_starved.then(|| self.longest * 2 + LEASE_STEP * (self.reserved_runs + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_reserves_after_three_conflicts_or_when_time_is_short() {
        let ms = Duration::from_millis;
        let mut conflicts = Conflicts::default();
        conflicts.record(ms(30), false);
        conflicts.record(ms(10), false);
        assert_eq!([40, 39].map(|remaining| conflicts.lease(ms(remaining))), [None, Some(ms(160))]);
        conflicts.record(ms(20), false);
        assert_eq!(conflicts.lease(ms(9_000)), Some(ms(160)));
        conflicts.record(ms(170), true);
        assert_eq!(conflicts.lease(ms(9_000)), Some(ms(260)));
        assert!(conflicts.has_time(ms(21)) && !conflicts.has_time(ms(20)));
    }
}
