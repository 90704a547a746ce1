use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// A byte rate limit shared by all transfers of a node.
#[derive(Debug)]
pub struct RateLimit {
    bytes_per_second: Option<u64>,
    /// The time at which the bytes admitted so far are paid for. The next sender holds the lock while it waits; the
    /// others queue for it.
    paid: Mutex<Option<Instant>>,
}

impl RateLimit {
    /// Creates a rate limit. `None` means unlimited.
    pub fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second: bytes_per_second.map(|n| n.max(1)), paid: Mutex::new(None) }
    }

    /// The configured rate, or `None` if unlimited.
    pub fn bytes_per_second(&self) -> Option<u64> {
        self.bytes_per_second
    }

    /// Waits until `bytes` more may be sent. The bytes are charged only on return, so a cancelled wait costs nothing.
    pub async fn pass(&self, bytes: usize) {
        if let Some(bytes_per_second) = self.bytes_per_second {
            self.pass_at(bytes, bytes_per_second).await;
        }
    }

    /// Like [`RateLimit::pass`], with a rate that the caller chooses each time. It must not be zero.
    pub(crate) async fn pass_at(&self, bytes: usize, bytes_per_second: u64) {
        let mut paid = self.paid.lock().await;
        let now = Instant::now();
        let (start, end) = turn(*paid, now, bytes, bytes_per_second);
        if start > now {
            tokio::time::sleep_until(start).await;
        }
        *paid = Some(end);
    }
}

/// Returns when `bytes` more may be sent, and when they will be paid for.
fn turn(paid: Option<Instant>, now: Instant, bytes: usize, bytes_per_second: u64) -> (Instant, Instant) {
    let start = paid.map_or(now, |paid| paid.max(now));
    (start, start + Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn bytes_pass_no_faster_than_the_limit_and_idle_time_is_not_saved_up() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        // In milliseconds: paid until, now, and the expected start of 500 bytes at 1,000 bytes per second.
        for (paid, now, start) in [(None, 7, 7), (Some(500), 0, 500), (Some(500), 60_000, 60_000)] {
            assert_eq!(turn(paid.map(at), at(now), 500, 1_000), (at(start), at(start + 500)), "{paid:?}, {now}");
        }
    }

    #[tokio::test]
    async fn a_cancelled_wait_is_not_charged() {
        let limit = RateLimit::new(Some(1));
        assert!(limit.pass(100_000).now_or_never().is_some(), "nothing is owed yet");
        let paid = *limit.paid.lock().await;
        for _ in 0..3 {
            assert!(limit.pass(100_000).now_or_never().is_none());
        }
        assert_eq!(*limit.paid.lock().await, paid);
    }

    #[test]
    fn without_a_limit_nothing_waits() {
        let limit = RateLimit::new(None);
        assert!((0..2).all(|_| limit.pass(usize::MAX).now_or_never().is_some()));
    }
}
