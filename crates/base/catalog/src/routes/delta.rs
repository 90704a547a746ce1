//! Deltas between consecutive route map versions.

use std::collections::BTreeSet;

use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, Interval, RouteId, escape};

use super::Route;
use super::tiles::Tiles;

/// The changes from the map at `version - 1` to the map at `version`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteDelta {
    /// The version that this delta produces.
    pub version: CatalogVersion,
    /// The ids of removed routes.
    pub removed: Vec<RouteId>,
    /// New and modified routes.
    pub upserted: Vec<Route>,
}

/// Why a delta does not apply to a map. The map is unchanged, and the watcher must fetch a new snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeltaError {
    /// The delta does not directly follow the map's version.
    #[error(
        "a change to version {delta} does not follow version {map} of the map; nothing was changed; reload the map"
    )]
    Gap { map: CatalogVersion, delta: CatalogVersion },
    /// The delta removes a route that is not in the map.
    #[error("cannot remove route {id}, which is not in the map; nothing was changed; reload the map")]
    Unknown { id: RouteId },
    /// A route id would appear twice.
    #[error("route {id} would be in the map twice; nothing was changed; reload the map")]
    Duplicate { id: RouteId },
    /// The delta would leave keys without a route.
    #[error("some keys of route {id} would have no route; nothing was changed; reload the map")]
    Hole { id: RouteId },
    /// Two routes would cover one key.
    #[error("routes {first} and {second} would both cover {at:?}; nothing was changed; reload the map")]
    Overlap { first: RouteId, second: RouteId, at: String },
}

/// A sequence of adjacent new routes and the interval they cover.
pub(super) struct Run {
    pub(super) interval: Interval,
    pub(super) routes: Vec<Route>,
}

/// Sorts `routes` and groups them into runs of adjacent routes.
fn runs(routes: &[Route]) -> Result<Vec<Run>, DeltaError> {
    let mut sorted = routes.to_vec();
    sorted.sort_by(|a, b| a.interval.start().cmp(b.interval.start()));
    let mut runs: Vec<Run> = Vec::new();
    for route in sorted {
        if let Some(run) = runs.last_mut() {
            let start = route.interval.start();
            if run.interval.end().is_above(start) {
                let last = run.routes.last().expect("a run has a route");
                return Err(DeltaError::Overlap { first: last.id, second: route.id, at: escape(start) });
            }
            if run.interval.end().as_key() == Some(start) {
                run.interval = run.interval.hull(&route.interval);
                run.routes.push(route);
                continue;
            }
        }
        runs.push(Run { interval: route.interval.clone(), routes: vec![route] });
    }
    Ok(runs)
}

/// Validates the ids and bounds in `delta` against the part of the map that it touches. `highest` is at or above every
/// id in the map.
pub(super) fn check(tiles: &Tiles, highest: RouteId, delta: &RouteDelta) -> Result<Vec<Run>, DeltaError> {
    let removed: BTreeSet<RouteId> = delta.removed.iter().copied().collect();
    let mut upserted = BTreeSet::new();
    for route in &delta.upserted {
        if !upserted.insert(route.id) || removed.contains(&route.id) {
            return Err(DeltaError::Duplicate { id: route.id });
        }
    }
    let runs = runs(&delta.upserted)?;
    let mut replaced = BTreeSet::new();
    for run in &runs {
        let (first, last) = tiles.span(&run.interval);
        for old in tiles.between(first, last) {
            if !removed.contains(&old.id) && !upserted.contains(&old.id) && guards::on(Guard::DeltaFits) {
                let both = old.interval.intersection(&run.interval).expect("the span contains only overlapping routes");
                let new = run.routes.iter().find(|new| new.interval.contains(both.start()));
                let second = new.expect("a run has no gap").id;
                return Err(DeltaError::Overlap { first: old.id, second, at: escape(both.start()) });
            }
            if !run.interval.covers(&old.interval) && guards::on(Guard::DeltaFits) {
                return Err(DeltaError::Hole { id: old.id });
            }
            replaced.insert(old.id);
        }
    }
    // All other routes are unchanged. Only an invalid delta, or one that gives an old id to a new route, causes a full
    // scan.
    let stays = |id: RouteId| id <= highest && tiles.iter().any(|route| route.id == id);
    if let Some(&id) = removed.difference(&replaced).next() {
        return Err(if stays(id) { DeltaError::Hole { id } } else { DeltaError::Unknown { id } });
    }
    match upserted.difference(&replaced).find(|id| stays(**id)) {
        Some(&id) => Err(DeltaError::Duplicate { id }),
        None => Ok(runs),
    }
}
