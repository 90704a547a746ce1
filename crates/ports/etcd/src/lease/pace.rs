//! Decides how much of the time between two heartbeats counts against the TTLs.
//!
//! A heartbeat is a write like a keep-alive, so it shows whether clients could renew. An interval of up to
//! [`MAX_COUNTED_MS`] counts in full. A longer one counts only as much as the previous interval, up to that limit. An
//! outage thus costs a lease almost nothing, while leases still expire in a cluster that is always slow.

use drover_guards::{self as guards, Guard};

/// The time between heartbeats.
pub(super) const HEARTBEAT_MS: u64 = 250;
/// The most that one heartbeat advances the lease clock.
pub(super) const MAX_COUNTED_MS: u64 = 1_500;
/// An interval between heartbeats that exceeds this is a *stall*. A shorter delay is harmless, because even the
/// shortest lease has more than this left when its client renews it.
const STALL_MS: u64 = 1_000;
/// How long keep-alives may need to get through after a stall. Their requests try another leader every second.
const RECOVERY_MS: u64 = 1_500;
/// An outage longer than this restarts the TTLs, because gRPC's backoff then keeps clients from reconnecting for
/// seconds.
const LONG_OUTAGE_MS: u64 = 5_000;

/// The timing of the recent heartbeats. Every `now_ms` argument is monotonic time since the reaper first saw the clock
/// row that it took over.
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

    /// How much of the time since the last heartbeat counts against the TTLs.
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
        // Heartbeats that are observed in the same millisecond count as one.
        if elapsed_ms > 0 {
            self.heartbeat_ms = now_ms;
            self.interval_ms = elapsed_ms;
        }
        elapsed_ms > STALL_MS
    }

    /// The time that a recent stall added to the clock, and that must not expire a lease yet. The stall may have been
    /// an election, during which no client could renew.
    pub fn withheld_ms(&self) -> u64 {
        self.stall.map_or(0, |(_, counted_ms)| counted_ms)
    }
}

/// Whether this time without a heartbeat restarts the TTLs.
pub(super) fn is_long_outage(silence_ms: u64) -> bool {
    silence_ms > LONG_OUTAGE_MS && guards::on(Guard::OutageSparesLeases)
}
