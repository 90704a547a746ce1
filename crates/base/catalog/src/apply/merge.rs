//! The catalog's two steps of a merge: the job that brings two routes into one shard, and the change of the map.

use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, RouteId};

use super::{AuditNote, Decision, Evaluator, PendingReply, audited_key};
use crate::job::JobOptions;
use crate::{CatalogChange, CatalogRefusal, CatalogReply, Route, RouteMap, RowKey, StartJob};

impl Evaluator<'_> {
    pub(super) fn start_merge(
        &self,
        expected_version: CatalogVersion,
        route: RouteId,
        neighbour: RouteId,
        options: JobOptions,
    ) -> Result<Decision, CatalogRefusal> {
        self.check_map_version(expected_version)?;
        let map = &self.contents.routes;
        let [neighbour, route] = map
            .adjacent(route, neighbour)
            .map(|[left, right]| [right, left])
            .or_else(|_| map.adjacent(neighbour, route))?;
        self.check_not_held(neighbour)?;
        let interval = route.interval.clone();
        let start = StartJob { expected_version, route: route.id, interval, target: neighbour.group, options };
        self.start_job(&start, Some(neighbour))
    }

    pub(super) fn merge_routes(
        &self,
        expected: CatalogVersion,
        left: RouteId,
        right: RouteId,
    ) -> Result<Decision, CatalogRefusal> {
        self.check_map_version(expected)?;
        let [left, right] = self.contents.routes.adjacent(left, right)?;
        self.check_not_held(left)?;
        self.check_not_held(right)?;
        let merged = left.merged_with(right)?;
        let version = CatalogVersion(expected.0 + 1);
        let key = right.interval.start();
        let details = format!("merged with route {} at {}, version {version}", right.id, audited_key(key));
        let note = AuditNote { action: "merge-routes", subject: format!("route {}", left.id), details };
        let reply = CatalogReply::Merged { version, route: Box::new(merged.clone()) };
        let mut plan = self.plan(PendingReply::Ready(reply), Some(note));
        plan.rows.push(CatalogChange::Delete(RowKey::Route(key.clone())));
        self.change_routes(&mut plan, vec![right.id], vec![merged]);
        self.forget_boundary(&mut plan, key);
        plan.decided()
    }
}

impl RouteMap {
    /// Returns two routes, of which the second must start where the first ends.
    ///
    /// # Errors
    /// If a route does not exist, or they are not adjacent in this order.
    pub fn adjacent(&self, left: RouteId, right: RouteId) -> Result<[&Route; 2], CatalogRefusal> {
        let find = |route| self.route(route).ok_or(CatalogRefusal::UnknownRoute { route });
        let left = find(left)?;
        let right = find(right)?;
        check_adjacent(left, right).map(|()| [left, right])
    }
}

impl Route {
    /// Returns this route, extended by the keys of `right`.
    ///
    /// # Errors
    /// Unless `right` follows it directly, in the same group and shard.
    pub fn merged_with(&self, right: &Route) -> Result<Route, CatalogRefusal> {
        check_adjacent(self, right)?;
        if !self.shares_shard_with(right) && guards::on(Guard::MergeOneShard) {
            return Err(CatalogRefusal::DifferentShards { left: self.id, right: right.id });
        }
        Ok(Route { interval: self.interval.hull(&right.interval), ..self.clone() })
    }
}

fn check_adjacent(left: &Route, right: &Route) -> Result<(), CatalogRefusal> {
    match left.interval.end().as_key() == Some(right.interval.start()) {
        true => Ok(()),
        false => Err(CatalogRefusal::NotAdjacent { left: left.id, right: right.id }),
    }
}
