//! Finds memory for a response whose size is known only after the request has run.
//!
//! The request runs first, and its response is charged afterwards. If it does not fit, the caller drops it, waits for
//! that many bytes, and runs the request again. A swap cannot run again, so it asks before it writes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use drover_types::Error;
use parking_lot::Mutex;

use super::{Charge, Pool, SMALL_BYTES, overloaded};

const REMEMBERED_SIZES: usize = 4096;

/// Hashes the parts of a request that determine the size of its response.
pub fn signature(parts: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(parts)
}

/// The sizes of recent large responses. A repeated request waits before it runs, so that retries do not keep an
/// overloaded node busy reading values that it must drop. A slot has the upper half of a signature, then the size.
pub(super) struct RecentSizes(Box<[AtomicU64]>);

impl Default for RecentSizes {
    fn default() -> Self {
        Self((0..REMEMBERED_SIZES).map(|_| AtomicU64::new(0)).collect())
    }
}

impl RecentSizes {
    fn slot(&self, signature: u64) -> &AtomicU64 {
        &self.0[signature as usize % REMEMBERED_SIZES]
    }

    fn get(&self, signature: u64) -> Option<usize> {
        let slot = self.slot(signature).load(Ordering::Relaxed);
        (slot >> 32 == signature >> 32).then_some(slot as u32 as usize)
    }

    fn set(&self, signature: u64, bytes: usize) {
        if bytes > SMALL_BYTES {
            let size = u64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
            self.slot(signature).store((signature >> 32 << 32) | size, Ordering::Relaxed);
        } else if self.get(signature).is_some() {
            self.slot(signature).store(0, Ordering::Relaxed);
        }
    }
}

#[derive(Default)]
struct State {
    held: Option<Charge>,
    /// The bytes to wait for before the next run.
    wanted: Option<usize>,
    has_waited: bool,
}

/// The memory for one response, across the runs of its request.
pub struct Reservation<'a> {
    pool: &'a Pool,
    signature: u64,
    state: Mutex<State>,
}

impl<'a> Reservation<'a> {
    /// Starts a reservation for the request with this [`signature`].
    pub fn new(pool: &'a Pool, signature: u64) -> Self {
        Self { pool, signature, state: Mutex::new(State { wanted: pool.sizes().get(signature), ..State::default() }) }
    }

    /// Waits for the memory that the next run is known to need.
    ///
    /// # Errors
    /// A definite `OVERLOADED` at the deadline.
    pub async fn ready(&self, deadline: Instant) -> Result<(), Error> {
        let Some(bytes) = self.state.lock().wanted.take() else { return Ok(()) };
        // Boxed, so that requests that never wait stay small.
        let charge = Box::pin(tokio::time::timeout_at(deadline.into(), self.pool.charge(bytes))).await;
        let charge = charge.ok().flatten().ok_or_else(|| self.pool.refuse())?;
        *self.state.lock() = State { held: Some(charge), wanted: None, has_waited: true };
        Ok(())
    }

    /// Covers a partial response of `bytes`.
    ///
    /// # Errors
    /// If it does not fit. The run must end, and [`Reservation::must_repeat`] is true.
    pub fn hold(&self, bytes: usize) -> Result<(), Error> {
        let mut state = self.state.lock();
        if bytes > state.held.as_ref().map_or(0, Charge::bytes) {
            // Release first: the old charge may be what fills the pool.
            state.held = None;
            state.held = self.pool.try_charge(bytes);
            if state.held.is_none() {
                // Doubling bounds the runs of a response that keeps outgrowing its reservation.
                state.wanted = Some(if state.has_waited { bytes.saturating_mul(2) } else { bytes });
                return Err(overloaded());
            }
        }
        Ok(())
    }

    /// Whether the last run ended because its response did not fit.
    pub fn must_repeat(&self) -> bool {
        self.state.lock().wanted.is_some()
    }

    /// Returns the charge for a complete response of at least one byte, or `None` if the request must run again.
    pub fn finish(&self, bytes: usize) -> Option<Charge> {
        self.pool.sizes().set(self.signature, bytes);
        self.hold(bytes).ok()?;
        let mut charge = self.state.lock().held.take()?;
        charge.shrink(bytes);
        Some(charge)
    }

    /// Returns the charge for a complete response that must not be dropped.
    pub fn force(&self, bytes: usize) -> Charge {
        self.finish(bytes).unwrap_or_else(|| self.pool.force(bytes))
    }
}

#[cfg(test)]
mod tests {
    use drover_types::Reason;

    use super::*;

    #[tokio::test]
    async fn only_requests_known_to_have_large_responses_wait_before_they_run() {
        let pool = Pool::new(1 << 20);
        let now = Instant::now();
        let full = pool.force(1 << 20);
        let first = Reservation::new(&pool, signature("large"));
        first.ready(now).await.unwrap();
        assert!(first.finish(4 << 20).is_none() && first.must_repeat());
        let error = Reservation::new(&pool, signature("large")).ready(now).await.unwrap_err();
        assert_eq!((error.reason, error.is_unknown(), pool.refused()), (Reason::Overloaded, false, 1));
        drop(full);
        first.ready(now).await.unwrap();
        assert_eq!(pool.used_bytes(), 4 << 20);
        let _shrunk = first.finish(10).unwrap();
        assert_eq!((pool.used_bytes(), pool.sizes().get(signature("large"))), (10, None));
    }
}
