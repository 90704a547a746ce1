//! Bounds the log lines that other hosts can cause.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const WINDOW: Duration = Duration::from_secs(60);
const MAX_EVENTS: usize = 16;

/// Allows each event once a minute, and 16 different ones in all.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Vec<(String, Instant)>>);

impl Throttle {
    /// Whether to log `event`.
    pub fn allows(&self, event: String, now: Instant) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|(_, at)| now.saturating_duration_since(*at) < WINDOW);
        let is_allowed = recent.len() < MAX_EVENTS && recent.iter().all(|(other, _)| *other != event);
        if is_allowed {
            recent.push((event, now));
        }
        is_allowed
    }
}
