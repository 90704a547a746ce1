//! Connects a group's membership driver to the catalog: it reads the desired replicas and reports progress.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::{CatalogCommandKind, GroupDescriptor, RequestId, Topology};
use drover_coordinator::Coordinator;
use drover_raftgroup::ReplicaPlan;
use drover_types::{Error, GroupId, NodeId};
use futures::FutureExt;
use futures::future::BoxFuture;
use rand::RngExt;
use tokio::sync::watch;

use crate::services::read_groups;
use crate::status::topology::TopologyCache;

/// The catalog's desired membership for one group.
pub struct CatalogPlan {
    group: GroupId,
    actor: String,
    coordinator: Arc<Coordinator>,
    known: watch::Receiver<Arc<Topology>>,
}

impl CatalogPlan {
    /// Creates the plan for the driver of `group` on `node`.
    pub fn new(group: GroupId, node: NodeId, coordinator: Arc<Coordinator>, topology: &TopologyCache) -> Self {
        Self { group, actor: format!("node {node}"), coordinator, known: topology.subscribe() }
    }
}

impl ReplicaPlan for CatalogPlan {
    fn known(&self) -> watch::Receiver<Arc<Topology>> {
        self.known.clone()
    }

    fn wanted(&self, deadline: Instant) -> BoxFuture<'_, Result<Option<GroupDescriptor>, Error>> {
        async move { Ok(read_groups(&self.coordinator, deadline).await?.into_iter().find(|one| one.id == self.group)) }
            .boxed()
    }

    fn tell(&self, kind: CatalogCommandKind, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        let id = RequestId(rand::rng().random());
        async move { self.coordinator.change_catalog(id, self.actor.clone(), kind, deadline).await }.boxed()
    }
}
