use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_testkit::ledger::Outcome;
use drover_types::Interval;

/// Measures the longest gap between acknowledged writes to some key ranges.
#[derive(Debug)]
pub struct OutageWatch {
    intervals: Vec<Interval>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    last: Option<Instant>,
    killed: Option<Instant>,
    longest: Duration,
}

impl OutageWatch {
    /// Watches the keys in these intervals.
    pub fn new(intervals: Vec<Interval>) -> Self {
        Self { intervals, inner: Mutex::default() }
    }

    /// Records the outcome of a write.
    pub fn record(&self, key: &Bytes, outcome: Outcome) {
        if outcome != Outcome::Acknowledged || !self.intervals.iter().any(|interval| interval.contains(key)) {
            return;
        }
        let mut inner = self.lock();
        let now = Instant::now();
        if let (Some(last), Some(_)) = (inner.last, inner.killed) {
            inner.longest = inner.longest.max(now - last);
        }
        inner.last = Some(now);
    }

    /// Records the time at which the leader is killed.
    pub fn killed(&self) {
        self.lock().killed = Some(Instant::now());
    }

    /// Returns the longest gap that ended after the kill, or `None` if no write was acknowledged since.
    pub fn longest(&self) -> Option<Duration> {
        let inner = self.lock();
        inner.killed.zip(inner.last).filter(|(killed, last)| last > killed).map(|_| inner.longest)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}
