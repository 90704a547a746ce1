use drover_catalog::RouteMap;
use tokio::task::JoinHandle;

use super::interest::tests::{LAST_FENCED, LAST_MOVED, OPEN, keys, map};
use super::*;

struct World {
    parking: Arc<Parking>,
    routes: Arc<RouteCache>,
    events: Arc<Mutex<Vec<ParkingEvent>>>,
}

impl World {
    fn new(requests: usize, routes: RouteMap) -> Self {
        let parking = Arc::new(Parking::new(ParkingLimits { requests, bytes: 1_000 }));
        let events = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&events);
        parking.observe(Arc::new(move |event| seen.lock().push(event)));
        Self { parking, routes: RouteCache::new(routes), events }
    }

    /// Parks a write of "z", routed by the current map, with a backoff that never elapses during the test.
    fn park(&self, deadline: Instant) -> JoinHandle<Result<WakeReason, ParkError>> {
        let day = |_| (Duration::from_secs(86_400), Duration::from_secs(86_400));
        self.park_as(ParkState { backoff: day, ..ParkState::default() }, deadline)
    }

    fn park_as(&self, mut park_state: ParkState, deadline: Instant) -> JoinHandle<Result<WakeReason, ParkError>> {
        let parking = Arc::clone(&self.parking);
        let routes = Arc::clone(&self.routes);
        let interest = Interest::new(keys(&["z"]), &routes.current());
        tokio::spawn(async move { parking.wait(&routes, interest, 10, &mut park_state, deadline).await })
    }

    async fn until(&self, parked: usize) {
        while self.parking.size().0 != parked {
            tokio::task::yield_now().await;
        }
    }

    /// Counts of parked, left and refused events.
    fn counts(&self) -> (usize, usize, usize) {
        let events = self.events.lock();
        let count = |of: fn(&ParkingEvent) -> bool| events.iter().filter(|event| of(event)).count();
        (
            count(|event| *event == ParkingEvent::Parked),
            count(|event| matches!(event, ParkingEvent::Left { .. })),
            count(|event| *event == ParkingEvent::Refused),
        )
    }
}

fn late() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[test]
fn backoff_grows_to_a_bound_and_is_shorter_for_unclear_routes() {
    let ms = Duration::from_millis;
    let table =
        [(0, 5, 50), (1, 10, 100), (2, 20, 200), (3, 40, 400), (4, 80, 500), (6, 200, 500), (u32::MAX, 200, 500)];
    for (tries, unclear, fenced) in table {
        assert_eq!(backoff(tries), (ms(unclear), ms(fenced)), "{tries}");
    }
    let mut park_state = ParkState { tries: u32::MAX, ..ParkState::default() };
    for _ in 0..100 {
        let (unclear, fenced) = park_state.backoff();
        assert!(ms(100) <= unclear && unclear < ms(300) && ms(250) <= fenced && fenced < ms(750), "{unclear:?}");
    }
}

#[tokio::test]
async fn a_route_change_wakes_all_its_waiters() {
    for update in [LAST_MOVED, OPEN] {
        let world = World::new(100, map(1, LAST_FENCED));
        let waiting: Vec<_> = (0..100).map(|_| world.park(late())).collect();
        world.until(100).await;
        assert!(world.routes.replace(map(2, update)));
        for one in waiting {
            assert_eq!(one.await.unwrap(), Ok(WakeReason::RoutesChanged));
        }
        assert_eq!((world.parking.size(), world.counts()), ((0, 0), (100, 100, 0)));
    }
}

#[tokio::test]
async fn a_parked_request_retries_without_a_route_change() {
    for known in [LAST_FENCED, OPEN] {
        let world = World::new(1, map(1, known));
        assert_eq!(world.park_as(ParkState::default(), late()).await.unwrap(), Ok(WakeReason::BackoffElapsed));
        assert_eq!((world.parking.size(), world.counts()), ((0, 0), (1, 1, 0)));
    }
}

#[tokio::test]
async fn a_full_queue_rejects_immediately() {
    let world = World::new(1, map(1, LAST_FENCED));
    let first = world.park(late());
    world.until(1).await;
    assert_eq!(world.park(late()).await.unwrap(), Err(ParkError::Full));
    assert!(world.routes.replace(map(2, OPEN)));
    assert_eq!(first.await.unwrap(), Ok(WakeReason::RoutesChanged));
    assert_eq!(world.counts(), (1, 1, 1));
}

#[tokio::test]
async fn a_cancelled_request_frees_its_slot() {
    let world = World::new(1, map(1, LAST_FENCED));
    let gone = world.park(late());
    world.until(1).await;
    gone.abort();
    world.until(0).await;
    assert_eq!((world.parking.size(), world.counts()), ((0, 0), (1, 1, 0)));
}

#[tokio::test]
async fn closing_rejects_parked_and_new_requests() {
    let world = World::new(2, map(1, LAST_FENCED));
    let waiting = world.park(late());
    world.until(1).await;
    world.parking.close();
    assert_eq!(waiting.await.unwrap(), Err(ParkError::Closed));
    assert_eq!(world.park(late()).await.unwrap(), Err(ParkError::Closed));
    assert_eq!(world.parking.size(), (0, 0));
}

#[tokio::test]
async fn a_route_change_before_parking_skips_the_wait() {
    let world = World::new(0, map(1, LAST_FENCED));
    let interest = Interest::new(keys(&["z"]), &world.routes.current());
    assert!(world.routes.replace(map(2, LAST_MOVED)));
    let wake_reason = world.parking.wait(&world.routes, interest, 10, &mut ParkState::default(), late()).await;
    assert_eq!(wake_reason, Ok(WakeReason::RoutesChanged));
}
