//! Learns from the catalog the store ids of peers that this node has not met.
//!
//! A node trusts the first store id that it sees for a peer, and tells a later one with another id to exit
//! ([`drover_transport::PeerIdentities`]). If the peer first connects with its disk unmounted, that would lock out its
//! real directory permanently. So the node looks up each new peer in the catalog as soon as it appears in the topology.
//! The catalog never changes a node's store id, so the result cannot become stale.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{CatalogRow, Topology};
use drover_coordinator::Coordinator;
use drover_seams::blocking;
use drover_transport::{IdentityError, PeerIdentities, PeerPool};
use drover_types::{NodeId, StoreId};
use drover_wire::CatalogPart;
use tokio::sync::watch;

use crate::status::VersionGate;

/// Timeout for one catalog read.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed read.
const RETRY_DELAY: Duration = Duration::from_millis(500);

type LearnError = Box<dyn std::error::Error + Send + Sync>;

/// Opens the `peers` file, or discards a damaged one: the catalog has the same store ids.
pub fn open(path: &Path) -> Result<PeerIdentities, IdentityError> {
    match PeerIdentities::open(path) {
        Err(IdentityError::Damaged { path, what }) => {
            tracing::warn!(what, "the peers file is damaged; learning the peers again");
            std::fs::remove_file(&path).map_err(|source| IdentityError::Io { path: path.clone(), source })?;
            PeerIdentities::open(path)
        }
        opened => opened,
    }
}

/// Completes once the node may send its first stamp: the catalog has accepted its directory, and its version is reached.
pub async fn may_stamp(mut registered: watch::Receiver<bool>, gate: VersionGate) {
    gate.opened().await;
    if registered.wait_for(|is| *is).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Records the store ids of unknown peers as they appear in `newest`. Runs until it is dropped.
pub async fn learn(coordinator: Arc<Coordinator>, peers: Arc<PeerPool>, mut newest: watch::Receiver<Arc<Topology>>) {
    let me = peers.options().node_id;
    loop {
        let known = Arc::clone(&newest.borrow_and_update());
        let all_known = known.nodes.keys().all(|node| *node == me || peers.identities().get(*node).is_some());
        let introduced = if all_known { Ok(()) } else { introduce(&coordinator, &peers).await };
        if let Err(error) = &introduced {
            tracing::debug!(%error, "cannot load the peers' store ids from the catalog yet");
        }
        tokio::select! {
            changed = newest.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_DELAY), if introduced.is_err() => {}
        }
    }
}

/// Records the store ids of all registered nodes. An unregistered node is trusted on first contact.
async fn introduce(coordinator: &Coordinator, peers: &PeerPool) -> Result<(), LearnError> {
    let rows = coordinator.catalog_rows(CatalogPart::Nodes, u32::MAX, Instant::now() + ATTEMPT_TIMEOUT).await?;
    let directory = |row| match row {
        CatalogRow::Node(node) => Some((node.id, node.presence?.store)),
        _ => None,
    };
    let mut registered: BTreeMap<NodeId, StoreId> = rows.into_iter().filter_map(directory).collect();
    registered.remove(&peers.options().node_id);
    let identities = Arc::clone(peers.identities());
    blocking::aside(move || identities.introduce(registered)).await??;
    Ok(())
}
