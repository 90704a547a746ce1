//! Decides when a failing schedule exits.

use std::time::Duration;

use crate::{Error, Status};

/// A schedule exits after this many refusals in a row, but not before this time, so that credentials can be renewed.
const REFUSALS: u32 = 5;
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// The most that one attempt adds to the length of an outage. A long backup makes progress between its failures.
const MAX_ATTEMPT: Duration = Duration::from_secs(300);

/// The failures of a schedule since its last success.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    has_started: bool,
    failed_for: Duration,
    refusals: u32,
}

impl Failures {
    /// Records a success.
    pub fn clear(&mut self) {
        *self = Self { has_started: true, ..Self::default() };
    }

    /// Records an attempt that ended with `error` and `status`, and returns whether to try again. `cost` is its
    /// duration and that of the pause after it. `retry_for` limits an outage.
    pub fn record(&mut self, error: &Error, status: &Status, cost: Duration, retry_for: Duration) -> bool {
        // A failure of the first step is usually a wrong setup, unless it concerns only one backup.
        self.has_started |= status.is_lost;
        self.failed_for += cost.min(MAX_ATTEMPT);
        self.refusals = if error.is_refusal() { self.refusals + 1 } else { 0 };
        let is_refused = self.refusals >= REFUSALS && self.failed_for >= REFUSED_FOR;
        self.has_started && !is_refused && self.failed_for < retry_for
    }
}

#[cfg(test)]
mod tests {
    use drover_client::{Error as ClusterError, Reason};

    use super::*;

    #[test]
    fn refusals_end_a_schedule_soon_and_outages_only_at_the_limit() {
        let s3 = |code: &str| Error::store("read", &std::io::Error::other(format!("<Code>{code}</Code>")));
        for (error, cost_s, expected) in [
            (ClusterError::unauthenticated("expired").into(), 60, 5),
            (ClusterError::unauthenticated("expired").into(), 1, 10),
            (s3("ExpiredToken"), 60, 5),
            (s3("SlowDown"), 60, 60),
            (ClusterError::definite(Reason::Unavailable, "down").into(), 60, 60),
            (s3("InternalError"), 7_200, 12),
        ] {
            let [cost, hour] = [cost_s, 3_600].map(Duration::from_secs);
            let mut failures = Failures::default();
            let status = Status::default();
            assert!(!failures.record(&error, &status, cost, hour), "the first step");
            assert!(failures.record(&error, &Status { is_lost: true, ..Status::default() }, cost, hour));
            failures.clear();
            assert_eq!((1..100).find(|_| !failures.record(&error, &status, cost, hour)), Some(expected), "{error}");
        }
    }
}
