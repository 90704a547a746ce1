//! Feeds a node's [`RateController`]s, one for each direction, with the statistics of its Raft log.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::controller::{Observation, RateController};

/// The shortest time between two observations.
const INTERVAL: Duration = Duration::from_millis(250);
/// After this long without a chunk, what a controller has learned is out of date.
const IDLE: Duration = Duration::from_secs(10);

/// The syncs of a node's Raft log since it was opened.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogSyncs {
    /// Their number.
    pub count: u64,
    /// Their total duration in microseconds.
    pub micros: u64,
}

struct Source {
    base_rate: u64,
    read: Box<dyn Fn() -> LogSyncs + Send + Sync>,
}

/// The adaptive rates of a node's snapshots, in bytes per second. There are none until it is enabled.
#[derive(Default)]
pub(crate) struct Throttle {
    source: OnceLock<Source>,
    sending: Mutex<Option<Meter>>,
    receiving: Mutex<Option<Meter>>,
}

/// A controller, and the observation that is in progress.
struct Meter {
    controller: RateController,
    since: Instant,
    syncs_before: LogSyncs,
    bytes: u64,
}

impl Throttle {
    pub(crate) fn enable(&self, base_rate: u64, read: impl Fn() -> LogSyncs + Send + Sync + 'static) {
        self.source.get_or_init(|| Source { base_rate: base_rate.max(1), read: Box::new(read) });
    }

    /// Counts a chunk, and returns the limit for all outgoing transfers together.
    pub(super) fn sending_rate(&self, bytes: usize) -> Option<u64> {
        self.rate(&self.sending, bytes)
    }

    /// Counts a chunk, and returns the limit for each incoming transfer.
    pub(super) fn receiving_rate(&self, bytes: usize) -> Option<u64> {
        self.rate(&self.receiving, bytes)
    }

    fn rate(&self, meter: &Mutex<Option<Meter>>, bytes: usize) -> Option<u64> {
        let source = self.source.get()?;
        let mut meter = meter.lock();
        let now = Instant::now();
        let syncs = (source.read)();
        meter.take_if(|meter| now - meter.since >= IDLE);
        let meter = meter.get_or_insert_with(|| Meter {
            controller: RateController::new(source.base_rate),
            since: now,
            syncs_before: syncs,
            bytes: 0,
        });
        let elapsed = now - meter.since;
        if elapsed >= INTERVAL {
            let count = syncs.count.saturating_sub(meter.syncs_before.count);
            let micros = syncs.micros.saturating_sub(meter.syncs_before.micros);
            meter.controller.observe(Observation {
                achieved_rate: (meter.bytes as f64 / elapsed.as_secs_f64()) as u64,
                sync_latency: micros.checked_div(count).map(Duration::from_micros),
            });
            meter.since = now;
            meter.syncs_before = syncs;
            meter.bytes = 0;
        }
        meter.bytes += bytes as u64;
        Some(meter.controller.rate())
    }
}
