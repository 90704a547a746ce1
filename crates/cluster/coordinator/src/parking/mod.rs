//! Parks writes while their range is fenced for a cutover.
//!
//! # Model
//!
//! A write is parked when a group rejects it because of a fence, or when the map shows its route as write-fenced. It
//! waits in one bounded queue until its routes change, and is then routed again. Every waiter wakes when the map
//! changes. The first to wake evaluates the whole queue in arrival order and assigns release times in small batches.
//! This avoids a thundering herd without delaying a single waiter.
//!
//! A route update may be lost, or the map may be ahead of the group. Each request therefore also retries after a
//! backoff that grows with every attempt.
//!
//! # Invariants
//!
//! - An operation that a fence waits for is never parked. Only new writes are, and never a transaction that holds a
//!   lock.
//! - A request frees its queue slot however it ends, including by cancellation.
//!
//! This module knows nothing of groups and does not choose the error that a client sees.

mod interest;
mod queue;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub use interest::{Interest, RouteStatus, is_fenced};
use parking_lot::Mutex;
pub use queue::{Arrival, ParkingLimits};
use queue::{Entered, Queue, State};
use rand::RngExt;
use tokio::sync::watch;

use crate::RouteCache;

/// An event in the parking queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParkingEvent {
    /// A request entered the queue.
    Parked,
    /// A request left the queue.
    Left {
        /// Time spent in the queue.
        waited: Duration,
    },
    /// The queue was full and rejected a request.
    Refused,
}

/// A callback for every parking event. It must not block.
pub type ParkingObserver = Arc<dyn Fn(ParkingEvent) + Send + Sync>;

/// Why a parked request woke up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeReason {
    /// The request's routes changed.
    RoutesChanged,
    /// The backoff elapsed. The map may still show the fence.
    BackoffElapsed,
}

/// Why a request could not be parked, or could not stay parked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParkError {
    /// The queue is full.
    Full,
    /// The node is stopping.
    Closed,
    /// The request's deadline has passed.
    Late,
}

/// One request's backoff and position in the arrival order, kept across its attempts.
#[derive(Debug)]
pub struct ParkState {
    arrival: Option<Arrival>,
    tries: u32,
    /// The backoff schedule; see [`backoff`].
    backoff: fn(u32) -> (Duration, Duration),
}

impl Default for ParkState {
    fn default() -> Self {
        Self { arrival: None, tries: 0, backoff }
    }
}

impl ParkState {
    /// Returns the next jittered backoffs for unclear and for fenced routes. The first is shorter because a group and
    /// the map disagree only briefly.
    fn backoff(&mut self) -> (Duration, Duration) {
        let jitter = rand::rng().random_range(0.5..1.5);
        let (unclear, fenced) = (self.backoff)(self.tries);
        self.tries = self.tries.saturating_add(1);
        (unclear.mul_f64(jitter), fenced.mul_f64(jitter))
    }
}

/// The backoffs after `tries` attempts, for unclear and for fenced routes.
fn backoff(tries: u32) -> (Duration, Duration) {
    let doubled = |first_ms: u64, longest_ms: u64| Duration::from_millis((first_ms << tries.min(10)).min(longest_ms));
    (doubled(5, 200), doubled(50, 500))
}

/// The parked requests of a node.
pub struct Parking {
    queue: Mutex<Queue>,
    closed: watch::Sender<bool>,
    observer: OnceLock<ParkingObserver>,
}

/// A queue slot, freed on drop.
struct QueueSlot<'a> {
    parking: &'a Parking,
    arrival: Arrival,
    since: Instant,
}

impl Drop for QueueSlot<'_> {
    #[expect(clippy::disallowed_methods, reason = "I/O driver: reports how long `Parking::wait` was parked")]
    fn drop(&mut self) {
        self.parking.queue.lock().leave(self.arrival);
        self.parking.notify(ParkingEvent::Left { waited: self.since.elapsed() });
    }
}

impl Parking {
    /// Creates an empty queue.
    pub fn new(limits: ParkingLimits) -> Self {
        Self { queue: Mutex::new(Queue::new(limits)), closed: watch::Sender::new(false), observer: OnceLock::new() }
    }

    /// Registers `observer` for all future events. Only the first call has an effect.
    pub fn observe(&self, observer: ParkingObserver) {
        let _ = self.observer.set(observer);
    }

    /// The number of parked requests and their total bytes.
    pub fn size(&self) -> (usize, usize) {
        self.queue.lock().size()
    }

    /// Rejects all parked and future requests.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }

    fn notify(&self, event: ParkingEvent) {
        if let Some(observer) = self.observer.get() {
            observer(event);
        }
    }

    /// Parks a request until the routes in `interest` change or its backoff elapses.
    ///
    /// # Errors
    /// See [`ParkError`]. The request is not sent while it is parked.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: passes the time to the queue and sleeps")]
    pub async fn wait(
        &self,
        routes: &RouteCache,
        interest: Interest,
        bytes: usize,
        park_state: &mut ParkState,
        deadline: Instant,
    ) -> Result<WakeReason, ParkError> {
        let mut versions = routes.versions();
        let mut closed = self.closed.subscribe();
        if *closed.borrow_and_update() {
            return Err(ParkError::Closed);
        }
        let entered = {
            let mut queue = self.queue.lock();
            // Read the map under the lock, so that the queue cannot have been evaluated against a newer one.
            queue.enter(interest, bytes, park_state.arrival, &routes.current())
        };
        let arrival = match entered {
            Entered::Parked(arrival) => arrival,
            Entered::Released => return Ok(WakeReason::RoutesChanged),
            Entered::Full => {
                self.notify(ParkingEvent::Refused);
                return Err(ParkError::Full);
            }
        };
        self.notify(ParkingEvent::Parked);
        let queue_slot = QueueSlot { parking: self, arrival, since: Instant::now() };
        park_state.arrival = Some(arrival);
        let (unclear, fenced) = park_state.backoff();
        let mut wake_reason = WakeReason::RoutesChanged;
        loop {
            versions.borrow_and_update();
            let state = {
                let mut queue = self.queue.lock();
                queue.evaluate(&routes.current(), Instant::now());
                queue.state(arrival).expect("the slot is held until this function returns")
            };
            let (wake, released) = match state {
                State::Released(at) => (at, true),
                State::Fenced => (queue_slot.since + fenced, false),
                State::Unclear => (queue_slot.since + unclear, false),
            };
            tokio::select! {
                biased;
                _ = closed.changed() => return Err(ParkError::Closed),
                () = tokio::time::sleep_until(wake.min(deadline).into()) => {
                    let now = Instant::now();
                    if now >= deadline {
                        return Err(ParkError::Late);
                    }
                    if released {
                        return Ok(wake_reason);
                    }
                    wake_reason = WakeReason::BackoffElapsed;
                    self.queue.lock().release(arrival, now);
                }
                _ = versions.changed(), if !released => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
