//! What the sampled transactions of one route show: the other routes that they touch, and the cuts that they cross.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use drover_catalog::{Route, RouteMap};
use drover_raftgroup::LoadSample;
use drover_types::RouteId;
use drover_wire::proto::v1::RouteLink;

use super::load::Load;

const MAX_LINKS: usize = 16;

fn keys(sample: &LoadSample) -> &[Bytes] {
    sample.txn.as_deref().unwrap_or_default()
}

fn routes_of(sample: &LoadSample, map: &RouteMap) -> BTreeSet<RouteId> {
    keys(sample).iter().map(|key| map.route_of(key).id).collect()
}

/// The samples of the transactions that touch each route.
pub(super) fn by_route<'a>(
    samples: impl IntoIterator<Item = &'a LoadSample>,
    map: &RouteMap,
) -> BTreeMap<RouteId, Vec<&'a LoadSample>> {
    let mut found: BTreeMap<RouteId, Vec<&LoadSample>> = BTreeMap::new();
    for sample in samples {
        routes_of(sample, map).into_iter().for_each(|route| found.entry(route).or_default().push(sample));
    }
    found
}

pub(super) struct Transactions<'a> {
    route: &'a Route,
    map: &'a RouteMap,
    pub load: Load<'a>,
    /// A cut between each two sampled keys, in order, with the number of samples that have keys on both sides.
    cuts: Vec<(Bytes, i32)>,
}

impl<'a> Transactions<'a> {
    /// `load` has the samples that touch the route.
    pub fn new(route: &'a Route, map: &'a RouteMap, load: Load<'a>) -> Self {
        // Count +1 at each transaction's lowest key in the route, and -1 at its highest. The running sum is the number
        // that cross a cut.
        let mut opened: BTreeMap<&Bytes, i32> = BTreeMap::new();
        for sample in load.samples() {
            let inside = keys(sample).iter().filter(|key| route.interval.contains(key));
            for (key, change) in [(inside.clone().min(), 1), (inside.max(), -1)] {
                key.into_iter().for_each(|key| *opened.entry(key).or_default() += change);
            }
        }
        let mut cuts = Vec::new();
        let mut open = 0;
        for ((low, change), high) in opened.iter().zip(opened.keys().skip(1)) {
            open += change;
            // The shortest key between the two is most likely a bound of the application's, such as a tenant's prefix.
            let shared = low.iter().zip(high.iter()).take_while(|(low, high)| low == high).count();
            cuts.push((high.slice(..=shared), open));
        }
        Self { route, map, load, cuts }
    }

    pub fn links(&self) -> Vec<RouteLink> {
        let others = by_route(self.load.samples(), self.map).into_iter().filter(|(id, _)| *id != self.route.id);
        let link =
            |(id, samples): (RouteId, _)| Some(RouteLink { route_id: id.0, load: self.load.with(samples).rate()? });
        let mut links: Vec<RouteLink> = others.filter_map(link).collect();
        links.sort_by_key(|link| Reverse(link.load));
        links.truncate(MAX_LINKS);
        links
    }

    /// The load of the transactions that have keys both in a part of the route and in the rest of its group.
    pub fn crossing(&self, is_in_part: impl Fn(&Bytes) -> bool) -> u64 {
        let leaves = |key: &Bytes| self.route.interval.contains(key) && is_in_part(key);
        let stays = |key: &Bytes| !leaves(key) && self.map.route_of(key).group == self.route.group;
        let crosses = |sample: &LoadSample| keys(sample).iter().any(leaves) && keys(sample).iter().any(stays);
        self.load.only(crosses).rate().unwrap_or(0)
    }

    /// The first and the last cut for which `position`, which must ascend with the key, is in `wanted`.
    pub fn cuts_with(&self, position: impl Fn(&Bytes) -> u64, wanted: Range<u64>) -> Option<RangeInclusive<&Bytes>> {
        let [first, end] =
            [wanted.start, wanted.end].map(|at| self.cuts.partition_point(|(key, _)| position(key) < at));
        let cuts = self.cuts.get(first..end)?;
        Some(&cuts.first()?.0..=&cuts.last()?.0)
    }

    /// The key in `near` that the fewest transactions cross. Returns `None` unless that at least halves the crossings
    /// at `wanted`. A smaller difference may be chance, and is not worth an uneven split.
    pub fn quieter_cut(&self, wanted: &Bytes, near: RangeInclusive<&Bytes>, max_key_bytes: usize) -> Option<Bytes> {
        let allowed = self.cuts.iter().filter(|(key, _)| near.contains(&key) && key.len() <= max_key_bytes);
        let (key, _) = allowed.min_by_key(|(key, open)| (*open, key.len()))?;
        let crossing = |cut: &Bytes| self.crossing(|key| key >= cut);
        (2 * crossing(key) < crossing(wanted)).then(|| key.clone())
    }
}
