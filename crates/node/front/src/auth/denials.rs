//! Counts denials, and logs and audits them at a bounded rate.

use std::net::SocketAddr;
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use drover_tls::Throttle;
use drover_types::Error;
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use tokio::time::Instant;

use super::footprint::Footprint;
use crate::Ingress;
use crate::audit::{LocalEvent, cause};

const WINDOW: Duration = Duration::from_secs(10);
const LINES_PER_WINDOW: u32 = 10;

#[derive(Default)]
pub(super) struct Denials {
    counter: OnceLock<IntCounterVec>,
    /// Each kind has its own limit, so that callers without credentials cannot hide the denials of users.
    unauthenticated: Mutex<RateLimit>,
    permission_denied: Mutex<RateLimit>,
    pub ingress: OnceLock<Weak<Ingress>>,
    /// Limits the denials in the cluster's audit log, where any user could otherwise displace other events.
    audited: Throttle,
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
        tracing::info!(remote = remote.map(tracing::field::display), %error, skipped, "request denied");
    }

    /// Audits that `user` lacks the right to do `footprint`. An attempt to change who has access goes to the cluster's
    /// audit log. Other denials, and those over the limit, go only to the node's audit file.
    pub(super) fn audit(&self, user: &str, footprint: Footprint<'_>, error: &Error, remote: Option<SocketAddr>) {
        let Some(ingress) = self.ingress.get().and_then(Weak::upgrade) else { return };
        let subject = cause(&error.message);
        let address = remote.map(|remote| remote.ip());
        let is_logged = matches!(footprint, Footprint::Operation(operation) if operation.controls_access())
            && self.audited.allows(subject.clone(), Instant::now().into_std());
        let event = LocalEvent { address, action: "denied", actor: user.to_owned(), subject, details: String::new() };
        if is_logged { ingress.audit_later(event) } else { ingress.events().record(event) }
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
            self.window_end = Some(now + WINDOW);
            self.lines = 0;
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
        let mut limit = RateLimit::default();
        let now = Instant::now();
        assert_eq!((0..100).filter_map(|_| limit.admit(now)).count(), 10);
        assert_eq!([limit.admit(now + WINDOW), limit.admit(now + WINDOW)], [Some(90), Some(0)]);
    }
}
