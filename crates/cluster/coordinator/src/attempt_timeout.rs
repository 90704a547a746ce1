//! Limits one attempt of a retryable operation, so that a hung node cannot use up the request's deadline.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::retry::Repeat;

const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A timeout that follows the latency of successful attempts. With a fixed one, slow links or heavy load would make
/// every operation run several times.
#[derive(Debug, Default)]
pub struct AttemptTimeout {
    /// An exponential moving average. Concurrent updates may overwrite each other.
    latency_ms: AtomicU64,
}

impl AttemptTimeout {
    /// Records the duration of a successful attempt.
    pub fn record(&self, took: Duration) {
        let before = self.latency_ms.load(Ordering::Relaxed);
        let after = (before * 7).saturating_add(u64::try_from(took.as_millis()).unwrap_or(u64::MAX)) / 8;
        if after != before {
            self.latency_ms.store(after, Ordering::Relaxed);
        }
    }

    /// The deadline of an attempt that starts at `now`, after `timeouts` attempts timed out. After two timeouts the
    /// operation itself may be slow, so each further attempt gets twice as long, up to half of the remaining time.
    pub fn deadline(&self, repeat: Repeat, timeouts: u32, now: Instant, deadline: Instant) -> Instant {
        match repeat {
            Repeat::Read | Repeat::Recognised | Repeat::Holder | Repeat::Locking => {
                let first = MIN_TIMEOUT.max(Duration::from_millis(self.latency_ms.load(Ordering::Relaxed)) * 3);
                let longer = first.saturating_mul(2_u32.saturating_pow(timeouts.saturating_sub(1)));
                deadline.min(now + longer.min(MIN_TIMEOUT.max((deadline - now) / 2)))
            }
            Repeat::Never => deadline,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_the_latency_up_and_down() {
        let timeout = AttemptTimeout::default();
        let now = Instant::now();
        for (latency_ms, expect_s) in [(2, 1), (1_010, 3), (9_000, 5), (2, 1)] {
            (0..100).for_each(|_| timeout.record(Duration::from_millis(latency_ms)));
            let until = timeout.deadline(Repeat::Read, 0, now, now + Duration::from_secs(10));
            assert_eq!((until - now).as_secs(), expect_s, "{latency_ms} ms");
        }
    }
}
