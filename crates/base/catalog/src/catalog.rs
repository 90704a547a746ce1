//! The replicated catalog state and its queries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use drover_types::{CatalogVersion, GroupId, Interval, JobId, NodeId, PhysicalMs};

use crate::access::Access;
use crate::hold::Holds;
use crate::job::SplitJob;
use crate::keyspace::KeyspaceRows;
use crate::placement::Placement;
use crate::row::{AuditEvent, CatalogRow, Meta, RequestRecord};
use crate::{
    CatalogChange, CatalogSettings, CompatNode, CompatState, GroupDescriptor, NodeEntry, RemovedNode, RequestId,
    RouteDelta, RouteMap, RowKey, Version,
};

/// The catalog of a cluster. It is empty until bootstrap and changes only through [`Catalog::apply`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    pub(crate) contents: Option<Contents>,
}

/// The contents of a bootstrapped catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) meta: Meta,
    pub(crate) routes: RouteMap,
    pub(crate) nodes: BTreeMap<NodeId, NodeEntry>,
    pub(crate) removed: BTreeMap<NodeId, RemovedNode>,
    pub(crate) groups: BTreeMap<GroupId, GroupDescriptor>,
    /// Recent route changes. The last one produced the version of `routes`.
    pub(crate) deltas: VecDeque<Arc<RouteDelta>>,
    pub(crate) audit: VecDeque<Arc<AuditEvent>>,
    pub(crate) requests: VecDeque<Arc<RequestRecord>>,
    /// Maps a request id to its sequence number in `requests`.
    pub(crate) request_ids: BTreeMap<RequestId, u64>,
    /// Live jobs and retained ended jobs.
    pub(crate) jobs: BTreeMap<JobId, Arc<SplitJob>>,
    pub(crate) holds: Holds,
    pub(crate) keyspaces: KeyspaceRows,
    pub(crate) access: Arc<Access>,
    pub(crate) placement: Placement,
}

impl Catalog {
    /// Whether the cluster was created.
    pub fn is_bootstrapped(&self) -> bool {
        self.contents.is_some()
    }

    /// The stored counters, settings and versions.
    pub fn meta(&self) -> Option<&Meta> {
        self.contents.as_ref().map(|contents| &contents.meta)
    }

    /// The settings that the cluster was created with.
    pub fn settings(&self) -> Option<&CatalogSettings> {
        self.contents.as_ref().map(|contents| &contents.meta.settings)
    }

    /// The routes, and their version.
    pub fn routes(&self) -> Option<&RouteMap> {
        self.contents.as_ref().map(|contents| &contents.routes)
    }

    /// Increases with every observable change. Zero for an empty catalog.
    pub fn revision(&self) -> u64 {
        self.contents.as_ref().map_or(0, |contents| contents.meta.revision)
    }

    /// The highest oracle time that any command has carried. Node expiry uses it as the current time.
    pub fn clock(&self) -> PhysicalMs {
        self.contents.as_ref().map_or(PhysicalMs::default(), |contents| contents.meta.clock)
    }

    /// The deltas from `version` to the current map, oldest first. Returns `None` if they were trimmed, a keyspace has
    /// changed or `version` is in the future, in which case the caller needs a snapshot.
    pub fn deltas_since(&self, version: CatalogVersion) -> Option<impl Iterator<Item = &Arc<RouteDelta>>> {
        let contents = self.contents.as_ref().filter(|contents| contents.routes.keyspaces().version() <= version)?;
        let behind = contents.meta.version.0.checked_sub(version.0)?;
        let skip = contents.deltas.len().checked_sub(usize::try_from(behind).ok()?)?;
        Some(contents.deltas.iter().skip(skip))
    }

    /// The nodes, in id order.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeEntry> {
        self.contents.iter().flat_map(|contents| contents.nodes.values())
    }

    /// Looks up a node.
    pub fn node(&self, id: NodeId) -> Option<&NodeEntry> {
        self.contents.as_ref()?.nodes.get(&id)
    }

    /// The tombstones of removed nodes, in id order.
    pub fn removed_nodes(&self) -> impl Iterator<Item = &RemovedNode> {
        self.contents.iter().flat_map(|contents| contents.removed.values())
    }

    /// The desired replicas of every group, in group id order.
    pub fn groups(&self) -> impl Iterator<Item = &GroupDescriptor> {
        self.contents.iter().flat_map(|contents| contents.groups.values())
    }

    /// The desired replicas of a group.
    pub fn group(&self, id: GroupId) -> Option<&GroupDescriptor> {
        self.contents.as_ref()?.groups.get(&id)
    }

    /// Live jobs and retained ended jobs, in id order.
    pub fn jobs(&self) -> impl DoubleEndedIterator<Item = &Arc<SplitJob>> {
        self.contents.iter().flat_map(|contents| contents.jobs.values())
    }

    /// Looks up a job.
    pub fn job(&self, id: JobId) -> Option<&Arc<SplitJob>> {
        self.contents.as_ref()?.jobs.get(&id)
    }

    /// Whether a job has exclusive use of any key of `interval`.
    pub fn is_held_by_job(&self, interval: &Interval) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.overlapping_job(interval).is_some())
    }

    /// Whether the reply to a request is recorded, so that a retry changes nothing.
    pub fn has_applied(&self, request: RequestId) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.recorded(request).is_some())
    }

    /// The id below which every job has ended.
    pub fn job_horizon(&self) -> JobId {
        let Some(contents) = &self.contents else { return JobId(0) };
        let live = contents.jobs.values().find(|job| !job.phase.has_ended());
        live.map_or(contents.meta.next_job, |job| job.id)
    }

    /// The retained audit events, oldest first.
    pub fn audit(&self) -> impl DoubleEndedIterator<Item = &AuditEvent> {
        self.contents.iter().flat_map(|contents| contents.audit.iter().map(Arc::as_ref))
    }

    /// The compatibility state. `None` if there is no cluster.
    pub fn compat(&self) -> Option<CompatState> {
        self.contents.as_ref().map(Contents::compat)
    }

    /// Whether every current and future node supports the features of `version`.
    pub fn at_least(&self, version: Version) -> bool {
        self.contents.as_ref().is_some_and(|contents| contents.at_least(version))
    }

    /// Checks that all of `nodes` listed `capability` in their latest report.
    ///
    /// # Errors
    /// The nodes that lack the capability or are unknown.
    pub fn all_have(&self, capability: &str, nodes: &BTreeSet<NodeId>) -> Result<(), Vec<NodeId>> {
        let lacks = |node: &NodeId| !self.node(*node).is_some_and(|entry| entry.has_capability(capability));
        let lacking: Vec<NodeId> = nodes.iter().copied().filter(lacks).collect();
        if lacking.is_empty() { Ok(()) } else { Err(lacking) }
    }

    /// All rows, in the order of their keys.
    pub fn rows(&self) -> impl Iterator<Item = CatalogRow> {
        self.contents.iter().flat_map(Contents::rows)
    }
}

impl Contents {
    /// Creates contents that have no other rows yet.
    pub(crate) fn new(meta: Meta, routes: RouteMap) -> Self {
        Self {
            meta,
            routes,
            nodes: BTreeMap::new(),
            removed: BTreeMap::new(),
            groups: BTreeMap::new(),
            deltas: VecDeque::new(),
            audit: VecDeque::new(),
            requests: VecDeque::new(),
            request_ids: BTreeMap::new(),
            jobs: BTreeMap::new(),
            holds: Holds::default(),
            keyspaces: KeyspaceRows::default(),
            access: Arc::default(),
            placement: Placement::default(),
        }
    }

    /// The nodes whose TTL has not expired at `now`, with their reported state.
    pub(crate) fn live(&self, now: PhysicalMs) -> impl Iterator<Item = (&NodeEntry, &crate::Presence)> {
        self.nodes.values().filter_map(move |node| Some((node, node.live(now, &self.meta.settings)?)))
    }

    pub(crate) fn at_least(&self, version: Version) -> bool {
        self.meta.cluster_version.is_some_and(|have| have >= version)
    }

    pub(crate) fn compat(&self) -> CompatState {
        let node = |entry: &NodeEntry| CompatNode {
            node: entry.id,
            version: entry.presence.as_ref().map(|presence| presence.version),
            live: entry.live(self.meta.clock, &self.meta.settings).is_some(),
            serving_since: entry.presence.as_ref().and_then(|presence| presence.serving_since),
        };
        CompatState {
            cluster_version: self.meta.cluster_version,
            high_water: self.meta.high_water,
            freeze: self.meta.freeze.clone(),
            nodes: self.nodes.values().map(node).collect(),
        }
    }

    /// The job that holds a range overlapping `interval`, if any.
    pub(crate) fn overlapping_job(&self, interval: &Interval) -> Option<&SplitJob> {
        self.jobs.values().map(Arc::as_ref).find(|job| job.holds(&self.routes, interval))
    }

    /// The recorded reply to this request, if any.
    pub(crate) fn recorded(&self, id: RequestId) -> Option<&RequestRecord> {
        let oldest = self.requests.front()?.seq;
        let at = usize::try_from(self.request_ids.get(&id)? - oldest).ok()?;
        self.requests.get(at).map(Arc::as_ref)
    }

    fn rows(&self) -> impl Iterator<Item = CatalogRow> {
        std::iter::once(CatalogRow::Meta(Box::new(self.meta.clone())))
            .chain(self.routes.routes().cloned().map(CatalogRow::Route))
            .chain(self.deltas.iter().cloned().map(CatalogRow::Delta))
            .chain(self.nodes.values().cloned().map(CatalogRow::Node))
            .chain(self.removed.values().copied().map(CatalogRow::RemovedNode))
            .chain(self.groups.values().cloned().map(CatalogRow::Group))
            .chain(self.audit.iter().cloned().map(CatalogRow::Audit))
            .chain(self.requests.iter().cloned().map(CatalogRow::Request))
            .chain(self.jobs.values().cloned().map(CatalogRow::Job))
            .chain(self.placement.rows())
            .chain(self.access.rows().map(CatalogRow::Access))
            .chain(self.holds.rows())
            .chain(self.keyspaces.rows())
    }

    /// Applies a row change in memory. Skips routes, because the route map is replaced as a whole.
    pub(crate) fn apply_change(&mut self, change: &CatalogChange) {
        match change {
            CatalogChange::Put(row) => match row {
                CatalogRow::Route(_) => {}
                CatalogRow::Meta(meta) => self.meta = Meta::clone(meta),
                CatalogRow::Delta(delta) => self.deltas.push_back(delta.clone()),
                CatalogRow::Node(node) => drop(self.nodes.insert(node.id, node.clone())),
                CatalogRow::RemovedNode(node) => drop(self.removed.insert(node.id, *node)),
                CatalogRow::Group(group) => drop(self.groups.insert(group.id, group.clone())),
                CatalogRow::Audit(event) => self.audit.push_back(event.clone()),
                CatalogRow::Request(record) => {
                    self.request_ids.insert(record.id, record.seq);
                    self.requests.push_back(record.clone());
                }
                CatalogRow::Job(job) => drop(self.jobs.insert(job.id, job.clone())),
                CatalogRow::Access(row) => Arc::make_mut(&mut self.access).put(row.clone()),
                CatalogRow::Hold(hold) => drop(self.holds.by_name.insert(hold.name.clone(), hold.clone())),
                CatalogRow::GcFloor(floor) => self.holds.floor = Some(*floor),
                CatalogRow::LastBackup(last) => drop(self.holds.backups.insert(last.repository.clone(), last.clone())),
                CatalogRow::Feed(feed) => drop(self.holds.feeds.insert(feed.name.clone(), feed.clone())),
                CatalogRow::Registry(registry) => self.keyspaces.registry = Some(registry.clone()),
                CatalogRow::Keyspace(record) => drop(self.keyspaces.records.insert(record.keyspace.id, record.clone())),
                CatalogRow::Policy(policy) => self.placement.policy = Some(policy.clone()),
                CatalogRow::Placement(id, group) => drop(self.placement.groups.insert(*id, group.clone())),
                CatalogRow::RemovedGroup(id) => drop(self.placement.removed_groups.insert(*id)),
                CatalogRow::Decommission(node) => drop(self.placement.decommissioning.insert(*node)),
                CatalogRow::Boundary(key) => drop(self.placement.boundaries.insert(key.clone())),
            },
            CatalogChange::Delete(key) => match key {
                RowKey::Route(_) => {}
                RowKey::Node(node) => drop(self.nodes.remove(node)),
                RowKey::Delta(_) => drop(self.deltas.pop_front()),
                RowKey::Audit(seq) => drop(self.audit.remove(self.audit.partition_point(|event| event.seq < *seq))),
                RowKey::Request(_) => {
                    if let Some(record) = self.requests.pop_front() {
                        self.request_ids.remove(&record.id);
                    }
                }
                RowKey::Job(job) => drop(self.jobs.remove(job)),
                RowKey::Access(key) => Arc::make_mut(&mut self.access).delete(key),
                RowKey::Hold(name) => drop(self.holds.by_name.remove(name)),
                RowKey::LastBackup(label) => drop(self.holds.backups.remove(label)),
                RowKey::Feed(name) => drop(self.holds.feeds.remove(name)),
                RowKey::Group(id) => drop(self.groups.remove(id)),
                RowKey::Placement(id) => drop(self.placement.groups.remove(id)),
                RowKey::Decommission(node) => drop(self.placement.decommissioning.remove(node)),
                RowKey::Boundary(key) => drop(self.placement.boundaries.remove(key)),
                RowKey::Keyspace(id) => drop(self.keyspaces.records.remove(id)),
                RowKey::Meta
                | RowKey::Registry
                | RowKey::RemovedNode(_)
                | RowKey::Policy
                | RowKey::GcFloor
                | RowKey::RemovedGroup(_) => unreachable!("these rows are never deleted"),
            },
        }
    }
}
