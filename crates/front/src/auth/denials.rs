//! Counts denials, and logs them at a bounded rate.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use drover_kv::node::Error;
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use tokio::time::Instant;

/// The name that operators use in `log.filter`.
const LOG_TARGET: &str = "drover_server::auth::denials";
const WINDOW: Duration = Duration::from_secs(10);
const LINES_PER_WINDOW: u32 = 10;

#[derive(Default)]
pub(super) struct Denials {
    counter: OnceLock<IntCounterVec>,
    /// Each kind has its own limit, so that callers without credentials cannot hide the denials of users.
    unauthenticated: Mutex<RateLimit>,
    permission_denied: Mutex<RateLimit>,
}

impl Denials {
    pub(super) fn count_in(&self, counter: IntCounterVec) {
        self.counter.get_or_init(|| counter);
    }

    /// Ignores an error that is no denial.
    pub(super) fn record(&self, error: &Error, remote: Option<SocketAddr>) {
        if !error.is_denial() {
            return;
        }
        if let Some(counter) = self.counter.get() {
            counter.with_label_values(&[error.name()]).inc();
        }
        let limit = if error.is_unauthenticated() { &self.unauthenticated } else { &self.permission_denied };
        let Some(skipped) = limit.lock().admit(Instant::now()) else { return };
        tracing::info!(target: LOG_TARGET, remote = remote.map(tracing::field::display), %error, skipped, "request denied");
    }
}

#[derive(Default)]
struct RateLimit {
    window_end: Option<Instant>,
    lines: u32,
    skipped: u64,
}

impl RateLimit {
    /// If a line may be written, returns how many were skipped since the last.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.window_end.is_none_or(|end| now >= end) {
            (self.window_end, self.lines) = (Some(now + WINDOW), 0);
        }
        if self.lines == LINES_PER_WINDOW {
            self.skipped += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_writes_ten_lines_and_the_next_line_counts_the_rest() {
        let (mut limit, now) = (RateLimit::default(), Instant::now());
        assert_eq!((0..100).filter_map(|_| limit.admit(now)).count(), 10);
        assert_eq!([limit.admit(now + WINDOW), limit.admit(now + WINDOW)], [Some(90), Some(0)]);
    }
}
