//! Decides how much of the time between two heartbeats counts against the TTLs.
//!
//! A heartbeat takes about as long as a keep-alive, so one that is merely slow counts in full. One that takes over
//! [`MAX_COUNTED_MS`] counts like the one before it: an outage then counts next to nothing, while the clock of a cluster that
//! is always slow keeps running.

use drover_guards::{self as guards, Guard};

/// The time between heartbeats.
pub(super) const HEARTBEAT_MS: u64 = 250;
/// The most that one heartbeat counts.
pub(super) const MAX_COUNTED_MS: u64 = 1_500;
/// A longer time between heartbeats is a *stall*. The shortest lease has more left when its client renews it.
const STALL_MS: u64 = 1_000;
/// How long keep-alives may need to get through after a stall. Their requests try another leader every second.
const RECOVERY_MS: u64 = 1_500;
/// After a longer outage, gRPC's backoff keeps clients from reconnecting for seconds.
const LONG_OUTAGE_MS: u64 = 5_000;

/// Each `now_ms` is the monotonic time since the reaper first saw the row that it takes over.
#[derive(Default)]
pub(super) struct Pace {
    heartbeat_ms: u64,
    /// The time between the last two heartbeats.
    interval_ms: u64,
    /// When the last stall ended, and how much of it has counted.
    stall: Option<(u64, u64)>,
}

impl Pace {
    /// Starts with a heartbeat at `now_ms`.
    pub fn since(now_ms: u64) -> Self {
        Self { heartbeat_ms: now_ms, ..Self::default() }
    }

    /// The time since the last heartbeat.
    pub fn elapsed_ms(&self, now_ms: u64) -> u64 {
        now_ms - self.heartbeat_ms
    }

    /// The part of that time which counts.
    pub fn counted_ms(&self, now_ms: u64) -> u64 {
        match self.elapsed_ms(now_ms) {
            elapsed_ms if elapsed_ms <= MAX_COUNTED_MS || !guards::on(Guard::OutageSparesLeases) => elapsed_ms,
            _ => self.interval_ms.clamp(HEARTBEAT_MS, MAX_COUNTED_MS),
        }
    }

    /// Records a heartbeat, and returns whether it ends a stall.
    pub fn beat(&mut self, now_ms: u64) -> bool {
        let elapsed_ms = self.elapsed_ms(now_ms);
        self.stall.take_if(|(end_ms, _)| now_ms - *end_ms >= RECOVERY_MS);
        if elapsed_ms > STALL_MS {
            self.stall = Some((now_ms, self.counted_ms(now_ms)));
        }
        // Heartbeats that arrive together are one.
        if elapsed_ms > 0 {
            (self.heartbeat_ms, self.interval_ms) = (now_ms, elapsed_ms);
        }
        elapsed_ms > STALL_MS
    }

    /// The counted time that must not expire a lease yet. A stall may have been an election, in which nobody could renew.
    pub fn withheld_ms(&self) -> u64 {
        self.stall.map_or(0, |(_, counted_ms)| counted_ms)
    }
}

/// Whether this time without a heartbeat restarts the TTLs.
pub(super) fn is_long_outage(silence_ms: u64) -> bool {
    silence_ms > LONG_OUTAGE_MS && guards::on(Guard::OutageSparesLeases)
}
