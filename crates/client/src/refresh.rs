//! Discovers and refreshes routes, leaders and node addresses.

use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_types::{Error, NodeId, Reason};
use drover_wire::proto::v1::{
    GetNodeStatusRequest, GetNodeStatusResponse, Route, Topology as NodeMap, WatchTopologyRequest,
};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::diagnosis::connect_error;
use crate::drive::Inner;
use crate::keyspace::Locations;
use crate::node::{Caller, Node, normalize};
use crate::routes::all_routes;
use crate::topology::Topology;
use crate::{ClientBuilder, failover};

/// Interval between refreshes when nothing triggers one earlier.
const INTERVAL: Duration = Duration::from_secs(30);
/// The same while no node responds, so that even an idle client soon finds a cluster that has replaced its own.
/// It also applies until the client knows its cluster's history.
const SHORT_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between refreshes, however many calls fail.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for one node's response.
const CALL_TIMEOUT_MS: u32 = 2_000;
const CALL_TIMEOUT: Duration = Duration::from_millis(CALL_TIMEOUT_MS as u64);

/// How long a new client waits for a majority of its endpoints to report their cluster id.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a new client waits for each optional step: identifying the remaining endpoints, and discovering other
/// nodes. A hung node responds to neither, and also slows down the cluster's node listing.
const DISCOVERY_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs [`initial_topology`] within the connect timeout. Repeats it once a node has said that it is about to serve.
pub(crate) async fn connect(
    known: &[Arc<Node>],
    settings: &ClientBuilder,
    caller: &Caller,
) -> Result<(Topology, bool), Error> {
    let mut last = Error::definite(Reason::Unavailable, "no endpoint responded in time; nothing was sent or changed")
        .with_detail(crate::Detail::NoEndpointResponded);
    let attempts = async {
        let mut pause_ms = None;
        loop {
            last = match initial_topology(known, settings, caller).await {
                Err(error) if error.reason == Reason::Unavailable => error,
                result => return Some(result),
            };
            // A node closes its connections between founding and serving.
            pause_ms = last.retry_after_ms.or(pause_ms);
            tokio::time::sleep(Duration::from_millis(pause_ms?)).await;
        }
    };
    let result = tokio::time::timeout(settings.connect_timeout, attempts).await;
    result.ok().flatten().unwrap_or(Err(last))
}

/// Builds the initial topology from the first node to return routes, plus any node information that arrives quickly.
/// Pins the client to that node's cluster. Also returns whether discovery was complete.
///
/// # Errors
/// `UNAVAILABLE` (definite) if no node responds, `WRONG_CLUSTER` if the endpoints belong to different clusters.
async fn initial_topology(
    known: &[Arc<Node>],
    settings: &ClientBuilder,
    caller: &Caller,
) -> Result<(Topology, bool), Error> {
    let error = match topology_from(known, settings, caller).await {
        Err(error) if matches!(error.reason, Reason::Unavailable | Reason::WrongCluster) => error,
        result => return result,
    };
    // A name may have led to a node that responds but cannot serve, such as one that has not joined yet.
    let lookups =
        known.iter().map(|node| tokio::time::timeout(MAJORITY_TIMEOUT, caller.for_each_address(node.address())));
    let mut all = known.to_vec();
    for (node, callers) in known.iter().zip(join_all(lookups).await) {
        for caller in callers.unwrap_or_default() {
            all.push(Node::new(node.address(), None, settings.connect_timeout, &caller)?);
        }
    }
    if all.len() == known.len() {
        return Err(error);
    }
    topology_from(&all, settings, caller).await.map_err(|_| error)
}

async fn topology_from(
    known: &[Arc<Node>],
    settings: &ClientBuilder,
    caller: &Caller,
) -> Result<(Topology, bool), Error> {
    let (first, complete) = tokio::join!(first_routes(known), identify_majority(known, settings.connect_timeout));
    let (from, routes, locations) = first?;
    pin_cluster(known, &from, caller).await?;
    for node in known {
        if let Some(cluster) = node.cluster_id() {
            caller.learn_history(cluster, node.history_id());
        }
    }
    let topology = Topology::new(known.to_vec(), &routes, locations);
    if settings.only_endpoints || topology.knows_all_leaders() {
        return Ok((topology, complete));
    }
    match tokio::time::timeout(DISCOVERY_TIMEOUT, with_advertised(known, settings.connect_timeout, caller)).await {
        Ok((nodes, _)) => Ok((topology.with_nodes(nodes), complete)),
        Err(_) => Ok((topology, false)),
    }
}

/// Requests every endpoint's identity. Waits for a majority, and only briefly for the rest. Returns whether every
/// endpoint either responded or failed.
async fn identify_majority(known: &[Arc<Node>], connect_timeout: Duration) -> bool {
    let began = Instant::now();
    let mut calls: FuturesUnordered<_> = known.iter().map(|node| identify(std::slice::from_ref(node))).collect();
    loop {
        let identified = known.iter().filter(|node| node.cluster_id().is_some()).count();
        let wait =
            if 2 * identified > known.len() { DISCOVERY_TIMEOUT } else { MAJORITY_TIMEOUT.min(connect_timeout / 2) };
        match tokio::time::timeout_at(began + wait, calls.next()).await {
            Ok(Some(())) => {}
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// Pins the client to the cluster of the node that returned the routes, unless it is already pinned.
///
/// # Errors
/// `WRONG_CLUSTER` if another endpoint belongs to a different cluster, since the intended cluster is then ambiguous.
async fn pin_cluster(known: &[Arc<Node>], from: &Arc<Node>, caller: &Caller) -> Result<(), Error> {
    if caller.is_pinned() {
        return Ok(());
    }
    // `identify` skips nodes whose node id the cluster has advertised, so the cluster id may still be missing.
    if from.cluster_id().is_none() {
        fetch_identity(from).await;
    }
    // If the node did not report a cluster id, the next refresh tries again.
    let Some(cluster) = from.cluster_id() else { return Ok(()) };
    let mut mismatched = known.iter().filter_map(|node| Some((node, node.cluster_id().filter(|id| *id != cluster)?)));
    if let Some((node, other)) = mismatched.next() {
        let message = format!(
            "{} belongs to cluster {cluster}, {} to {other}; nothing was sent or changed; use endpoints of one cluster",
            from.address(),
            node.address()
        );
        return Err(Error::definite(Reason::WrongCluster, message));
    }
    caller.pin(cluster);
    Ok(())
}

/// Refreshes the whole topology. Returns a stream that reports when nodes join, leave or change address.
///
/// # Errors
/// `UNAVAILABLE` (definite) if no node responds. The topology is then unchanged.
async fn refresh(inner: &Inner) -> Result<Option<Streaming<NodeMap>>, Error> {
    let known = inner.topology.load_full();
    let (from, routes, locations) = first_routes(known.nodes()).await?;
    pin_cluster(known.nodes(), &from, &inner.caller).await?;
    // Publish the routes before waiting for nodes that may hang.
    let topology = Arc::new(known.with_routes(&routes, locations));
    inner.topology.store(Arc::clone(&topology));
    identify(topology.nodes()).await;
    let (nodes, changes) = match inner.settings.only_endpoints {
        true => (topology.nodes().to_vec(), None),
        false => with_advertised(topology.nodes(), inner.settings.connect_timeout, &inner.caller).await,
    };
    inner.topology.store(Arc::new(topology.with_nodes(nodes)));
    Ok(changes)
}

/// Refreshes the topology whenever it may have changed, until the client is dropped.
pub(crate) async fn refresh_loop(inner: Weak<Inner>, hints: Arc<Notify>) {
    // Run the first refresh early, so that all but the shortest-lived clients subscribe to node changes.
    let mut changes: Option<Streaming<NodeMap>> = None;
    let mut interval = MIN_INTERVAL;
    let mut probe: Option<JoinHandle<()>> = None;
    loop {
        let change = async {
            match &mut changes {
                // The end of the stream is a change too: the node that serves it is stopping.
                Some(changes) => drop(changes.message().await),
                None => std::future::pending().await,
            }
        };
        // Refresh periodically even without a hint.
        tokio::select! {
            () = hints.notified() => {}
            () = change => {}
            () = tokio::time::sleep(interval) => {}
        }
        let Some(inner) = inner.upgrade() else { return };
        interval = if inner.caller.knows_history() { INTERVAL } else { SHORT_INTERVAL };
        // A probe may wait for a hung node, which must not delay the routes.
        let is_idle = probe.as_ref().is_none_or(JoinHandle::is_finished);
        if inner.successor.get().is_some() {
            // This closes the connections.
            return inner.topology.store(Arc::default());
        } else if is_idle {
            probe = Some(tokio::spawn(failover::probe(Arc::clone(&inner))));
        }
        changes = refresh(&inner).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to refresh routes; keeping the cached routes");
            interval = SHORT_INTERVAL;
            None
        });
        drop(inner);
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

async fn bounded<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout(CALL_TIMEOUT, call).await.map_err(|_| Status::deadline_exceeded("timed out"))?
}

/// Queries all nodes concurrently and returns the first to respond, with its routes.
async fn first_routes(nodes: &[Arc<Node>]) -> Result<(Arc<Node>, Vec<Route>, Locations), Error> {
    let calls = nodes.iter().map(|node| async move {
        match bounded(all_routes(node, false, CALL_TIMEOUT_MS)).await {
            Ok((map, locations)) => Ok((Arc::clone(node), map.routes, locations)),
            Err(status) => Err((node.address(), status)),
        }
    });
    let mut calls: FuturesUnordered<_> = calls.collect();
    let mut failures = Vec::new();
    while let Some(result) = calls.next().await {
        match result {
            Ok(first) => return Ok(first),
            Err(failure) => failures.push(failure),
        }
    }
    Err(connect_error(&failures))
}

/// Requests the identity of every node whose id is unknown.
async fn identify(nodes: &[Arc<Node>]) {
    let unidentified = nodes.iter().filter(|node| node.id().is_none());
    join_all(unidentified.map(|node| fetch_identity(node))).await;
}

pub(crate) async fn identity(node: &Node) -> Result<GetNodeStatusResponse, Status> {
    let request = GetNodeStatusRequest { history: true, ..GetNodeStatusRequest::default() };
    Ok(bounded(node.cluster().get_node_status(request)).await?.into_inner())
}

async fn fetch_identity(node: &Node) {
    let Ok(response) = identity(node).await else { return };
    if !response.cluster_id.is_empty() {
        node.set_cluster(response.cluster_id, response.history);
    }
    if let Some(status) = response.node {
        node.set_id(NodeId(status.node_id));
        if normalize(&status.grpc_address) == node.address() {
            node.set_direct();
        }
    }
}

/// Returns the advertised nodes, the user's endpoints and any other node that still responds, together with a stream of
/// node changes.
async fn with_advertised(
    known: &[Arc<Node>],
    connect_timeout: Duration,
    caller: &Caller,
) -> (Vec<Arc<Node>>, Option<Streaming<NodeMap>>) {
    let mut candidates: Vec<&Arc<Node>> = known.iter().collect();
    candidates.sort_by_key(|node| node.is_in_backoff());
    for node in candidates {
        let Ok(Some((advertised, changes))) = bounded(addresses(node)).await else { continue };
        let is_advertised = |node: &Node| advertised.iter().any(|(_, address)| node.address() == address);
        let is_responsive = |node: &Node| node.last_response().is_some_and(|last| last.elapsed() < INTERVAL);
        let stays = |other: &Arc<Node>| {
            other.is_endpoint() || is_advertised(other) || is_responsive(other) || Arc::ptr_eq(other, node)
        };
        let mut nodes: Vec<Arc<Node>> = known.iter().filter(|node| stays(node)).cloned().collect();
        for (id, address) in advertised {
            if let Some(node) = nodes.iter().find(|node| node.address() == address) {
                // A different node may have taken over this address.
                node.set_id(id);
                node.set_direct();
            } else if !is_reachable_elsewhere(&nodes, id).await {
                match Node::new(&address, Some(id), connect_timeout, caller) {
                    Ok(node) => nodes.push(node),
                    Err(error) => tracing::warn!(node = %id, %error, "the cluster advertises an invalid address"),
                }
            }
        }
        return (nodes, Some(changes));
    }
    (known.to_vec(), None)
}

/// Whether a node can be reached at an address that it does not advertise.
async fn is_reachable_elsewhere(nodes: &[Arc<Node>], id: NodeId) -> bool {
    for node in nodes.iter().filter(|node| node.id() == Some(id)) {
        let result = bounded(node.cluster().get_node_status(GetNodeStatusRequest::default())).await;
        if result.is_ok_and(|response| response.into_inner().node.is_some_and(|status| status.node_id == id.0)) {
            return true;
        }
        node.back_off();
    }
    false
}

/// Returns one node's view of all node addresses and a stream of changes to them, or `None` if the node is stopping.
async fn addresses(node: &Node) -> Result<Option<(Vec<(NodeId, String)>, Streaming<NodeMap>)>, Status> {
    let request = WatchTopologyRequest { only_nodes: true, ..WatchTopologyRequest::default() };
    let mut maps = node.cluster().watch_topology(request).await?.into_inner();
    let Some(map) = maps.message().await? else { return Ok(None) };
    let advertised = map.nodes.into_iter().map(|node| (NodeId(node.node_id), normalize(&node.grpc_address)));
    Ok(Some((advertised.collect(), maps)))
}
