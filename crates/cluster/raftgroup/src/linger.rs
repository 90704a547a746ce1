//! Decides how long a busy group's next entry waits for more writes.
//!
//! An entry costs as much CPU as many writes, and the clients of one entry tend to return together. The next entry
//! therefore waits until most of the recent concurrency is back in the queue. The wait is a fraction of the time that an
//! entry takes, so a group with few writers or fast entries never waits.

use std::time::Duration;

use tokio::time::Instant;

/// Fewer concurrent writes than this never wait.
const MIN_CONCURRENCY: usize = 4;
/// The resolution of tokio's timers. A shorter wait would be rounded up, so it is skipped.
const MIN_WAIT: Duration = Duration::from_millis(1);
const MAX_WAIT: Duration = Duration::from_millis(4);

/// The recent concurrency and speed of one group's writes.
#[derive(Default)]
pub struct Linger {
    /// The most writes that were in the pipeline at once since the last entry began.
    peak: usize,
    wait: Duration,
    /// When the pipeline became empty, while it is.
    idle_since: Option<Instant>,
    /// The end of the current wait.
    until: Option<Instant>,
}

impl Linger {
    /// Records the number of writes that are queued or in flight.
    pub fn observe(&mut self, writes: usize, now: Instant) {
        if writes == 0 {
            self.idle_since.get_or_insert(now);
        } else if self.idle_since.take().is_some_and(|since| now > since + MAX_WAIT) {
            self.peak = 0;
        }
        self.peak = self.peak.max(writes);
    }

    /// Whether writes have overlapped since the last entry began.
    pub fn is_concurrent(&self) -> bool {
        self.peak > 1
    }

    /// Returns until when an entry of `queued` writes should wait, or `None` if it should begin.
    pub fn wait_until(&mut self, queued: usize, now: Instant) -> Option<Instant> {
        if self.peak < MIN_CONCURRENCY || self.wait < MIN_WAIT || 4 * queued >= 3 * self.peak {
            return None;
        }
        Some(*self.until.get_or_insert(now + self.wait)).filter(|until| now < *until)
    }

    /// Records the start of an entry, with the number of writes that are then queued or in flight.
    pub fn entry_began(&mut self, writes: usize) {
        self.peak = writes;
        self.until = None;
    }

    pub fn entry_finished(&mut self, took: Duration) {
        self.wait = (took / 2).min(MAX_WAIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The state after an entry of `writes` that ended at `now`.
    fn after_entry(writes: usize, took: Duration, now: Instant) -> Linger {
        let mut linger = Linger::default();
        linger.entry_began(writes);
        linger.entry_finished(took);
        linger.observe(0, now);
        linger
    }

    #[test]
    fn an_entry_waits_only_for_many_recent_writers_of_slow_entries() {
        let table = [
            // The last entry's writes and duration, the idle time, the queued writes, the expected wait.
            (1, 6, 0, 1, None),
            (3, 6, 0, 1, None),
            (16, 6, 0, 11, Some(3)),
            (16, 6, 0, 12, None),
            (16, 1, 0, 1, None),
            (16, 500, 0, 1, Some(4)),
            (16, 6, 5, 1, None),
        ];
        for row @ (writes, took_ms, idle_ms, queued, wait_ms) in table {
            let ended = Instant::now();
            let mut linger = after_entry(writes, MS * took_ms, ended);
            let now = ended + MS * idle_ms;
            linger.observe(queued, now);
            assert_eq!(linger.wait_until(queued, now), wait_ms.map(|ms| now + MS * ms), "{row:?}");
        }
    }

    #[test]
    fn arrivals_do_not_extend_a_wait_and_writers_that_left_cost_only_one() {
        let now = Instant::now();
        let mut linger = after_entry(64, 6 * MS, now);
        let end = now + 3 * MS;
        assert_eq!(linger.wait_until(1, now), Some(end));
        assert_eq!(linger.wait_until(2, now + MS), Some(end));
        assert_eq!(linger.wait_until(2, end), None);
        linger.entry_began(2);
        assert_eq!(linger.wait_until(1, end), None);
    }
}
