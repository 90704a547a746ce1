//! Chooses the routes worth reporting, without measuring each one. Routes are in key order and named by their index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drover_catalog::Route;
use drover_raftgroup::LoadSample;
use drover_types::Interval;

use super::size::Sizes;

/// The most routes reported for a group.
pub(super) const MAX_ROUTES: usize = 256;
/// A route is large if it has at least one in this many of its group's bytes.
const LARGE_DIVISOR: u64 = 32;

/// The large routes, largest first. Halves the list, and skips the parts that are too small to contain one.
pub(super) fn largest(routes: &[&Route], sizes: &Sizes<'_>) -> Vec<usize> {
    let least = (sizes.bytes(&Interval::all()) / LARGE_DIVISOR).max(1);
    let mut found = Vec::new();
    let mut pending = vec![(0, routes)];
    while let Some((offset, part)) = pending.pop() {
        let (Some(first), Some(last)) = (part.first(), part.last()) else { continue };
        match sizes.bytes(&first.interval.hull(&last.interval)) {
            bytes if bytes < least => {}
            bytes if part.len() == 1 => found.push((Reverse(bytes), offset)),
            _ => {
                let (left, right) = part.split_at(part.len() / 2);
                pending.extend([(offset, left), (offset + left.len(), right)]);
            }
        }
    }
    found.sort_unstable();
    found.into_iter().map(|(_, index)| index).collect()
}

/// The routes to report, most important first: the busiest and the `largest` in turn, then others in key order, so that
/// the same idle routes are observed each time.
pub(super) fn by_priority(routes: &[&Route], samples: &[LoadSample], largest: &[usize]) -> Vec<usize> {
    let busiest = busiest(routes, samples);
    let notable = (0..MAX_ROUTES / 2).flat_map(|rank| [busiest.get(rank), largest.get(rank)]).flatten().copied();
    let mut seen = BTreeSet::new();
    notable.chain(0..routes.len()).filter(|index| seen.insert(*index)).take(MAX_ROUTES).collect()
}

fn busiest(routes: &[&Route], samples: &[LoadSample]) -> Vec<usize> {
    let mut units: BTreeMap<usize, f64> = BTreeMap::new();
    for sample in samples {
        let index = routes.partition_point(|route| !route.interval.end().is_above(&sample.key));
        if routes.get(index).is_some_and(|route| route.interval.contains(&sample.key)) {
            *units.entry(index).or_default() += sample.units;
        }
    }
    let mut busiest: Vec<usize> = units.keys().copied().collect();
    busiest.sort_by(|a, b| units[b].total_cmp(&units[a]));
    busiest
}
