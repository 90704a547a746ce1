use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// Spreads bytes over time, over all transfers of a node.
#[derive(Debug)]
pub struct RateLimit {
    bytes_per_second: Option<u64>,
    /// When what was let through so far is paid for. Held by who is next; the others queue for it.
    paid: Mutex<Option<Instant>>,
}

impl RateLimit {
    /// `None`: no limit.
    pub fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second: bytes_per_second.map(|n| n.max(1)), paid: Mutex::new(None) }
    }

    /// `None`: no limit.
    pub fn bytes_per_second(&self) -> Option<u64> {
        self.bytes_per_second
    }

    /// Waits until `bytes` more may go. They count only when it returns: a wait that is given up costs nobody anything.
    pub async fn pass(&self, bytes: usize) {
        let Some(bytes_per_second) = self.bytes_per_second else { return };
        let mut paid = self.paid.lock().await;
        let now = Instant::now();
        let (start, end) = turn(*paid, now, bytes, bytes_per_second);
        if start > now {
            tokio::time::sleep_until(start).await;
        }
        *paid = Some(end);
    }
}

/// When `bytes` more may go, and when they are paid for then.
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
        // In milliseconds: until when is paid, now, then when 500 bytes may go at 1,000 a second.
        for (paid, now, start) in [(None, 7, 7), (Some(500), 0, 500), (Some(500), 60_000, 60_000)] {
            assert_eq!(turn(paid.map(at), at(now), 500, 1_000), (at(start), at(start + 500)), "{paid:?}, {now}");
        }
    }

    #[tokio::test]
    async fn bytes_that_were_waited_for_and_never_went_are_not_paid_for() {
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
