//! Backoff for restarting a failed job driver. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_types::JobId;
use tokio::time::Instant;

/// Backoff after the first failure. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The failure count resets after a driver has run this long.
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The jobs whose drivers have failed.
#[derive(Debug, Default)]
pub struct Respawn(BTreeMap<JobId, Failures>);

#[derive(Debug, Clone, Copy)]
struct Failures {
    times: u32,
    /// When the next driver may start.
    restart_at: Instant,
}

impl Respawn {
    /// Records a driver failure. Returns the job's failure count and the backoff.
    pub fn record_failure(&mut self, job: JobId, now: Instant) -> (u32, Duration) {
        let known = self.0.get(&job).filter(|known| now < known.restart_at + RESET_AFTER);
        let times = known.map_or(1, |known| known.times.saturating_add(1));
        let pause = MIN_BACKOFF.saturating_mul(2u32.saturating_pow(times - 1)).min(MAX_BACKOFF);
        self.0.insert(job, Failures { times, restart_at: now + pause });
        (times, pause)
    }

    /// Whether a driver for `job` may start at `now`.
    pub fn may_begin(&self, job: JobId, now: Instant) -> bool {
        self.0.get(&job).is_none_or(|known| known.restart_at <= now)
    }

    /// The earliest future time at which a backoff ends.
    pub fn next(&self, now: Instant) -> Option<Instant> {
        self.0.values().map(|known| known.restart_at).filter(|restart_at| *restart_at > now).min()
    }

    /// Forgets a job that has ended.
    pub fn forget(&mut self, job: JobId) {
        self.0.remove(&job);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restart_backoff_doubles_up_to_a_minute() {
        let mut respawn = Respawn::default();
        let mut now = Instant::now();
        let ms = Duration::from_millis;
        assert!(respawn.may_begin(JobId(1), now));
        for (times, pause) in [(1, 100), (2, 200), (3, 400), (4, 800)] {
            assert_eq!(respawn.record_failure(JobId(1), now), (times, ms(pause)));
            assert!(!respawn.may_begin(JobId(1), now) && respawn.may_begin(JobId(2), now));
            assert_eq!(respawn.next(now), Some(now + ms(pause)));
            now += ms(pause);
            assert!(respawn.may_begin(JobId(1), now));
            assert_eq!(respawn.next(now), None, "the backoff has elapsed");
        }
        for _ in 0..100 {
            now += respawn.record_failure(JobId(1), now).1;
        }
        assert_eq!(respawn.record_failure(JobId(1), now).1, MAX_BACKOFF);
        // The backoff resets after a long run, and when the job ends.
        now += MAX_BACKOFF + RESET_AFTER;
        assert_eq!(respawn.record_failure(JobId(1), now), (1, MIN_BACKOFF));
        respawn.forget(JobId(1));
        assert!(respawn.may_begin(JobId(1), now));
    }
}
