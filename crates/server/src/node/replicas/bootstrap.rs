//! Founds groups: those of a new cluster's configuration, and those that the catalog creates later.
//!
//! One voter initializes each group: the one with the lowest node id, or the catalog's founder. It must not found the
//! group a second time after losing its data directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{GroupDescriptor, Topology};
use drover_config::{BootstrapGroup, Config};
use drover_raftgroup::{Group, ReplicaPlan};
use drover_rafttypes::Node;
use drover_types::{GroupId, NodeId, ReplicaId};
use tokio_util::sync::CancellationToken;

use super::Replicas;
use crate::node::catalog;
use crate::node::membership::CatalogPlan;

/// How long the sole voter of a new group waits for a rejection from peers that know another store id for its node.
/// Peers try to connect at least once per second.
const REJECTION_WAIT: Duration = Duration::from_millis(1_500);
/// Timeout for one read of the catalog, and the delay before the next attempt.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// This node's replicas in the bootstrap configuration.
pub fn founding(config: &Config) -> impl Iterator<Item = (GroupId, ReplicaId)> {
    let node = config.node.id;
    config.bootstrap.groups.iter().filter_map(move |group| {
        let voters = group.replicas.iter().copied().collect();
        let created = GroupDescriptor::new(group.id, &voters);
        created.replicas.get(&node).map(|replica| (group.id, replica.id))
    })
}

impl Replicas {
    /// Initializes a new group. If the cluster already exists, this node is either late or has lost its data directory.
    /// It then proceeds only if the catalog accepts its directory and lists the replica.
    pub(super) async fn found(
        self: Arc<Self>,
        group: Arc<Group>,
        replica: ReplicaId,
        voters: BTreeMap<u64, Node>,
        stop: CancellationToken,
    ) {
        let id = group.id();
        let may_found = async {
            // The cluster id was generated for this directory, so no other directory has founded the group.
            if self.parts.sole_founder {
                return true;
            }
            if voters.len() == 1 {
                // A sole voter needs no peer's vote, so give peers time to reject a replaced data directory.
                tokio::time::sleep(REJECTION_WAIT).await;
            }
            let caches = &self.parts.caches;
            if !catalog::exists_elsewhere(&caches.dialer, &self.seeds, caches.cluster).await {
                return true;
            }
            let mut registered = self.parts.registered.clone();
            let mut topology = caches.topology.subscribe();
            if registered.wait_for(|registered| *registered).await.is_err() {
                return false;
            }
            let listed = |topology: &Topology| {
                let mine = topology.groups.get(&id).and_then(|group| group.replicas.get(&self.node));
                mine.is_some_and(|mine| mine.id == replica)
            };
            topology.wait_for(|topology| topology.revision > 0).await.is_ok_and(|topology| listed(&topology))
        };
        tokio::select! {
            () = stop.cancelled() => {}
            may = may_found => match may {
                true => {
                    if let Err(error) = group.initialize_voters(voters).await {
                        tracing::error!(group = %id, %error, "the group cannot be founded");
                    }
                }
                false => tracing::error!(group = %id, "the catalog does not know this group here; it is not founded"),
            }
        }
    }

    /// Initializes an empty replica as its group's only voter if the catalog names it as the founder. It asks the
    /// catalog's leader, because a cached topology may predate a founding that this directory has lost. A group gets a
    /// second replica or a range only after it stops naming a founder.
    pub(super) async fn found_if_asked(
        self: Arc<Self>,
        group: Arc<Group>,
        replica: ReplicaId,
        stop: CancellationToken,
    ) {
        let founding = GroupDescriptor::founding(group.id(), self.node);
        if founding.replicas[&self.node].id != replica {
            return;
        }
        let topology = &self.parts.caches.topology;
        let plan = CatalogPlan::new(group.id(), self.node, Arc::clone(&self.parts.coordinator), topology);
        let address_if_founder = async {
            loop {
                let wanted = plan.wanted(Instant::now() + CATALOG_TIMEOUT).await;
                if let (Ok(wanted), Some(me)) = (wanted, topology.current().nodes.get(&self.node)) {
                    return (wanted.as_ref() == Some(&founding)).then(|| me.address.clone());
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        if let Some(Some(address)) = stop.run_until_cancelled(address_if_founder).await
            && let Err(error) = group.initialize_voters([(self.node.0, Node::new(address, replica))].into()).await
            && !stop.is_cancelled()
        {
            tracing::error!(group = %group.id(), %error, "the group cannot be founded");
        }
    }
}

/// The initial voters of a bootstrap group, with their addresses.
pub(super) fn voters(config: &Config, group: &BootstrapGroup) -> BTreeMap<u64, Node> {
    let created = GroupDescriptor::new(group.id, &group.replicas.iter().copied().collect());
    let member = |(node, replica): (&NodeId, &drover_catalog::Replica)| {
        let known = config.bootstrap.node(*node).map(|node| node.grpc.as_str().to_owned());
        (node.0, Node::new(known.unwrap_or_default(), replica.id))
    };
    created.replicas.iter().map(member).collect()
}
