use drover_etcdtypes::row::renewal_key;
use drover_types::PhysicalMs;
use proptest::prelude::*;

use super::*;
use crate::lease::pace::HEARTBEAT_MS;

const HOUR_MS: u64 = 3_600_000;

/// A reaper and its rows, in simulated time.
struct World {
    reaper: Reaper,
    rows: HashMap<Bytes, Versioned>,
    now_ms: u64,
    /// When the reaper first saw the row that it took over.
    origin_ms: u64,
    /// How far cluster time is ahead.
    lead_ms: u64,
    last_ts: Timestamp,
}

impl World {
    /// Lease 1 has just been renewed, under a running reaper.
    fn new(ttl_seconds: i64) -> Self {
        let reaper = Reaper::new(1, None);
        let mut world =
            Self { reaper, rows: HashMap::new(), now_ms: 0, origin_ms: 0, lead_ms: HOUR_MS, last_ts: Timestamp::ZERO };
        world.renew(ttl_seconds);
        world.beat();
        world.renew(ttl_seconds);
        world
    }

    fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        let physical = Timestamp::new(PhysicalMs::new(self.now_ms + self.lead_ms).unwrap(), 0);
        self.last_ts = physical.max(self.last_ts.next().unwrap());
        let row = value.map(|value| Versioned { value, commit_ts: self.last_ts, expire_at: None });
        self.reaper.observe(&key, row.clone(), self.now_ms - self.origin_ms).unwrap();
        self.rows.remove(&key);
        self.rows.extend(row.map(|row| (key, row)));
    }

    fn renew(&mut self, ttl_seconds: i64) {
        self.write(renewal_key(1), Some(Lease::open(ttl_seconds).encode()));
    }

    fn beat(&mut self) -> Option<Task> {
        self.now_ms += HEARTBEAT_MS;
        let (expect, value) = self.reaper.heartbeat().unwrap();
        assert_eq!(
            expect,
            self.rows.get(CLOCK_KEY).map_or(Expectation::Absent, |row| Expectation::Version(row.commit_ts))
        );
        self.write(CLOCK_KEY.into(), value);
        self.reaper.take_due().map(|(_, task)| task)
    }

    fn run(&mut self, ms: u64) -> Option<Task> {
        (0..ms / HEARTBEAT_MS).find_map(|_| self.beat())
    }

    #[track_caller]
    fn assert_due_in(&mut self, ms: u64) -> Task {
        assert_eq!(self.run(ms), None, "early");
        self.run(4 * HEARTBEAT_MS).expect("late")
    }

    fn fail_over(&mut self) {
        self.origin_ms = self.now_ms;
        self.reaper = Reaper::new(self.reaper.clock.reaper + 1, self.rows.get(CLOCK_KEY));
        for (key, row) in &self.rows {
            self.reaper.observe(key, Some(row.clone()), 0).unwrap();
        }
        assert_eq!(self.reaper.take_due(), None);
    }
}

const LONG_OUTAGES: [fn(&mut World); 2] = [
    |world| world.now_ms += 2 * HOUR_MS,
    |world| {
        world.now_ms += 2 * HOUR_MS;
        world.fail_over();
    },
];

/// Faults during which a client can renew.
const OTHER_FAULTS: [fn(&mut World); 5] = [
    |world| world.lead_ms += 2 * HOUR_MS,
    |world| world.lead_ms -= 60_000,
    |world| world.now_ms += 1_200,
    World::fail_over,
    |world| {
        world.fail_over();
        world.now_ms += 3 * HEARTBEAT_MS;
    },
];

#[test]
fn a_lease_is_due_once_a_ttl_after_its_last_renewal() {
    let mut world = World::new(10);
    assert_eq!(world.run(9_000), None);
    world.renew(10);
    let at = world.last_ts;
    assert_eq!(world.assert_due_in(10_000), Task::Expire(Renewal { at, ttl_ms: 10_000 }));
    assert_eq!(world.run(20_000), None);
}

/// Hazard H82.
#[test]
fn a_long_outage_restarts_a_short_ttl_and_adds_a_minute_to_a_long_one() {
    for outage in LONG_OUTAGES {
        for (ttl_seconds, used_ms, left_ms) in [(10, 9_000, 10_000), (600, 500_000, 160_000)] {
            let mut world = World::new(ttl_seconds);
            assert_eq!(world.run(used_ms), None);
            outage(&mut world);
            world.assert_due_in(left_ms);
        }
    }
}

#[test]
fn a_lease_expires_although_there_is_a_fault_every_second() {
    for fault in LONG_OUTAGES.into_iter().chain(OTHER_FAULTS) {
        let mut world = World::new(10);
        let seconds = (1..100).find(|_| {
            fault(&mut world);
            world.run(1_000).is_some()
        });
        std::assert_matches!(seconds, Some(5..=15));
    }
}

#[test]
fn a_lease_that_could_have_been_renewed_ends_within_two_seconds_of_its_ttl() {
    for (index, fault) in OTHER_FAULTS.into_iter().enumerate() {
        for used_ms in (0..5_000).step_by(250) {
            let mut world = World::new(5);
            let renewed_ms = world.now_ms;
            assert_eq!(world.run(used_ms), None);
            fault(&mut world);
            world.run(HOUR_MS).unwrap();
            assert!((5_000..7_000).contains(&(world.now_ms - renewed_ms)), "fault {index} after {used_ms} ms");
        }
    }
}

#[test]
fn slow_heartbeats_count_in_full_and_slower_ones_do_not_stop_the_clock() {
    for (interval_ms, expected) in [(900, 6), (1_100, 6), (1_400, 5), (4_000, 6)] {
        let mut world = World::new(5);
        let heartbeats = (1..100).find(|_| {
            world.now_ms += interval_ms - HEARTBEAT_MS;
            world.beat().is_some()
        });
        assert_eq!(heartbeats, Some(expected), "{interval_ms} ms");
    }
}

#[test]
fn a_client_has_the_rest_of_its_ttl_after_an_election_or_a_short_outage() {
    for outage_ms in [800, 1_200, 4_000] {
        let mut world = World::new(2);
        assert_eq!(world.run(750), None);
        world.now_ms += outage_ms;
        assert_eq!(world.beat(), None);
        world.assert_due_in(1_250);
    }
}

#[test]
fn a_new_reaper_continues_the_count_across_a_jump_of_cluster_time() {
    let mut world = World::new(600);
    for lead_ms in [2 * HOUR_MS, 2 * HOUR_MS - 20_000] {
        world.lead_ms = lead_ms;
        assert_eq!(world.run(100_000), None);
    }
    world.fail_over();
    world.assert_due_in(400_000);
}

#[test]
fn heartbeats_run_ahead_of_the_watch_but_not_far() {
    let mut world = World::new(2);
    let first = world.last_ts.next().unwrap();
    world.reaper.wrote(first);
    let (expect, value) = world.reaper.heartbeat().unwrap();
    assert_eq!(expect, Expectation::Version(first));
    world.reaper.wrote(first.next().unwrap());
    assert_eq!(world.reaper.heartbeat(), None);
    world.write(CLOCK_KEY.into(), value);
    assert_eq!(world.reaper.heartbeat().unwrap().0, Expectation::Version(first.next().unwrap()));
}

#[test]
fn a_failed_expiry_runs_again_unless_the_lease_was_renewed() {
    let mut world = World::new(10);
    let task = world.assert_due_in(10_000);
    world.reaper.retry(1, task, false);
    assert_eq!(world.assert_due_in(RETRY_MS), task);
    world.renew(10);
    world.reaper.retry(1, task, false);
    assert_ne!(world.assert_due_in(10_000), task);
}

#[test]
fn a_lease_that_was_due_on_a_full_disk_expires_only_after_another_renewal() {
    let mut world = World::new(4);
    let mut task = world.assert_due_in(4_000);
    for (was_disk_full, delay_ms) in [(true, DISK_FULL_RETRY_MS), (true, DISK_FULL_RETRY_MS), (false, RETRY_MS)] {
        world.reaper.retry(1, task, was_disk_full);
        task = world.assert_due_in(delay_ms);
        assert_eq!(task, Task::Renew);
    }
    world.fail_over();
    assert_eq!(world.beat(), Some(Task::Renew));
    world.renew(4);
    std::assert_matches!(world.assert_due_in(4_000), Task::Expire(_));
}

#[test]
fn every_reaper_finishes_a_closed_lease() {
    let mut world = World::new(600);
    let mut lease = Lease::open(600);
    lease.is_closed = true;
    world.write(lease_key(1), Some(lease.encode()));
    world.write(renewal_key(1), None);
    assert_eq!(world.assert_due_in(RETRY_MS), Task::Finish);
    world.fail_over();
    assert_eq!(world.assert_due_in(RETRY_MS), Task::Finish);
}

#[test]
fn a_keyspace_without_leases_has_no_clock_row() {
    assert_eq!(Reaper::new(1, None).heartbeat(), None);
    let mut world = World::new(2);
    world.write(renewal_key(1), None);
    assert_eq!(world.run(IDLE_MS + HEARTBEAT_MS), None);
    assert!(world.rows.is_empty() && world.reaper.is_deposed());
}

#[test]
fn another_reapers_heartbeat_deposes_this_one() {
    let mut world = World::new(2);
    assert!(!world.reaper.is_deposed());
    world.write(CLOCK_KEY.into(), Reaper::new(9, world.rows.get(CLOCK_KEY)).heartbeat().unwrap().1);
    assert!(world.reaper.is_deposed());
}

proptest! {
    #[test]
    fn a_lease_expires_and_only_after_a_whole_ttl_of_availability(
        ttl_seconds in 2..300i64,
        steps in prop::collection::vec((0..7, 1..100_000u64, 0..80), 0..60),
    ) {
        let mut world = World::new(ttl_seconds);
        let mut available_ms = 0;
        let has_expired = steps.into_iter().chain([(0, 0, 1_210)]).any(|(fault, ms, heartbeats)| {
            match fault {
                0 => world.fail_over(),
                1 => {
                    world.now_ms += 1_500 + ms;
                    // An outage directly after another counts as slowness.
                    available_ms += 2 * HEARTBEAT_MS;
                    if world.run(2 * HEARTBEAT_MS).is_some() {
                        return true;
                    }
                }
                2 => world.lead_ms += ms,
                3 => world.lead_ms = world.lead_ms.saturating_sub(ms),
                4 | 5 => world.lead_ms += ms / 10,
                _ => {
                    world.renew(ttl_seconds);
                    available_ms = 0;
                }
            }
            (0..heartbeats).any(|_| {
                available_ms += HEARTBEAT_MS;
                world.beat().is_some()
            })
        });
        prop_assert!(has_expired && available_ms >= ttl_seconds.unsigned_abs() * 1_000);
    }
}
