//! Seeded loads, from the recorder to the message. A split that would not divide the load must not be suggested.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces, Served};
use drover_catalog::{Route, RouteMap, RouteState};
use drover_raftgroup::LoadRecorder;
use drover_types::{CatalogVersion, End, GroupId, Interval, KeyspaceId, Marker, RouteId, ShardId};
use drover_wire::proto::v1::{GroupStatistics, RouteStatistics};
use prost::Message;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::selection::MAX_ROUTES;
use super::size::Sizes;
use super::summary::{FULL_MESSAGE_BYTES, summarize};

const SEEDS: Range<u64> = 0..12;

fn key(number: u64) -> Bytes {
    format!("user/{number:06}").into()
}

fn range(numbers: Range<u64>) -> Interval {
    Interval::new(key(numbers.start), End::Key(key(numbers.end))).unwrap()
}

fn keyspaces() -> Keyspaces {
    let mut redis = Keyspace::new(1, "redis".into(), None, KeyspaceState::Complete);
    redis.served = Some(Served::new("redis".into(), true, None));
    Keyspaces::new(CatalogVersion(1), Some(Marker::new([7; 16]).as_bytes().to_vec().into()), true, [redis])
}

fn redis_row(row: &str) -> Bytes {
    [&Marker::new([7; 16]).prefix_of(KeyspaceId(1))[..], row.as_bytes()].concat().into()
}

/// A map of these adjacent routes. Another group has the keys before and after them, as routes 20000 and 20001.
fn map_around(routes: &[Route]) -> RouteMap {
    let start = routes.first().map_or(End::Unbounded, |first| End::Key(first.interval.start().clone()));
    let end = routes.last().and_then(|last| last.interval.end().as_key().cloned());
    let around = [Interval::new("", start).ok(), end.and_then(|end| Interval::new(end, End::Unbounded).ok())];
    let group = GroupId(3);
    let shard = ShardId(2);
    let state = RouteState::Active;
    let others = (20_000..)
        .zip(around)
        .filter_map(|(id, interval)| Some(Route { id: RouteId(id), interval: interval?, group, shard, state }));
    let all = others.chain(routes.iter().cloned()).collect();
    RouteMap::new(CatalogVersion(1), all).unwrap().with_keyspaces(keyspaces().into())
}

#[track_caller]
fn assert_near(found: Option<u64>, expected: u64) {
    assert!(found.is_some_and(|found| found.abs_diff(expected) <= expected / 5), "{found:?}, not {expected}");
}

/// A leader with windows of one second.
struct Leader {
    recorder: LoadRecorder,
    random: SmallRng,
    now_ms: u64,
    owned: Interval,
    /// The keys of rows of 100 bytes, in order.
    rows: Vec<Bytes>,
    max_key_bytes: usize,
    estimates: Cell<usize>,
}

impl Leader {
    fn new(seed: u64) -> Self {
        Self {
            recorder: LoadRecorder::new(Duration::from_secs(1), seed),
            random: SmallRng::seed_from_u64(!seed),
            now_ms: 0,
            owned: Interval::all(),
            rows: (0..1_000).map(key).collect(),
            max_key_bytes: 4_096,
            estimates: Cell::new(0),
        }
    }

    fn request(&mut self, key: &[u8], units: u64, is_write: bool) {
        self.recorder.record(Duration::from_millis(self.now_ms), units, is_write, |_| (key, None));
        self.now_ms += 1;
    }

    /// Writes one key each millisecond. `choose` gets the time and a random number below 1,000.
    fn write(&mut self, ms: u64, choose: impl Fn(u64, u64) -> u64) {
        for _ in 0..ms {
            let number = choose(self.now_ms, self.random.random_range(0..1_000));
            self.request(&key(number), 1, true);
        }
    }

    /// Commits a transaction each millisecond. `choose` turns two random numbers below 900 into its keys.
    fn commit(&mut self, choose: impl Fn(u64, u64) -> [u64; 2]) {
        for _ in 0..6_500 {
            let keys = choose(self.random.random_range(0..900), self.random.random_range(0..900)).map(key);
            let sample = |_| (&keys[0][..], Some(keys.iter().cloned().collect()));
            self.recorder.record(Duration::from_millis(self.now_ms), 1, true, sample);
            self.now_ms += 1;
        }
    }

    /// Also checks that every suggested key is a valid split key.
    fn summary(&self, routes: impl IntoIterator<Item = Interval>) -> GroupStatistics {
        let group = GroupId(2);
        let shard = ShardId(1);
        let state = RouteState::Active;
        let routes = (0..).zip(routes).map(|(id, interval)| Route { id: RouteId(id), interval, group, shard, state });
        let routes: Vec<Route> = routes.collect();
        let estimate = |_, part: &Interval| {
            self.estimates.set(self.estimates.get() + 1);
            let before = self.rows.partition_point(|row| row < part.start());
            100 * self.rows[before..].partition_point(|row| part.contains(row)) as u64
        };
        let sizes = Sizes::new([(shard, &self.owned)].into_iter(), &estimate);
        let history = self.recorder.history(Duration::from_millis(self.now_ms));
        let summary =
            summarize(history, &routes.iter().collect::<Vec<_>>(), &map_around(&routes), &sizes, self.max_key_bytes);
        assert!(summary.routes.is_sorted_by_key(|route| &route.start));
        for route in &summary.routes {
            let beside = route.hot_key.clone().and_then(|hot| hot.split);
            let splits = [&route.load_split, &route.size_split, &route.tail_split, &beside].into_iter().flatten();
            let is_steady = route.load_split.is_some() || route.costly_split.is_some();
            assert!(is_steady || route.load_quantiles.is_empty(), "{route:?}");
            for split in splits.chain(&route.load_quantiles) {
                assert!(route.start < split.key && route.end.as_ref().is_none_or(|end| split.key < end), "{route:?}");
                assert!(split.key.len() <= self.max_key_bytes, "{route:?}");
                assert!(split.load_below <= route.load && Some(split.bytes_below) <= route.bytes, "{route:?}");
            }
        }
        summary
    }

    fn route(&self) -> RouteStatistics {
        self.summary([self.owned.clone()]).routes.remove(0)
    }
}

#[test]
fn a_uniform_load_is_cut_in_the_middle_once_all_windows_are_full() {
    for mut leader in SEEDS.map(Leader::new) {
        leader.write(5_900, |_, random| random);
        assert_eq!((leader.summary([]).complete, leader.route().load_split), (false, None));
        leader.write(1_500, |_, random| random);
        let route = leader.route();
        assert_eq!((leader.summary([]).complete, route.hot_key, route.tail_split), (true, None, None));
        assert_near(route.load, 1_000);
        let split = route.load_split.unwrap();
        assert!(range(420..580).contains(&split.key), "{split:?}");
        assert_near(split.load_below, 500);
        assert_near(Some(split.bytes_below), 50_000);
        assert_eq!(route.load_quantiles.len(), 11);
        assert_near(route.load_quantiles[3].load_below, 333);
    }
}

#[test]
fn three_tenants_are_cut_between_two_and_random_transfers_nowhere() {
    for mut leader in SEEDS.map(Leader::new) {
        leader.commit(|first, second| [first, first / 300 * 300 + second % 300]);
        let route = leader.route();
        let bounds = ["user/0003", "user/0006"].map(Bytes::from);
        let split = route.load_split.unwrap();
        assert!(bounds.contains(&split.key) && split.crossing_above == 0, "{split:?}");
        assert!(route.load_quantiles.iter().any(|point| bounds.contains(&point.key)));
        // A load that is not steady has no quantiles, but a split for size must still respect it.
        leader.now_ms += 3_000;
        let route = leader.route();
        assert!(route.load_quantiles.is_empty() && bounds.contains(&route.size_split.unwrap().key));

        leader.commit(|first, second| [first, second]);
        let route = leader.route();
        assert_eq!(route.load_split, None);
        assert_near(route.txn_load, 1_000);
        assert_near(route.costly_split.map(|split| split.crossing_above), 500);
    }
}

#[test]
fn a_route_reports_the_routes_that_its_transactions_touch() {
    let mut leader = Leader { owned: range(0..600), ..Leader::new(0) };
    // Half of the first route's transactions touch the second, and half another group.
    leader.commit(|first, second| [first % 300, 300 + second * 2 / 3]);
    let routes = leader.summary([range(0..300), range(300..600)]).routes;
    for (route, others) in routes.iter().zip([&[1, 20_001][..], &[0]]) {
        assert_eq!(route.links.len(), others.len(), "{route:?}");
        for other in others {
            assert_near(route.links.iter().find(|link| link.route_id == *other).map(|link| link.load), 500);
        }
    }
    assert_near(routes[0].costly_split.as_ref().map(|split| split.crossing_above), 250);
}

#[test]
fn a_zipfian_load_is_cut_by_load_and_not_by_size() {
    for mut leader in SEEDS.map(Leader::new) {
        // The probability of key n is about proportional to 1/n, and the median is 31.
        leader.write(6_500, |_, random| 1_000_f64.powf(random as f64 / 1e3) as u64);
        let route = leader.route();
        assert!(range(18..55).contains(&route.load_split.unwrap().key));
        assert_near(route.size_split.unwrap().load_below, 900);
        assert_eq!((route.hot_key, route.tail_split), (None, None));
    }
}

#[test]
fn large_requests_weigh_more() {
    for mut leader in SEEDS.map(Leader::new) {
        for _ in 0..1_000 {
            leader.request(&key(0), 1, false);
            leader.request(&key(0), 1, false);
            leader.request(&key(1), 4, false);
        }
        let routes = leader.summary([range(0..1), range(1..2), range(2..3)]).routes;
        routes.iter().zip([667, 1_333, 0]).for_each(|(route, load)| assert_near(route.load, load));
    }
}

#[test]
fn sequential_inserts_get_a_tail_and_no_load_split() {
    for mut leader in SEEDS.map(Leader::new) {
        leader.write(6_500, |now, random| if random < 30 { 999_999 } else { now });
        leader.rows = (0..6_500).map(key).collect();
        let route = leader.route();
        assert_eq!((route.load_split, route.hot_key), (None, None));
        let tail = route.tail_split.unwrap();
        assert!(range(6_200..6_500).contains(&tail.key), "{tail:?}");
        assert_eq!(tail.load_below, Some(0));

        leader.rows.extend((6_500..10_000).map(key));
        assert_eq!(leader.route().tail_split, None, "a pass over existing keys has no empty tail");
    }
}

#[test]
fn a_single_hot_key_is_reported_with_a_cut_towards_the_other_load() {
    // The hot key, its share in thousandths, and the cut.
    let table = [(500, 1_000, None), (800, 600, Some(key(800))), (200, 600, Some("user/000200\0".into()))];
    for seed in SEEDS {
        for (hot, share, cut) in table.clone() {
            let mut leader = Leader::new(seed);
            leader.write(6_000, |now, random| if random < share { hot } else { now * 7 % 1_000 });
            let route = leader.route();
            assert_eq!((route.load_split, route.tail_split), (None, None));
            let found = route.hot_key.unwrap();
            assert_eq!((found.key, found.split.map(|split| split.key)), (key(hot), cut));
            assert_near(Some(found.load), share);
        }
    }
}

#[test]
fn bursts_get_no_load_split() {
    for mut leader in SEEDS.map(Leader::new) {
        // Each half of the history holds a burst, on top of a light steady load.
        while leader.now_ms < 9_000 {
            let number = leader.random.random_range(0..1_000);
            leader.request(&key(number), if leader.now_ms % 3_000 < 500 { 100 } else { 1 }, true);
            if leader.now_ms >= 6_000 && leader.now_ms.is_multiple_of(500) {
                assert_eq!(leader.route().load_split, None, "at {}", leader.now_ms);
            }
        }
    }
}

#[test]
fn a_shifted_load_is_not_cut_until_it_is_stable() {
    for mut leader in SEEDS.map(Leader::new) {
        leader.write(6_000, |_, random| random / 10);
        for _ in 0..4 {
            leader.write(1_000, |_, random| 900 + random / 10);
            let route = leader.route();
            assert_eq!((route.load_split, route.tail_split), (None, None), "at {}", leader.now_ms);
        }
        leader.write(2_000, |_, random| 900 + random / 10);
        assert!(range(940..960).contains(&leader.route().load_split.unwrap().key));
    }
}

#[test]
fn load_is_unknown_at_first_and_a_new_load_shows_within_half_a_window() {
    let mut leader = Leader::new(0);
    leader.now_ms = 100;
    assert_eq!((leader.summary([]).load, leader.route().load, leader.route().recent_load), (None, None, None));
    leader.now_ms = 60_000;
    assert_eq!(leader.route().load, Some(0));
    leader.write(500, |_, random| random);
    assert_eq!((leader.route().load, leader.route().recent_load), (Some(84), Some(1_000)));
}

#[test]
fn a_range_stops_counting_when_it_leaves_and_is_unknown_when_it_returns() {
    let mut leader = Leader::new(0);
    leader.write(7_000, |_, random| random);
    leader.owned = range(0..300);
    let summary = leader.summary([range(0..300)]);
    assert_near(summary.load, 300);
    assert_eq!((summary.bytes, summary.complete), (Some(30_000), true));

    leader.owned = range(0..1_000);
    leader.recorder.record_arrival(Duration::from_millis(leader.now_ms), range(300..1_000));
    let routes = || [range(0..300), range(300..1_000)];
    let summary = leader.summary(routes());
    assert_near(summary.routes[0].load, 300);
    assert_eq!((summary.routes[1].load, summary.load, summary.complete), (None, None, false));
    for (ms, complete) in [(1_000, false), (5_000, true)] {
        leader.write(ms, |_, random| 300 + random / 2);
        let summary = leader.summary(routes());
        assert_near(summary.routes[1].load, 1_000);
        assert_eq!(summary.complete, complete);
    }
}

#[test]
fn a_size_split_passes_long_prefixes_but_never_divides_one_key() {
    let mut leader = Leader::new(0);
    for byte in [0, b'p', 0xff] {
        leader.rows = (0..1_000).map(|number| [&[byte; 300][..], &key(number)].concat().into()).collect();
        assert_near(leader.route().size_split.map(|split| split.bytes_below), 50_000);
    }
    for rows in [vec![], vec![key(5)], [vec![key(1); 10], vec![key(5); 80], vec![key(9); 10]].concat()] {
        leader.rows = rows;
        assert_eq!(leader.route().size_split, None);
    }
}

#[test]
fn cuts_respect_the_key_size_limit() {
    let mut leader = Leader::new(0);
    leader.write(6_000, |_, random| random);
    leader.max_key_bytes = "user/0005".len();
    assert!(leader.route().load_split.is_some() && leader.route().size_split.is_some());
    leader.max_key_bytes = "user/000".len();
    assert_eq!((leader.route().load_split, leader.route().size_split), (None, None));

    leader.write(6_000, |_, random| if random < 800 { 1 } else { 7 });
    assert_eq!(leader.route().hot_key.unwrap().split, None);
    leader.max_key_bytes = key(1).len();
    assert_eq!(leader.route().hot_key.unwrap().split.unwrap().key, key(7));
}

#[test]
fn thousands_of_routes_take_bounded_work_and_space_and_the_notable_ones_are_reported() {
    let mut leader = Leader::new(0);
    leader.rows =
        (0..10_000).map(|route| route * 100 + 1).chain((0..900).map(|row| 800_001 + row / 10)).map(key).collect();
    leader.rows.sort();
    leader.write(6_000, |now, random| if now.is_multiple_of(2) { 900_001 + random / 11 } else { random * 997 });
    for padding in [0, 2_000] {
        let bound = |route: u64| Bytes::from([&key(route * 100)[..], &vec![0; padding]].concat());
        let summary = leader.summary((0..9_999).map(|id| Interval::new(bound(id), End::Key(bound(id + 1))).unwrap()));
        assert!(leader.estimates.take() < 500);
        assert!(summary.routes.len() <= MAX_ROUTES && summary.encoded_len() < FULL_MESSAGE_BYTES + 5_000);
        let route = |id| summary.routes.iter().find(|route| route.route_id == id).unwrap();
        assert!(route(8_000).size_split.is_some() && route(9_000).load_split.is_some());
        assert_near(summary.load, 1_000);
        assert_eq!(summary.bytes, Some(1_090_000));
    }
}

#[test]
fn a_redis_collection_is_one_hot_key_whether_its_writes_ascend_or_not() {
    for stride in [1, 7_919] {
        let mut leader = Leader::new(stride);
        for turn in 0..7_400 {
            let name = if turn % 5 == 0 { "rest" } else { "queue" };
            leader.request(&redis_row(&format!("{name}\0\x01{:04}", turn * stride % 10_000)), 1, true);
        }
        let route = leader.route();
        let hot = route.hot_key.unwrap();
        assert_eq!((route.load_split, route.tail_split), (None, None));
        assert_eq!([hot.key, hot.split.unwrap().key], ["queue\0\x01", "queue\0\x02"].map(redis_row));
    }
}

#[test]
fn an_internal_row_counts_as_load_but_is_never_a_hot_key() {
    let feed = Bytes::from([&Marker::new([7; 16]).prefix_of(KeyspaceId::FEEDS)[..], b"position"].concat());
    for (row, is_hot) in
        [(feed, false), (redis_row("\0\0m"), false), (redis_row("\0\x01"), true), ("\0\0m".into(), true)]
    {
        let mut leader = Leader::new(0);
        (0..7_400).for_each(|_| leader.request(&row, 1, false));
        let route = leader.route();
        assert_near(route.load, 1_000);
        assert_eq!((route.hot_key.is_some(), route.load_split), (is_hot, None), "{row:?}");
    }
}

#[test]
fn a_redis_collection_is_cut_by_size_only_if_it_has_most_of_the_bytes() {
    for (elements, is_cut) in [(100, false), (1_000, true)] {
        let rows = |(name, count)| (0..count).map(move |element| redis_row(&format!("{name}\0\x01{element:04}")));
        let rows = [("a", 100), ("b", elements), ("c", 100)].into_iter().flat_map(rows).collect();
        let owned = Interval::prefix(redis_row(""));
        let key = Leader { rows, owned, ..Leader::new(0) }.route().size_split.unwrap().key;
        assert_eq!(super::collection::around(&keyspaces(), &key).is_some(), is_cut, "{key:?}");
    }
}
