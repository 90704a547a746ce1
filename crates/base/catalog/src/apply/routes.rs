//! Route commands. Each carries the catalog version it expects and produces the next version.

use bytes::Bytes;
use drover_types::{CatalogVersion, End, Interval, Marker, RouteId};

use super::jobs::format_interval;
use super::{AuditNote, Decision, Evaluator, PendingReply, audited_key, format_key};
use crate::{CatalogRefusal, CatalogReply, Route, RouteMap, Split};

impl Evaluator<'_> {
    pub(super) fn split(&self, expected: CatalogVersion, id: RouteId, key: &Bytes) -> Result<Decision, CatalogRefusal> {
        let meta = &self.contents.meta;
        self.check_map_version(expected)?;
        let limit = self.max_route_key_bytes();
        if key.len() > limit as usize {
            return Err(CatalogRefusal::KeyTooLarge { bytes: key.len(), limit });
        }
        let route = self.contents.routes.holder(id, key)?;
        self.check_not_held(route)?;
        let part = |start: &Bytes, end| Interval::new(start.clone(), end).expect("the key lies inside");
        let left = Route { interval: part(route.interval.start(), End::Key(key.clone())), ..route.clone() };
        let interval = part(key, route.interval.end().clone());
        let right = Route { id: meta.next_route, interval, ..route.clone() };
        let version = CatalogVersion(meta.version.0 + 1);
        let details = format!("cut at {}, route {} from there on, version {version}", audited_key(key), right.id);
        let note = AuditNote { action: "split-range", subject: format!("route {id}"), details };
        let reply = CatalogReply::Split(Box::new(Split { version, left: left.clone(), right: right.clone() }));
        let mut plan = self.plan(PendingReply::Ready(reply), Some(note));
        plan.meta.next_route = RouteId(right.id.0 + 1);
        self.forget_boundary(&mut plan, key);
        self.change_routes(&mut plan, Vec::new(), vec![left, right]);
        plan.decided()
    }

    /// A key in a keyspace is stored behind the marker or, for an alias, behind its prefix.
    pub(super) fn max_route_key_bytes(&self) -> u32 {
        let keyspaces = self.contents.routes.keyspaces();
        let prefixes = keyspaces.iter().filter_map(|keyspace| keyspace.prefix.as_ref().map(Bytes::len));
        let added = prefixes.chain(keyspaces.marker().map(|_| Marker::OVERHEAD_BYTES)).max().unwrap_or(0);
        self.contents.meta.settings.max_key_bytes.saturating_add(added as u32)
    }

    pub(super) fn check_map_version(&self, expected: CatalogVersion) -> Result<(), CatalogRefusal> {
        let current = self.contents.meta.version;
        if expected == current { Ok(()) } else { Err(CatalogRefusal::StaleVersion { expected, current }) }
    }

    pub(super) fn check_not_held(&self, route: &Route) -> Result<(), CatalogRefusal> {
        match self.contents.overlapping_job(&route.interval) {
            Some(job) => Err(CatalogRefusal::RouteInMove { route: route.id, job: job.id }),
            None => Ok(()),
        }
    }
}

impl RouteMap {
    /// Returns route `id` if it can be split at `key`, which must be inside the route and not its first key.
    ///
    /// # Errors
    /// If the route does not exist, does not contain `key`, or starts at `key`.
    pub fn holder(&self, id: RouteId, key: &[u8]) -> Result<&Route, CatalogRefusal> {
        let holder = self.route_of(key);
        if holder.id != id {
            let route = self.route(id).ok_or(CatalogRefusal::UnknownRoute { route: id })?;
            if route.interval.end().as_key().is_none_or(|end| end != key) {
                let keys = format_interval(&route.interval, format_key);
                return Err(CatalogRefusal::KeyOutside { route: id, keys, key: format_key(key), holder: holder.id });
            }
        }
        if holder.interval.start() == key {
            return Err(CatalogRefusal::KeyAtBoundary { holder: holder.id, key: format_key(key) });
        }
        Ok(holder)
    }
}
