use std::sync::atomic::{AtomicU64, Ordering};

use crate::{PhysicalMs, Timestamp};

/// A source of physical time. The only implementation that reads the system clock lives in the process setup code.
pub trait WallClock: Send + Sync + 'static {
    /// Returns the current time in Unix milliseconds. May jump forwards or backwards.
    fn now(&self) -> PhysicalMs;
}

/// A clock that changes only when set, for tests and simulation.
#[derive(Debug, Default)]
pub struct ManualClock(AtomicU64);

impl ManualClock {
    /// Creates a clock set to `now`.
    pub fn new(now: PhysicalMs) -> Self {
        Self(AtomicU64::new(now.unix_ms()))
    }

    /// Moves the clock, in either direction.
    pub fn set(&self, now: PhysicalMs) {
        self.0.store(now.unix_ms(), Ordering::SeqCst);
    }
}

impl WallClock for ManualClock {
    fn now(&self) -> PhysicalMs {
        PhysicalMs::default().saturating_add_ms(self.0.load(Ordering::SeqCst))
    }
}

/// The clock rejected a remote timestamp and is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HlcError {
    /// The timestamp is further ahead of the local clock than the configured bound.
    #[error("timestamp {remote} is {ahead_ms} ms ahead of this node's clock, more than the allowed {max_ahead_ms} ms")]
    TooFarAhead { remote: Timestamp, ahead_ms: u64, max_ahead_ms: u64 },
}

/// A hybrid logical clock. It never falls below a timestamp that it has returned or observed.
#[derive(Debug)]
pub struct Hlc {
    last: AtomicU64,
    max_ahead_ms: u64,
}

impl Hlc {
    /// Creates a clock that rejects timestamps more than `max_ahead_ms` ahead of physical time.
    pub fn new(max_ahead_ms: u64) -> Self {
        Self { last: AtomicU64::new(0), max_ahead_ms }
    }

    /// Returns a timestamp above all those returned or observed so far, and not below `wall`.
    pub fn tick(&self, wall: PhysicalMs) -> Timestamp {
        let floor = Timestamp::new(wall, 0).raw();
        let before = self
            .last
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |last| Some(last.saturating_add(1).max(floor)))
            .expect("the closure always returns a value");
        Timestamp::from_raw(before.saturating_add(1).max(floor))
    }

    /// Advances the clock to at least `remote`.
    ///
    /// # Errors
    /// If `remote` is too far ahead of `wall`.
    pub fn observe(&self, remote: Timestamp, wall: PhysicalMs) -> Result<(), HlcError> {
        let ahead_ms = remote.physical().unix_ms().saturating_sub(wall.unix_ms());
        if ahead_ms > self.max_ahead_ms {
            return Err(HlcError::TooFarAhead { remote, ahead_ms, max_ahead_ms: self.max_ahead_ms });
        }
        self.last.fetch_max(remote.raw(), Ordering::SeqCst);
        Ok(())
    }

    /// The highest timestamp returned or observed so far.
    pub fn last(&self) -> Timestamp {
        Timestamp::from_raw(self.last.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ms(n: u64) -> PhysicalMs {
        PhysicalMs::new(n).unwrap()
    }

    #[test]
    fn observe_rejects_a_timestamp_too_far_ahead() {
        let clock = Hlc::new(500);
        clock.tick(ms(1_000));
        let before = clock.last();
        assert!(clock.observe(Timestamp::new(ms(1_501), 0), ms(1_000)).is_err());
        assert_eq!(clock.last(), before);
        clock.observe(Timestamp::new(ms(1_500), 0), ms(1_000)).unwrap();
        assert_eq!(clock.last(), Timestamp::new(ms(1_500), 0));
    }

    proptest! {
        #[test]
        fn ticks_increase_regardless_of_the_wall_clock(walls in proptest::collection::vec(0u64..1_000, 1..50)) {
            let clock = Hlc::new(u64::MAX);
            let mut last = Timestamp::ZERO;
            for wall in walls {
                let now = clock.tick(ms(wall));
                prop_assert!(now > last && now >= Timestamp::new(ms(wall), 0));
                last = now;
            }
        }
    }
}
