//! Loads a catalog from rows and checks its invariants.

use std::collections::{BTreeMap, BTreeSet};

use drover_types::{CatalogVersion, GroupId, JobId, NodeId, StoreId};

use crate::catalog::{Catalog, Contents};
use crate::node_entry::{check_addresses, check_capabilities};
use crate::placement::Placement;
use crate::row::CatalogRow;
use crate::{CatalogChange, RouteMap, RouteMapError, RouteState, Version, legacy};

/// A violated catalog invariant, caused by corrupt rows or a bug.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCatalog {
    /// The catalog has rows but no meta row.
    #[error("the catalog has rows but its counters are missing")]
    NoMeta,
    /// The routes do not form a valid map.
    #[error("the route map is invalid: {0}")]
    Routes(#[from] RouteMapError),
    /// An object has an id that was never allocated.
    #[error("{what} {id} was never allocated; the next id is {next}")]
    NotGivenOut { what: &'static str, id: u64, next: u64 },
    /// Entries are missing from a log.
    #[error("the log of {what} has {have} entries up to {last}; it should have {want} up to {end}")]
    Log { what: &'static str, have: usize, last: u64, want: u64, end: u64 },
    /// A route refers to a group that does not exist.
    #[error("route {route} names group {group}, which does not exist")]
    RouteGroup { route: drover_types::RouteId, group: GroupId },
    /// A group is invalid.
    #[error("group {group}: {why}")]
    Group { group: GroupId, why: String },
    /// A node is invalid.
    #[error("node {node}: {why}")]
    Node { node: NodeId, why: String },
    /// A user or token is invalid.
    #[error("{why}")]
    Access { why: String },
    /// The keyspaces are invalid.
    #[error("the keyspaces are invalid: {why}")]
    Keyspaces { why: String },
    /// A job is invalid.
    #[error("job {job}: {why}")]
    Job { job: JobId, why: String },
    /// Compatibility versions contradict each other.
    #[error("the compatibility versions contradict each other: {why}")]
    Compat { why: &'static str },
}

impl Catalog {
    /// Builds a catalog from rows in any order.
    ///
    /// # Errors
    /// If the rows do not form a valid catalog.
    pub fn from_rows(rows: impl IntoIterator<Item = CatalogRow>) -> Result<Self, InvalidCatalog> {
        let mut meta = None;
        let mut routes = Vec::new();
        let mut others = BTreeMap::new();
        for row in rows {
            match row {
                CatalogRow::Meta(row) => meta = Some(*row),
                CatalogRow::Route(route) => routes.push(route),
                row => drop(others.insert(row.key(), row)),
            }
        }
        let is_empty = routes.is_empty() && others.is_empty();
        let Some(meta) = meta else { return if is_empty { Ok(Self::default()) } else { Err(InvalidCatalog::NoMeta) } };
        let routes = RouteMap::new(meta.version, routes)?;
        let mut contents = Contents::new(meta, routes);
        // In key order, the entries of each log arrive oldest first.
        others.into_values().for_each(|row| contents.apply_change(&CatalogChange::Put(row)));
        contents.routes = contents.routes.with_keyspaces(contents.keyspaces.published());
        contents.validate()?;
        Ok(Self { contents: Some(contents) })
    }

    /// Checks all invariants. Scans the whole catalog.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn validate(&self) -> Result<(), InvalidCatalog> {
        self.contents.as_ref().map_or(Ok(()), Contents::validate)
    }
}

impl Contents {
    fn validate(&self) -> Result<(), InvalidCatalog> {
        self.validate_routes()?;
        self.validate_groups()?;
        self.validate_nodes()?;
        self.validate_placement()?;
        self.access.validate().map_err(|why| InvalidCatalog::Access { why })?;
        self.keyspaces.validate(self.meta.version).map_err(|why| InvalidCatalog::Keyspaces { why })?;
        self.validate_logs()?;
        self.validate_jobs()?;
        self.validate_compat()
    }

    fn validate_routes(&self) -> Result<(), InvalidCatalog> {
        self.routes.validate()?;
        for route in self.routes.routes() {
            check_allocated("route", route.id.0, self.meta.next_route.0)?;
            check_allocated("shard", route.shard.0, self.meta.next_shard.0)?;
            if !self.groups.contains_key(&route.group) {
                return Err(InvalidCatalog::RouteGroup { route: route.id, group: route.group });
            }
        }
        Ok(())
    }

    fn validate_groups(&self) -> Result<(), InvalidCatalog> {
        if !self.groups.contains_key(&GroupId::DEFAULT) {
            let why = "the default group is missing".to_owned();
            return Err(InvalidCatalog::Group { group: GroupId::DEFAULT, why });
        }
        for (&group, descriptor) in &self.groups {
            check_allocated("group", group.0, self.meta.next_group.0)?;
            descriptor.validate().map_err(|why| InvalidCatalog::Group { group, why })?;
            if let Some(node) = descriptor.replicas.keys().find(|node| !self.nodes.contains_key(node)) {
                let why = format!("it has a replica on node {node}, which does not exist");
                return Err(InvalidCatalog::Group { group, why });
            }
        }
        Ok(())
    }

    fn validate_nodes(&self) -> Result<(), InvalidCatalog> {
        let mut stores: BTreeMap<StoreId, NodeId> = BTreeMap::new();
        let present = self.nodes.values().map(|node| (node.id, node.presence.as_ref().map(|p| p.store)));
        let gone = self.removed.values().map(|node| (node.id, node.store));
        for (node, store) in present.chain(gone) {
            check_allocated("node", node.0, self.meta.next_node.0)?;
            if let Some(other) = store.and_then(|store| stores.insert(store, node)) {
                let why = format!("it shares a data directory with node {other}");
                return Err(InvalidCatalog::Node { node, why });
            }
        }
        for (&node, entry) in &self.nodes {
            let invalid = |why| InvalidCatalog::Node { node, why };
            if self.removed.contains_key(&node) {
                return Err(invalid("it is both registered and removed".to_owned()));
            }
            check_addresses(&entry.address, &entry.admin_address).map_err(|e| invalid(e.to_string()))?;
            if let Some(presence) = &entry.presence {
                check_capabilities(&presence.capabilities, true).map_err(|e| invalid(e.to_string()))?;
                if presence.renewed > self.meta.clock || presence.serving_since > Some(presence.renewed) {
                    return Err(invalid("its heartbeat or serving time is in the future".to_owned()));
                }
            }
        }
        Ok(())
    }

    fn validate_placement(&self) -> Result<(), InvalidCatalog> {
        let Placement { groups, removed_groups, decommissioning, .. } = &self.placement;
        if let Some(&group) = groups.keys().find(|group| !self.groups.contains_key(group)) {
            return Err(InvalidCatalog::Group { group, why: "it has a placement but does not exist".to_owned() });
        }
        for &group in removed_groups {
            check_allocated("group", group.0, self.meta.next_group.0)?;
            if self.groups.contains_key(&group) {
                return Err(InvalidCatalog::Group { group, why: "it exists and has a tombstone".to_owned() });
            }
        }
        if let Some(&node) = decommissioning.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(InvalidCatalog::Node { node, why: "it is decommissioning but does not exist".to_owned() });
        }
        Ok(())
    }

    fn validate_logs(&self) -> Result<(), InvalidCatalog> {
        let Contents { meta, .. } = self;
        let versions: Vec<u64> = self.deltas.iter().map(|delta| delta.version.0).collect();
        check_log("route changes", &versions, CatalogVersion::FIRST.0, meta.version.0, meta.settings.delta_log)?;
        let audit: Vec<u64> = self.audit.iter().map(|event| event.seq).collect();
        let end = meta.next_audit.saturating_sub(1);
        let bound = meta.settings.audit_log;
        // Once clients' events fill half of the log, they displace each other and leave holes.
        let may_have_holes =
            self.at_least(legacy::REPORTED_EVENTS) && (bound / 2..=bound).contains(&(audit.len() as u32));
        if !may_have_holes || audit.last() != Some(&end) {
            check_log("audit events", &audit, 0, end, bound)?;
        }
        let requests: Vec<u64> = self.requests.iter().map(|record| record.seq).collect();
        check_log("replies", &requests, 0, meta.next_request.saturating_sub(1), meta.settings.request_log)?;
        let ids: BTreeSet<_> = self.requests.iter().map(|record| record.id).collect();
        if ids.len() != self.requests.len() || self.request_ids.len() != ids.len() {
            let have = ids.len();
            let want = self.requests.len() as u64;
            let end = meta.next_request.saturating_sub(1);
            return Err(InvalidCatalog::Log { what: "replies to distinct requests", have, last: end, want, end });
        }
        Ok(())
    }

    fn validate_jobs(&self) -> Result<(), InvalidCatalog> {
        let holders: Vec<_> = self.jobs.values().filter(|job| job.holds_range()).collect();
        for (&job, record) in &self.jobs {
            let invalid = |why: String| InvalidCatalog::Job { job, why };
            check_allocated("job", job.0, self.meta.next_job.0)?;
            check_allocated("shard", record.shard.0, self.meta.next_shard.0)?;
            record.validate().map_err(invalid)?;
            for group in [record.source, record.target] {
                let removed_later = record.phase.has_ended() && self.placement.removed_groups.contains(&group);
                if !self.groups.contains_key(&group) && !removed_later {
                    return Err(invalid(format!("it names group {group}, which does not exist")));
                }
            }
        }
        for (n, job) in holders.iter().enumerate() {
            let invalid = |why: String| Err(InvalidCatalog::Job { job: job.id, why });
            if let Some(other) = holders[n + 1..].iter().find(|other| other.interval.overlaps(&job.interval)) {
                return invalid(format!("its interval overlaps with that of job {}", other.id));
            }
            let route = self.routes.route_of(job.interval.start());
            let expected = if job.is_handed_over() { (job.target, job.shard) } else { (job.source, route.shard) };
            if (route.group, route.shard) != expected {
                return invalid(format!("route {} names group {}", route.id, route.group));
            }
            match job.own_route {
                Some(own) if (own, &job.interval) != (route.id, &route.interval) => {
                    return invalid(format!("its interval does not match route {own}"));
                }
                None if !route.interval.covers(&job.interval) => {
                    return invalid(format!("its interval does not lie within route {}", route.id));
                }
                Some(_) | None => {}
            }
        }
        for route in self.routes.routes() {
            let RouteState::WriteFenced { job } = route.state else { continue };
            if !holders.iter().any(|holder| holder.id == job && holder.own_route == Some(route.id)) {
                let why = format!("it fences route {} but does not hold that route", route.id);
                return Err(InvalidCatalog::Job { job, why });
            }
        }
        Ok(())
    }

    fn validate_compat(&self) -> Result<(), InvalidCatalog> {
        let Contents { meta, .. } = self;
        let contradiction = match (meta.cluster_version, &meta.freeze) {
            (None, Some(_)) => Some("the cluster version is frozen but unknown"),
            (None, None) if meta.high_water > Version::default() => {
                Some("the high-water mark is set but the cluster version is unknown")
            }
            (Some(version), _) if version != meta.high_water => Some("the high-water mark is not the cluster version"),
            (Some(version), Some(freeze)) if freeze.version != version => {
                Some("the frozen version is not the cluster version")
            }
            (None | Some(_), _) => None,
        };
        contradiction.map_or(Ok(()), |why| Err(InvalidCatalog::Compat { why }))
    }
}

fn check_allocated(what: &'static str, id: u64, next: u64) -> Result<(), InvalidCatalog> {
    if id == 0 || id >= next { Err(InvalidCatalog::NotGivenOut { what, id, next }) } else { Ok(()) }
}

/// Checks that a log holds exactly the last `bound` entries of the consecutive sequence `(start, end]`.
fn check_log(what: &'static str, numbers: &[u64], start: u64, end: u64, bound: u32) -> Result<(), InvalidCatalog> {
    let want = end.saturating_sub(start).min(bound.into());
    let expected = end + 1 - want..=end;
    if numbers.iter().copied().eq(expected) {
        return Ok(());
    }
    Err(InvalidCatalog::Log { what, have: numbers.len(), last: numbers.last().copied().unwrap_or(0), want, end })
}
