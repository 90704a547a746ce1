//! Sizes the timestamp ceiling from the election timeouts, so that a failover does not make cluster time jump.
//!
//! A new leader must issue timestamps above the old ceiling. If it did so at once, time would jump and running TTLs
//! would end early, so it waits until its clock has nearly reached that ceiling. To keep the wait short, a leader sets
//! the ceiling only a little more than one election ahead.

use std::time::Duration;

use drover_types::PhysicalMs;

/// How far a failover may move time ahead.
const MAX_JUMP_MS: u64 = 50;
/// How much longer than the fastest election a failover may take.
const MAX_WAIT_MS: u64 = 250;
/// The minimum distance of the ceiling ahead of the time. It covers one renewal interval plus a commit of over 500 ms.
const MIN_AHEAD_MS: u64 = 650;
const MIN_INTERVAL_MS: u64 = 100;
/// The headroom that is left when a renewal begins, if the interval allows it.
const COMMIT_MS: u64 = 700;

/// Settings of the oracle.
#[derive(Debug, Clone)]
pub struct OracleOptions {
    /// The most that any node commits the ceiling ahead of the time, in milliseconds.
    pub ceiling_ahead_ms: u64,
    /// The largest jump that is followed unless a majority's clocks are this close to each other, in milliseconds.
    pub max_clock_step_ms: u64,
    /// The longest interval between renewals of the ceiling.
    pub renew_interval: Duration,
    /// The least time from a leader's last message to the election of another, in milliseconds.
    pub election_ms: u64,
}

impl Default for OracleOptions {
    fn default() -> Self {
        let renew_interval = Duration::from_secs(1);
        Self { ceiling_ahead_ms: 3_000, max_clock_step_ms: 60_000, renew_interval, election_ms: 900 }
    }
}

impl OracleOptions {
    /// How far ahead of the time this node commits the ceiling.
    pub(crate) fn ahead_ms(&self) -> u64 {
        (self.election_ms + MAX_WAIT_MS + MAX_JUMP_MS).max(MIN_AHEAD_MS).min(self.ceiling_ahead_ms)
    }

    /// The time from the start of one renewal to the start of the next.
    pub(crate) fn interval(&self) -> Duration {
        Duration::from_millis(self.ahead_ms().saturating_sub(COMMIT_MS).max(MIN_INTERVAL_MS)).min(self.renew_interval)
    }

    /// A time that the cluster had reached when it committed `ceiling`.
    pub(crate) fn reached(&self, ceiling: PhysicalMs) -> PhysicalMs {
        ceiling.saturating_sub_ms(self.ceiling_ahead_ms)
    }

    /// How long a leader elected at `now` waits before it issues timestamps above the `previous` ceiling. It does not
    /// wait if that ceiling is more than `ceiling_ahead_ms` ahead: cluster time was then already ahead of the clocks,
    /// and the wait could take hours.
    pub(crate) fn wait(&self, previous: PhysicalMs, now: PhysicalMs) -> Duration {
        let lead_ms = previous.unix_ms().saturating_sub(now.unix_ms());
        Duration::from_millis(if lead_ms > self.ceiling_ahead_ms { 0 } else { lead_ms.saturating_sub(MAX_JUMP_MS) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::OracleCore;

    /// The elections of the presets `zone`, `default` and `regions`.
    const ELECTIONS_MS: [u64; 3] = [350, 900, 2_250];

    fn ms(n: u64) -> PhysicalMs {
        PhysicalMs::new(n).unwrap()
    }

    #[test]
    fn a_failover_waits_at_most_250_ms_and_moves_time_by_under_100_ms() {
        for election_ms in ELECTIONS_MS {
            let options = OracleOptions { election_ms, ..OracleOptions::default() };
            // The worst case: the leader fails right after a renewal.
            let previous = OracleCore::new(ms(0)).next_ceiling(ms(10_000), options.ahead_ms(), u64::MAX).0;
            for elected in (10_000 + election_ms..14_000).map(ms) {
                let wait_ms = options.wait(previous, elected).as_millis() as u64;
                let mut core = OracleCore::new(previous);
                let now = elected.saturating_add_ms(wait_ms);
                core.raise_ceiling(core.next_ceiling(elected, options.ahead_ms(), u64::MAX).0);
                let first = core.issue(now, 1).unwrap().physical();
                assert!(wait_ms <= 250 && first < now.saturating_add_ms(100), "{options:?} at {elected:?}");
            }
        }
    }

    #[test]
    fn a_leader_waits_for_the_ceiling_of_an_older_release_but_not_for_clocks_that_were_set_back() {
        let wait = |lead_ms: u64| OracleOptions::default().wait(ms(10_000 + lead_ms), ms(10_000)).as_millis();
        assert_eq!([0, 2_100, 3_600_000].map(wait), [0, 2_050, 0]);
    }

    #[test]
    fn commits_of_500_ms_stall_no_timestamp() {
        for election_ms in ELECTIONS_MS {
            let options = OracleOptions { election_ms, ..OracleOptions::default() };
            let ahead_ms = options.ahead_ms();
            let interval_ms = options.interval().as_millis() as u64;
            let mut core = OracleCore::new(ms(0));
            core.raise_ceiling(ms(10_000 + ahead_ms));
            let mut began = 10_000 + interval_ms;
            for renewal in 0..20 {
                // `zone` is for fast disks, so there only some commits are slow.
                let commit_ms = if election_ms > 500 || renewal % 2 == 0 { 500 } else { 5 };
                assert!(core.wants_ceiling(ms(began), ahead_ms), "{options:?}");
                let ceiling = core.next_ceiling(ms(began), ahead_ms, u64::MAX).0;
                assert_eq!(core.issue(ms(began + commit_ms), 1).unwrap().physical(), ms(began + commit_ms));
                core.raise_ceiling(ceiling);
                began += interval_ms.max(commit_ms);
            }
        }
    }
}
