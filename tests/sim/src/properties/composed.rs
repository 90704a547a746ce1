use std::collections::BTreeMap;
use std::sync::Arc;

use drover_catalog::Catalog;
use drover_types::{CatalogVersion, GroupId};

use super::{Newest, Property, Tick};

/// Composed-1: a group's ownership of a range starts at exactly the catalog version that routes the range to it. A
/// request's route version therefore determines whether the group may serve it.
#[derive(Default)]
pub struct Composed {
    newest: Newest,
    catalogs: BTreeMap<CatalogVersion, Arc<Catalog>>,
    /// Creating a keyspace raises the versions of intervals without moving them.
    has_keyspaces: bool,
}

impl Composed {
    /// Returns whether `version` routes `interval` to `group`. Returns `None` if that version was not observed, or
    /// routes only part of the interval to the group.
    fn routes_to(&self, version: CatalogVersion, interval: &drover_types::Interval, group: GroupId) -> Option<bool> {
        let map = self.catalogs.get(&version)?.routes()?;
        let mut named = map.intersecting(interval).map(|route| route.group == group);
        let first = named.next()?;
        named.all(|other| other == first).then_some(first)
    }
}

impl Property for Composed {
    fn name(&self) -> &'static str {
        "ownership begins with the route"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for replica in tick.changed {
            if let Some(catalog) = &replica.catalog
                && let Some(map) = catalog.routes()
            {
                self.has_keyspaces |= catalog.keyspace_registry().is_some_and(|registry| registry.marker.is_some());
                self.catalogs.entry(map.version()).or_insert_with(|| Arc::clone(catalog));
            }
        }
        if !self.newest.record(tick.changed) {
            return Ok(());
        }
        for (group, (_, state)) in &self.newest.0 {
            for owned in &state.owned {
                let interval = &owned.interval;
                let since = owned.acquired_version;
                if self.routes_to(since, interval, *group) == Some(false) {
                    return Err(format!(
                        "group {group} owns {interval} since version {since}, which routes it to another group"
                    ));
                }
                let before = since.0.checked_sub(1).map(CatalogVersion);
                if since > CatalogVersion::FIRST
                    && !self.has_keyspaces
                    && before.and_then(|before| self.routes_to(before, interval, *group)) == Some(true)
                {
                    return Err(format!(
                        "group {group} owns {interval} since version {since}, but had the route one version earlier"
                    ));
                }
            }
        }
        Ok(())
    }
}
