//! The bounded queue of parked requests and its release schedule. Does no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drover_catalog::RouteMap;
use drover_types::CatalogVersion;

use super::interest::{Interest, RouteStatus};

/// Capacity of a node's parking queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParkingLimits {
    /// Maximum number of requests.
    pub requests: usize,
    /// Maximum total payload bytes.
    pub bytes: usize,
}

impl Default for ParkingLimits {
    fn default() -> Self {
        Self { requests: 2_048, bytes: 64 << 20 }
    }
}

/// The queue releases `BATCH` requests per `STEP`. A group can sustain more than this rate, but the range's new owner
/// is spared the whole queue in one instant.
const BATCH: usize = 32;
const STEP: Duration = Duration::from_millis(1);

/// A request's sequence number in arrival order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Arrival(u64);

/// The result of trying to park a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Entered {
    /// The request is parked with this sequence number.
    Parked(Arrival),
    /// The routes have already changed, so the request need not wait.
    Released,
    /// The queue is full.
    Full,
}

/// The state of a parked request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Waiting for a route change; the map shows a fence.
    Fenced,
    /// Waiting for a route change; the map shows no fence.
    Unclear,
    /// Scheduled for release at this time, behind earlier requests. The routes changed or the backoff elapsed.
    Released(Instant),
}

#[derive(Debug)]
struct Waiting {
    interest: Interest,
    bytes: usize,
    state: State,
}

/// The parked requests of a node. The queue is passive: waiters poll it.
#[derive(Debug)]
pub struct Queue {
    limits: ParkingLimits,
    waiting: BTreeMap<Arrival, Waiting>,
    bytes: usize,
    arrivals: u64,
    /// Version of the last map that all requests were evaluated against.
    evaluated: CatalogVersion,
    /// Start of the current release step, and the number of requests assigned to it.
    step: Option<(Instant, usize)>,
}

impl Queue {
    pub fn new(limits: ParkingLimits) -> Self {
        let evaluated = CatalogVersion::default();
        Self { limits, waiting: BTreeMap::new(), bytes: 0, arrivals: 0, evaluated, step: None }
    }

    /// The number of parked requests and their total bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.waiting.len(), self.bytes)
    }

    /// Parks a request with a payload of `bytes`, unless its routes have already changed. A request that was parked
    /// before passes its sequence number as `earlier` to keep its position.
    pub fn enter(
        &mut self,
        mut interest: Interest,
        bytes: usize,
        earlier: Option<Arrival>,
        routes: &RouteMap,
    ) -> Entered {
        let state = match interest.observe(routes) {
            RouteStatus::Changed => return Entered::Released,
            RouteStatus::Fenced => State::Fenced,
            RouteStatus::Unclear => State::Unclear,
        };
        let full = self.waiting.len() >= self.limits.requests || self.bytes.saturating_add(bytes) > self.limits.bytes;
        if full {
            return Entered::Full;
        }
        let arrival = earlier.unwrap_or_else(|| {
            self.arrivals += 1;
            Arrival(self.arrivals)
        });
        self.bytes += bytes;
        self.waiting.insert(arrival, Waiting { interest, bytes, state });
        Entered::Parked(arrival)
    }

    /// Frees a request's slot.
    pub fn leave(&mut self, arrival: Arrival) {
        if let Some(waiting) = self.waiting.remove(&arrival) {
            self.bytes -= waiting.bytes;
        }
    }

    /// Evaluates all requests against a newer map. Schedules those whose routes changed for release, in batches and in
    /// arrival order.
    pub fn evaluate(&mut self, routes: &RouteMap, now: Instant) {
        if routes.version() <= self.evaluated {
            return;
        }
        self.evaluated = routes.version();
        for waiting in self.waiting.values_mut() {
            if matches!(waiting.state, State::Released(_)) {
                continue;
            }
            waiting.state = match waiting.interest.observe(routes) {
                RouteStatus::Fenced => State::Fenced,
                RouteStatus::Unclear => waiting.state,
                RouteStatus::Changed => State::Released(slot(&mut self.step, now)),
            };
        }
    }

    /// Schedules a request whose backoff has elapsed, behind those already scheduled.
    pub fn release(&mut self, arrival: Arrival, now: Instant) {
        if let Some(waiting) = self.waiting.get_mut(&arrival) {
            waiting.state = State::Released(slot(&mut self.step, now));
        }
    }

    /// The request's state, or `None` if it is not parked.
    pub fn state(&self, arrival: Arrival) -> Option<State> {
        self.waiting.get(&arrival).map(|waiting| waiting.state)
    }
}

/// Reserves the next release time.
fn slot(step: &mut Option<(Instant, usize)>, now: Instant) -> Instant {
    let (since, gone) = match *step {
        Some((since, _)) if now >= since + STEP => (now, 0),
        Some((since, BATCH)) => (since + STEP, 0),
        Some((since, gone)) => (since, gone),
        None => (now, 0),
    };
    *step = Some((since, gone + 1));
    since.max(now)
}

#[cfg(test)]
mod tests {
    use super::super::interest::tests::{OPEN, keys, map};
    use super::*;

    const FENCED: [(u64, bool); 3] = [(2, false), (2, true), (2, true)];
    const LAST_MOVED: [(u64, bool); 3] = [(2, false), (2, true), (3, false)];

    fn queue(requests: usize, bytes: usize) -> Queue {
        Queue::new(ParkingLimits { requests, bytes })
    }

    fn interest(of: &[&'static str], routed: [(u64, bool); 3]) -> Interest {
        Interest::new(keys(of), &map(1, routed))
    }

    fn enter(queue: &mut Queue, key: &'static str) -> Arrival {
        match queue.enter(interest(&[key], FENCED), 1, None, &map(1, FENCED)) {
            Entered::Parked(arrival) => arrival,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_queue_bounds_requests_and_bytes_and_leaving_frees_capacity() {
        let mut queue = queue(3, 10);
        let enter = |queue: &mut Queue, bytes| queue.enter(interest(&["z"], FENCED), bytes, None, &map(1, FENCED));
        let first = enter(&mut queue, 6);
        assert_eq!(enter(&mut queue, 5), Entered::Full, "bytes");
        std::assert_matches!(enter(&mut queue, 4), Entered::Parked(_));
        assert_eq!(enter(&mut queue, 1), Entered::Full, "bytes");
        std::assert_matches!(enter(&mut queue, 0), Entered::Parked(_));
        assert_eq!(enter(&mut queue, 0), Entered::Full, "requests");
        assert_eq!(queue.size(), (3, 10));
        let Entered::Parked(first) = first else { panic!("{first:?}") };
        queue.leave(first);
        queue.leave(first);
        assert_eq!(queue.size(), (2, 4));
        std::assert_matches!(enter(&mut queue, 6), Entered::Parked(_));
    }

    #[test]
    fn a_request_whose_routes_already_changed_needs_no_capacity() {
        let mut queue = queue(0, 0);
        assert_eq!(queue.enter(interest(&["z"], FENCED), 9, None, &map(2, OPEN)), Entered::Released);
        assert_eq!(queue.enter(interest(&["z"], OPEN), 9, None, &map(2, FENCED)), Entered::Full);
    }

    #[test]
    fn only_requests_with_changed_routes_are_released_in_arrival_order() {
        let mut queue = queue(10_000, 10_000);
        let now = Instant::now();
        let early = enter(&mut queue, "z");
        let parked: Vec<_> = (0..3 * BATCH).map(|n| enter(&mut queue, if n % 2 == 0 { "z" } else { "n" })).collect();
        // A request that is parked again keeps its position.
        queue.leave(early);
        let again = queue.enter(interest(&["z"], FENCED), 1, Some(early), &map(1, FENCED));
        assert_eq!(again, Entered::Parked(early));
        queue.evaluate(&map(2, LAST_MOVED), now);
        queue.evaluate(&map(2, OPEN), now);
        let released: Vec<_> = std::iter::once(&early).chain(parked.iter().step_by(2)).collect();
        for (n, arrival) in released.into_iter().enumerate() {
            let wait = STEP * u32::try_from(n / BATCH).unwrap();
            assert_eq!(queue.state(*arrival), Some(State::Released(now + wait)), "{n}");
        }
        for stays in parked.iter().skip(1).step_by(2) {
            assert_eq!(queue.state(*stays), Some(State::Fenced));
        }
    }

    #[test]
    fn release_steps_fill_in_order_and_idle_time_earns_no_burst() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut step = None;
        let mut slots = |n: usize, now| (0..n).map(|_| slot(&mut step, now)).collect::<Vec<_>>();
        assert_eq!(slots(1, at(0)), [at(0)], "the first is not delayed");
        assert!(slots(BATCH - 1, at(0)).iter().all(|slot| *slot == at(0)));
        assert!(slots(BATCH, at(0)).iter().all(|slot| *slot == at(1)));
        assert_eq!(slots(1, at(0)), [at(2)]);
        assert!(slots(BATCH - 1, at(1)).iter().all(|slot| *slot == at(2)), "behind those that wait");
        assert!(slots(BATCH, at(100)).iter().all(|slot| *slot == at(100)), "the queue has drained");
        assert_eq!(slots(1, at(100)), [at(101)]);
    }

    #[test]
    fn only_a_newer_map_changes_the_state_of_a_waiting_request() {
        let mut queue = queue(10, 10);
        let now = Instant::now();
        let Entered::Parked(unclear) = queue.enter(interest(&["z"], OPEN), 1, None, &map(1, OPEN)) else { panic!() };
        let fenced = enter(&mut queue, "z");
        let moved = [(9, false), (2, true), (2, true)];
        assert_eq!(queue.state(unclear), Some(State::Unclear));
        queue.evaluate(&map(2, moved), now);
        assert_eq!((queue.state(unclear), queue.state(fenced)), (Some(State::Fenced), Some(State::Fenced)));
        queue.evaluate(&map(1, OPEN), now);
        assert_eq!(queue.state(fenced), Some(State::Fenced), "an older map");
        queue.release(fenced, now);
        assert_eq!(queue.state(fenced), Some(State::Released(now)));
        queue.evaluate(&map(3, OPEN), now + STEP);
        assert_eq!(queue.state(fenced), Some(State::Released(now)), "already scheduled");
        assert_eq!(queue.state(unclear), Some(State::Released(now + STEP)));
    }
}
