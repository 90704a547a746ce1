//! Types of earlier releases, kept so that programs written against them still work.

use std::sync::Arc;

use drover_coordinator::Coordinator;
use drover_keys::NodeId;
use drover_transport::{NodeService, PeerPool};

use crate::{Cluster, node};

pub struct ClusterParts {
    pub node: NodeId,
    pub coordinator: Arc<Coordinator>,
    pub peers: Arc<PeerPool>,
    pub here: Arc<dyn NodeService>,
}

#[doc(hidden)]
impl Cluster {
    pub fn new(ClusterParts { node, coordinator, peers, here }: ClusterParts) -> Arc<Self> {
        Self::with(node::ClusterParts { node, coordinator, peers, here: Arc::new(here) })
    }
}
