//! Keeps the node's routes, keyspaces and topology current, and creates the catalog of a new cluster.
//!
//! # Model
//!
//! A source of the catalog is the local replica of the default group, or a watch on another node's caches. A stale source
//! looks the same as an idle one, so the node never depends on a single peer, and checks its caches against the
//! catalog's leader every second. `sources` decides which nodes to watch, and `peer` watches one.
//!
//! | last check | local replica | nodes watched |
//! |---|---|---|
//! | passed | current | none |
//! | passed | absent, behind, leaving or out of contact | the members of the default group |
//! | the caches are behind, or no leader responded | any | every known node and seed |
//!
//! # Invariants
//!
//! - The caches only move forward, so any number of sources may feed them at once and a stale one does no harm. A source
//!   from before a fork does, and `lost` detects it.
//! - A node that can reach a current node at a known address is current within a few seconds.
//!
//! Users and grants do not pass through here. Each node reads them from the leader.

mod founding;
mod lost;
mod peer;
mod sources;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Meta;
use drover_coordinator::{Coordinator, RouteCache};
use drover_raftgroup::Group;
use drover_tls::Dialer;
use drover_types::{ClusterId, NodeId};
pub use founding::{create, creation, exists_elsewhere, founding_grants};
use lost::TimelineCheck;
use sources::{Position, Scope, is_current};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::status::topology::TopologyCache;

/// How often to check the caches, and the local replica's contact with its group.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for reading the leader's position. It outlasts an election.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The node's cached view of the catalog.
#[derive(Clone)]
pub struct CatalogCaches {
    /// The cluster whose catalog the node follows.
    pub cluster: ClusterId,
    pub routes: Arc<RouteCache>,
    /// Nodes and replicas.
    pub topology: Arc<TopologyCache>,
    /// Whether the local replica appears to be current.
    pub replica_is_current: Arc<watch::Sender<bool>>,
    /// Connects to remote sources.
    pub dialer: Dialer,
}

/// Updates the caches from the local replica of the default group until `stop`.
pub async fn follow_replica(group: Arc<Group>, node: NodeId, caches: CatalogCaches, stop: CancellationToken) {
    let mut catalog = group.fsm().catalog();
    loop {
        let seen = Arc::clone(&catalog.borrow_and_update());
        caches.routes.follow(&seen);
        // Most changes are heartbeats, which leave the revision and the topology as they are.
        if seen.revision() > caches.topology.current().revision {
            caches.topology.follow(seen.topology());
        }
        let up_to_date = is_current(&seen, &caches.topology.current(), node, group.last_contact());
        caches.replica_is_current.send_if_modified(|flag| std::mem::replace(flag, up_to_date) != up_to_date);
        tokio::select! {
            () = stop.cancelled() => break,
            changed = catalog.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    caches.replica_is_current.send_replace(false);
}

/// Updates the caches from other nodes whenever the local replica is absent or stale. Uses `seeds` to discover the
/// cluster. Returns only if the caches are of a lost timeline, and the node must restart.
pub async fn follow_nodes(me: String, seeds: Vec<String>, caches: CatalogCaches, coordinator: Arc<Coordinator>) {
    let confirmed = watch::Sender::new(false);
    tokio::select! {
        () = check_caches(&coordinator, &caches, &confirmed) => {}
        () = watch_sources(&me, &seeds, &caches, confirmed.subscribe()) => {}
    }
}

/// Publishes whether the caches keep up with the catalog's leader. Returns if the caches are of a lost timeline.
async fn check_caches(coordinator: &Coordinator, caches: &CatalogCaches, confirmed: &watch::Sender<bool>) {
    let position =
        || Position { revision: caches.topology.current().revision, routes: caches.routes.current().version() };
    let mut timeline = TimelineCheck::default();
    loop {
        let before = position();
        let meta = read_meta(coordinator).await;
        if timeline.is_lost(coordinator, caches, before, meta.as_deref()).await {
            return;
        }
        let leader = meta.as_deref().map(Position::of);
        // Compare only after the pause, so that a change that is on its way does not count as missing.
        tokio::time::sleep(POLL_INTERVAL).await;
        let cached = position();
        let passed = cached.has_reached(leader);
        if confirmed.send_if_modified(|flag| std::mem::replace(flag, passed) != passed) && !passed {
            tracing::debug!(?cached, ?leader, "the cached catalog may be stale; watching all nodes");
        }
    }
}

/// Reads the leader's counters. Returns `None` if no leader responds, or the catalog does not exist yet.
pub async fn read_meta(coordinator: &Coordinator) -> Option<Box<Meta>> {
    let meta = coordinator.read_meta(Instant::now() + CHECK_TIMEOUT).await;
    meta.inspect_err(|error| tracing::debug!(%error, "cannot read the catalog")).ok()?
}

/// Keeps one watch on each node that [`sources::select`] names. Runs until it is dropped.
async fn watch_sources(me: &str, seeds: &[String], caches: &CatalogCaches, mut confirmed: watch::Receiver<bool>) {
    let mut topology = caches.topology.subscribe();
    let mut replica_is_current = caches.replica_is_current.subscribe();
    let mut watches: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let scope = Scope::new(*confirmed.borrow_and_update(), *replica_is_current.borrow_and_update());
        let mut wanted = sources::select(scope, &topology.borrow_and_update(), seeds, me);
        watches.retain(|address, _| wanted.contains(address));
        wanted.retain(|address| !watches.contains_key(address));
        for (delay, address) in sources::start_delays(wanted.len()).zip(wanted) {
            let task = tokio::spawn(peer::follow(address.clone(), caches.clone(), delay));
            watches.insert(address, AbortOnDropHandle::new(task));
        }
        // The senders outlive this function.
        tokio::select! {
            _ = confirmed.changed() => {}
            _ = replica_is_current.changed() => {}
            _ = topology.changed() => {}
        }
    }
}
