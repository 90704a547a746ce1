//! Builds a group's statistics message.

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_catalog::{Route, RouteMap};
use drover_planner::split_pays;
use drover_raftgroup::LoadHistory;
use drover_types::Interval;
use drover_wire::proto::v1::{GroupStatistics, HotKey, RouteStatistics, SplitPoint};
use prost::Message;

use super::load::{Load, MIN_SIDE, truncated};
use super::size::Sizes;
use super::transactions::{self, Transactions};
use super::{collection, selection};

/// No route is added to a message of this size.
pub(super) const FULL_MESSAGE_BYTES: usize = 64 << 10;
/// The number of largest routes that are bisected.
const BISECTED_ROUTES: usize = 4;
/// The number of parts into which quantiles divide a steady load.
const LOAD_PARTS: u32 = 12;
/// Quantiles are cut to this length, so that they do not crowd routes out of the message.
const QUANTILE_KEY_BYTES: usize = 256;

/// Summarizes a group. `routes` are those that it owns entirely, in key order.
pub(super) fn summarize(
    mut history: LoadHistory,
    routes: &[&Route],
    map: &RouteMap,
    sizes: &Sizes<'_>,
    max_key_bytes: usize,
) -> GroupStatistics {
    history.samples.retain(|sample| sizes.owns_part_of(&Interval::point(sample.key.clone())));
    let keyspaces: &Keyspaces = map.keyspaces();
    // A collection counts as one key: its first row in the sample's route.
    let first_row = |key: &Bytes| match collection::around(keyspaces, key) {
        Some(rows) => rows.start().max(map.route_of(key).interval.start()).clone(),
        None => key.clone(),
    };
    for sample in &mut history.samples {
        sample.key = first_row(&sample.key);
        sample.txn = sample.txn.as_ref().map(|keys| keys.iter().map(first_row).collect());
    }
    history.samples.sort_by(|a, b| a.key.cmp(&b.key));
    history.arrivals.retain(|(range, _)| sizes.owns_part_of(range));

    let largest = selection::largest(routes, sizes);
    let mut touching = transactions::by_route(&history.samples, map);
    let mut reported = Vec::new();
    let mut message_bytes = 0;
    for index in selection::by_priority(routes, &history.samples, &largest) {
        let route = routes[index];
        let load = Load::of(&history, &route.interval);
        let bytes = sizes.bytes(&route.interval);
        let bisect = largest.iter().take(BISECTED_ROUTES).any(|large| *large == index);
        let txns = Transactions::new(route, map, load.with(touching.remove(&route.id).unwrap_or_default()));
        let statistics = MeasuredRoute { route, keyspaces, load, txns, bytes, sizes, max_key_bytes }.statistics(bisect);
        message_bytes += statistics.encoded_len();
        reported.push(statistics);
        if message_bytes >= FULL_MESSAGE_BYTES {
            break;
        }
    }
    reported.sort_by(|a, b| a.start.cmp(&b.start));
    let load = Load::of(&history, &Interval::all());
    GroupStatistics {
        load: load.rate(),
        bytes: Some(sizes.bytes(&Interval::all())),
        routes: reported,
        complete: load.is_complete(),
        write_load: load.writes().rate(),
    }
}

struct MeasuredRoute<'a> {
    route: &'a Route,
    keyspaces: &'a Keyspaces,
    load: Load<'a>,
    txns: Transactions<'a>,
    bytes: u64,
    sizes: &'a Sizes<'a>,
    max_key_bytes: usize,
}

impl MeasuredRoute<'_> {
    fn statistics(&self, bisect: bool) -> RouteStatistics {
        let interval = &self.route.interval;
        let load = &self.load;
        let hot_key = self.hot_key();
        let front = load.sequential_front();
        let is_indivisible = hot_key.is_some() || (front.is_some() && load.is_mostly_writes());
        let load_cut = if is_indivisible { None } else { load.steady_cut(self.max_key_bytes) };
        let size_cut = if bisect { self.sizes.middle(interval, self.bytes, self.max_key_bytes) } else { None };
        let split = load_cut.and_then(|key| self.split_at(self.quiet_near(key, 0.5, 0.5 - MIN_SIDE), load));
        let total = load.rate();
        let write_load = load.writes().rate();
        let pays = split.as_ref().is_some_and(|split| {
            let [total, writes, below] = [total, write_load, split.load_below].map(Option::unwrap_or_default);
            split_pays(total, writes, below, split.crossing_above.min(split.crossing_below))
        });
        RouteStatistics {
            route_id: self.route.id.0,
            start: interval.start().clone(),
            end: interval.end().as_key().cloned(),
            load: total,
            write_load,
            txn_load: self.txns.load.rate(),
            links: self.txns.links(),
            recent_load: load.recent().rate(),
            bytes: Some(self.bytes),
            load_quantiles: if split.is_some() { self.load_quantiles() } else { Vec::new() },
            load_split: split.clone().filter(|_| pays),
            costly_split: split.filter(|_| !pays),
            size_split: size_cut.and_then(|key| self.size_split(key)),
            tail_split: front.and_then(|front| self.tail(front)),
            hot_key,
        }
    }

    fn load_quantiles(&self) -> Vec<SplitPoint> {
        let step = f64::from(LOAD_PARTS).recip();
        let keys = (1..LOAD_PARTS).map(|part| f64::from(part) * step).filter_map(|share| {
            let key = truncated(self.load.quantile(share)?, self.max_key_bytes.min(QUANTILE_KEY_BYTES));
            Some(self.quiet_near(key, share, step / 2.0))
        });
        let mut keys: Vec<Bytes> = keys.collect();
        keys.dedup();
        keys.into_iter().filter_map(|key| self.split_at(key, &self.load)).collect()
    }

    /// Moves a cut that has `share` of the load below it to where fewer transactions cross, by at most `slack`.
    fn quiet_near(&self, cut: Bytes, share: f64, slack: f64) -> Bytes {
        let near = self.load.quantile(share - slack).zip(self.load.quantile(share + slack));
        near.and_then(|(low, high)| self.txns.quieter_cut(&cut, low..=high, self.max_key_bytes)).unwrap_or(cut)
    }

    /// Leaves a quarter of the bytes on each side. Within that, it cuts where few transactions cross, and outside a
    /// collection.
    fn size_split(&self, middle: Bytes) -> Option<SplitPoint> {
        let near =
            self.txns.cuts_with(|key| self.sizes.below(&self.route.interval, key), self.bytes / 4..self.bytes / 4 * 3);
        let middle = near.and_then(|near| self.txns.quieter_cut(&middle, near, self.max_key_bytes)).unwrap_or(middle);
        let rows = collection::around(self.keyspaces, &middle);
        let ends = rows.iter().flat_map(|rows| [Some(rows.start()), rows.end().as_key()]).flatten();
        let mut splits = ends.filter_map(|end| self.split_at(end.clone(), &self.load));
        let even = splits.find(|split| split.bytes_below.abs_diff(self.bytes / 2) <= self.bytes / 4);
        even.or_else(|| self.split_at(middle, &self.load))
    }

    /// Moves a cut from inside a collection to its end.
    fn after_collection(&self, cut: Bytes) -> Bytes {
        collection::around(self.keyspaces, &cut).and_then(|rows| rows.end().as_key().cloned()).unwrap_or(cut)
    }

    fn hot_key(&self) -> Option<HotKey> {
        let key = self.load.hot_key().filter(|key| !collection::is_internal(self.keyspaces, key))?;
        let load = self.load.only(|sample| sample.key == key).rate()?;
        let cut = self.load.cut_beside(key, self.max_key_bytes).map(|cut| self.after_collection(cut));
        let split = cut.and_then(|cut| self.split_at(cut, &self.load));
        Some(HotKey { key: key.clone(), load, split })
    }

    /// All further writes go above `front`, so only reads count below it. A pass over existing keys also ascends, but
    /// has data ahead of it.
    fn tail(&self, front: &Bytes) -> Option<SplitPoint> {
        let split = self.split_at(truncated(front, self.max_key_bytes), &self.load.only(|sample| !sample.is_write))?;
        (self.bytes - split.bytes_below <= self.bytes / 4).then_some(split)
    }

    /// `None` unless `key` is strictly inside the route.
    fn split_at(&self, key: Bytes, load: &Load<'_>) -> Option<SplitPoint> {
        let interval = &self.route.interval;
        (interval.contains(&key) && key != interval.start()).then(|| SplitPoint {
            load_below: load.below(&key).rate(),
            bytes_below: self.sizes.below(interval, &key).min(self.bytes),
            crossing_below: self.txns.crossing(|other| *other < key),
            crossing_above: self.txns.crossing(|other| *other >= key),
            key,
        })
    }
}
