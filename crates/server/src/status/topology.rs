//! The node's cache of node addresses and replica placement.

use std::sync::Arc;

use drover_catalog::Topology;
use drover_coordinator::GroupDirectory;
use drover_datadir::DataDir;
use drover_guards::{Place, crash_point, is_held_at};
use drover_seams::blocking;
use drover_transport::PeerPool;
use drover_types::NodeId;
use tokio::sync::watch;

/// The newest topology that this node has received. Its revision only increases. Each update also refreshes the peer
/// addresses and the group directory.
pub struct TopologyCache {
    newest: watch::Sender<Arc<Topology>>,
    directory: Arc<GroupDirectory>,
    peers: Arc<PeerPool>,
    /// The peers known from the configuration before the first topology arrives.
    configured: Vec<NodeId>,
    is_withheld: watch::Sender<bool>,
}

impl TopologyCache {
    /// Creates an empty cache. `peers` already holds the addresses of the `configured` nodes.
    pub fn new(directory: Arc<GroupDirectory>, peers: Arc<PeerPool>, configured: Vec<NodeId>) -> Arc<Self> {
        Arc::new(Self {
            newest: watch::Sender::default(),
            directory,
            peers,
            configured,
            is_withheld: watch::Sender::default(),
        })
    }

    /// The newest topology.
    pub fn current(&self) -> Arc<Topology> {
        Arc::clone(&self.newest.borrow())
    }

    /// Subscribes to topology changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Topology>> {
        self.newest.subscribe()
    }

    /// Holds back new watches of the topology and the routes while both may be of a lost history.
    pub fn withhold(&self, is_withheld: bool) {
        self.is_withheld.send_replace(is_withheld);
    }

    /// Completes when a new watch may begin.
    pub async fn released(&self) {
        // `self` keeps the channel open.
        let _ = self.is_withheld.subscribe().wait_for(|is_withheld| !is_withheld).await;
    }

    /// Installs `next` if it is newer than the cached topology. Must be called inside a tokio runtime.
    pub fn follow(&self, next: Topology) {
        self.newest.send_if_modified(|newest| {
            if next.revision <= newest.revision {
                return false;
            }
            crash_point(Place::TopologyHeard);
            if newest.revision > 0 && is_held_at(Place::TopologyHeard.into()) {
                return false;
            }
            for (node, addresses) in &next.nodes {
                self.peers.set_address(*node, &addresses.address);
            }
            let before: Vec<NodeId> = match newest.revision {
                0 => self.configured.clone(),
                _ => newest.nodes.keys().copied().collect(),
            };
            for gone in before.into_iter().filter(|node| !next.nodes.contains_key(node)) {
                self.peers.remove(gone);
            }
            for group in next.groups.values() {
                self.directory.set_members(group.id, group.replicas.keys().copied().collect());
            }
            *newest = Arc::new(next);
            true
        });
    }
}

/// Saves the node addresses whenever they change. All configured peers may be gone by the next start.
pub async fn persist_addresses(mut newest: watch::Receiver<Arc<Topology>>, data: Arc<DataDir>) {
    let mut saved = data.known_nodes();
    loop {
        let known = Arc::clone(&newest.borrow_and_update());
        let addresses: Vec<String> = known.nodes.values().map(|node| node.address.clone()).collect();
        if known.revision > 0 && addresses != saved {
            let data = Arc::clone(&data);
            let copy = addresses.clone();
            match blocking::aside(move || data.save_nodes(&copy)).await {
                Ok(Ok(())) => saved = addresses,
                Ok(Err(error)) => tracing::warn!(%error, "cannot save the node addresses"),
                Err(error) => tracing::warn!(%error, "cannot save the node addresses"),
            }
        }
        if newest.changed().await.is_err() {
            return;
        }
    }
}
