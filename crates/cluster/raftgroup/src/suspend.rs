//! Detects machine suspension. The clock that measures Raft's lease stops during a suspension, so a resumed leader
//! would otherwise trust a lease that expired long ago on the voters.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::time::ClockId;
use parking_lot::Mutex;

/// An increase in the clock lead above this counts as a suspension. Reading two clocks takes far less time.
const TOLERANCE: Duration = Duration::from_millis(5);

/// The state of the detector, which reads no clock itself.
#[derive(Debug)]
struct Observation {
    /// Largest lead of the suspend-counting clock over the monotonic clock.
    lead: Duration,
    /// No lease may be used before this instant.
    distrust_until: Option<Instant>,
}

impl Observation {
    /// Records one reading. Returns whether it shows a new suspension.
    fn note(&mut self, lead: Duration, now: Instant, lease: Duration) -> bool {
        let suspended = lead > self.lead + TOLERANCE;
        self.lead = self.lead.max(lead);
        if suspended {
            self.distrust_until = Some(now + lease);
        }
        suspended
    }

    fn trusts_lease(&self, now: Instant) -> bool {
        self.distrust_until.is_none_or(|until| now >= until)
    }
}

/// Returns how far a clock that counts suspended time is ahead of the monotonic clock. Only changes in the value are
/// meaningful.
pub type ClockLead = Arc<dyn Fn() -> Duration + Send + Sync>;

/// The lead of this machine's clocks.
pub fn clock_lead() -> ClockLead {
    Arc::new(lead)
}

/// Decides whether a lease measured on the monotonic clock can be trusted.
pub struct SuspendWatch {
    seen: Mutex<Observation>,
    lease: Duration,
    lead: ClockLead,
}

impl SuspendWatch {
    /// A watch that distrusts leases for `lease` after a suspension.
    pub fn new(lease: Duration, lead: ClockLead) -> Self {
        Self { seen: Mutex::new(Observation { lead: lead(), distrust_until: None }), lease, lead }
    }

    /// Returns whether the lease can be trusted (no suspension within the last lease period), and whether this call
    /// detected a new suspension.
    pub fn check(&self) -> (bool, bool) {
        let lead = (self.lead)();
        let now = Instant::now();
        let mut seen = self.seen.lock();
        let noticed = seen.note(lead, now, self.lease);
        (seen.trusts_lease(now), noticed)
    }
}

fn lead() -> Duration {
    // In this order, a pause between the two readings underestimates the lead, which the next reading corrects. The
    // opposite order would overestimate it permanently and could hide a suspension.
    let boottime = read(ClockId::CLOCK_BOOTTIME);
    let monotonic = read(ClockId::CLOCK_MONOTONIC);
    boottime.saturating_sub(monotonic)
}

/// Reads a clock through libc, like [`Instant`], so that anything that replaces the lease clock there also replaces
/// these clocks.
fn read(clock: ClockId) -> Duration {
    clock.now().expect("Linux has had both clocks since 2.6.39").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_distrusted_for_its_whole_length_after_a_suspension() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut seen = Observation { lead: ms(100), distrust_until: None };
        let lease = ms(600);
        assert!(!seen.note(ms(101), start, lease), "clock read jitter is not a suspension");
        assert!(seen.trusts_lease(start));
        assert!(seen.note(ms(30_000), start, lease));
        assert!(!seen.trusts_lease(start + ms(599)));
        assert!(seen.trusts_lease(start + ms(600)));
        assert!(!seen.note(ms(30_001), start + ms(700), lease), "one suspension counts once");
        assert!(seen.trusts_lease(start + ms(700)));
    }

    #[test]
    fn a_machine_that_was_not_suspended_trusts_its_lease() {
        let watch = SuspendWatch::new(Duration::from_secs(1), clock_lead());
        assert_eq!(watch.check(), (true, false));
    }
}
