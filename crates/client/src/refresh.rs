//! Learns routes, leaders and the addresses of nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_keys::NodeId;
use drover_kv::{Error, Reason};
use drover_wire::proto::v1::{GetNodeStatusRequest, Route, Topology as NodeMap, WatchTopologyRequest};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::{Code, Status, Streaming};

use crate::ClientBuilder;
use crate::drive::Inner;
use crate::node::{Meant, Node, normalize};
use crate::routes::all_routes;
use crate::session::describe;
use crate::topology::Topology;

/// Routes are read again after this time even if nothing seems wrong.
const INTERVAL: Duration = Duration::from_secs(30);
/// Least time between two readings, however much goes wrong.
const LEAST_INTERVAL: Duration = Duration::from_millis(200);
/// Longest wait for one node's answer.
const CALL_TIMEOUT_MS: u32 = 2_000;
const CALL_TIMEOUT: Duration = Duration::from_millis(CALL_TIMEOUT_MS as u64);

/// How long a client that is being made waits to hear from most of its endpoints which cluster they belong to.
const AGREEMENT: Duration = Duration::from_secs(1);

/// How long a client that is being made waits for each thing that it can do without: who its endpoints are, and which nodes there
/// are besides. A node that hangs answers neither, and a cluster that has one takes its time to tell of the others.
const FIRST_PATIENCE: Duration = Duration::from_millis(100);

/// Reads routes from the first node that answers, and what can be had at once besides. Also says whether that was all. The client is
/// for the cluster of that node from then on.
///
/// # Errors
/// `UNAVAILABLE`, definite, if no node answers; `WRONG_CLUSTER` if endpoints belong to different clusters.
pub(crate) async fn learn_at_once(
    known: &[Arc<Node>],
    settings: &ClientBuilder,
    meant: &Meant,
) -> Result<(Topology, bool), Error> {
    let (first, all_told) = tokio::join!(first_routes(known), most_identified(known, settings.connect_timeout));
    let (from, routes) = first?;
    settle_cluster(known, &from, meant).await?;
    let topology = Topology::new(known.to_vec(), &routes);
    if settings.only_endpoints || topology.knows_all_leaders() {
        return Ok((topology, all_told));
    }
    match tokio::time::timeout(FIRST_PATIENCE, with_advertised(known, settings.connect_timeout, meant)).await {
        Ok((nodes, _)) => Ok((topology.with_nodes(nodes), all_told)),
        Err(_) => Ok((topology, false)),
    }
}

/// Asks all endpoints who they are, and waits until most have said so, and for the others for a moment. Whether all were heard, or can
/// not be reached.
async fn most_identified(known: &[Arc<Node>], connect_timeout: Duration) -> bool {
    let began = Instant::now();
    let mut asked: FuturesUnordered<_> = known.iter().map(|node| identify(std::slice::from_ref(node))).collect();
    loop {
        let told = known.iter().filter(|node| node.cluster_id().is_some()).count();
        let patience = if 2 * told > known.len() { FIRST_PATIENCE } else { AGREEMENT.min(connect_timeout / 2) };
        match tokio::time::timeout_at(began + patience, asked.next()).await {
            Ok(Some(())) => {}
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// The client is for the cluster of the node that has told the routes, from the first time on.
///
/// # Errors
/// `WRONG_CLUSTER` if another endpoint belongs to another cluster: nobody can tell which one is meant.
async fn settle_cluster(known: &[Arc<Node>], from: &Arc<Node>, meant: &Meant) -> Result<(), Error> {
    if meant.is_settled() {
        return Ok(());
    }
    // Its number may be known all the same, from what the cluster advertises.
    if from.cluster_id().is_none() {
        ask_who(from).await;
    }
    // A node that did not say it is asked again the next time.
    let Some(cluster) = from.cluster_id() else { return Ok(()) };
    let mut strangers = known.iter().filter_map(|node| Some((node, node.cluster_id().filter(|id| *id != cluster)?)));
    if let Some((node, other)) = strangers.next() {
        let message = format!(
            "{} belongs to cluster {cluster}, {} to {other}; nothing was sent or changed; name nodes of one cluster",
            from.address(),
            node.address()
        );
        return Err(Error::definite(Reason::WrongCluster, message));
    }
    meant.settle(cluster);
    Ok(())
}

/// Learns everything again. Returns what tells when nodes come, go, or move to other addresses.
///
/// # Errors
/// `UNAVAILABLE`, definite, if no node answers; then nothing has changed.
async fn learn(inner: &Inner) -> Result<Option<Streaming<NodeMap>>, Error> {
    let known = inner.topology.load_full();
    let (from, routes) = first_routes(known.nodes()).await?;
    settle_cluster(known.nodes(), &from, &inner.meant).await?;
    // In use before nodes that hang are waited for.
    let topology = Arc::new(Topology::new(known.nodes().to_vec(), &routes));
    inner.topology.store(Arc::clone(&topology));
    identify(topology.nodes()).await;
    let (nodes, changes) = match inner.settings.only_endpoints {
        true => (topology.nodes().to_vec(), None),
        false => with_advertised(topology.nodes(), inner.settings.connect_timeout, &inner.meant).await,
    };
    inner.topology.store(Arc::new(topology.with_nodes(nodes)));
    Ok(changes)
}

/// Learns again whenever something hints at a change, until the client is gone.
pub(crate) async fn keep_learning(inner: Weak<Inner>, hints: Arc<Notify>) {
    // Soon for the first time, so that a client that lives for longer than a moment hears of changes.
    let (mut changes, mut interval): (Option<Streaming<NodeMap>>, _) = (None, LEAST_INTERVAL);
    loop {
        let change = async {
            match &mut changes {
                // The end of them says that the node stops which tells them.
                Some(changes) => drop(changes.message().await),
                None => std::future::pending().await,
            }
        };
        // An interval without hints is as good a reason to look as a hint.
        tokio::select! {
            () = hints.notified() => {}
            () = change => {}
            () = tokio::time::sleep(interval) => {}
        }
        interval = INTERVAL;
        let Some(inner) = inner.upgrade() else { return };
        changes = learn(&inner).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "routes cannot be read; the last ones stay");
            None
        });
        drop(inner);
        tokio::time::sleep(LEAST_INTERVAL).await;
    }
}

async fn bounded<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(result) => result,
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

/// Asks all nodes at once; the first answer counts, and whose it is. A server without the `Distribution` service has no routes to tell.
async fn first_routes(nodes: &[Arc<Node>]) -> Result<(Arc<Node>, Vec<Route>), Error> {
    let asked = nodes.iter().map(|node| {
        Box::pin(async move {
            match bounded(all_routes(node, false, CALL_TIMEOUT_MS)).await {
                Ok(routes) => Ok((Arc::clone(node), routes.routes)),
                Err(status) if status.code() == Code::Unimplemented => Ok((Arc::clone(node), Vec::new())),
                Err(status) => Err(format!("{}: {}", node.address(), describe(&status))),
            }
        })
    });
    let mut asked: Vec<_> = asked.collect();
    let mut failures = Vec::new();
    while !asked.is_empty() {
        let (result, _, rest) = futures::future::select_all(asked).await;
        match result {
            Ok(first) => return Ok(first),
            Err(failure) => failures.push(failure),
        }
        asked = rest;
    }
    let message = format!("no endpoint answers ({}); nothing was sent or changed", failures.join("; "));
    Err(Error::definite(Reason::Unavailable, message))
}

/// Asks each node that has not said so yet who it is.
async fn identify(nodes: &[Arc<Node>]) {
    let nameless = nodes.iter().filter(|node| node.id().is_none());
    join_all(nameless.map(|node| ask_who(node))).await;
}

async fn ask_who(node: &Node) {
    let Ok(response) = bounded(node.cluster().get_node_status(GetNodeStatusRequest {})).await else { return };
    let response = response.into_inner();
    if !response.cluster_id.is_empty() {
        node.set_cluster_id(response.cluster_id);
    }
    if let Some(status) = response.node {
        node.set_id(NodeId(status.node_id));
    }
}

/// The nodes of the cluster at the addresses that they advertise, the user's endpoints, and who else still answers.
/// Also what tells when that changes.
async fn with_advertised(
    known: &[Arc<Node>],
    connect_timeout: Duration,
    meant: &Meant,
) -> (Vec<Arc<Node>>, Option<Streaming<NodeMap>>) {
    let mut asked: Vec<&Arc<Node>> = known.iter().collect();
    asked.sort_by_key(|node| node.is_resting());
    for node in asked {
        let Ok(Some((told, changes))) = bounded(addresses(node)).await else { continue };
        let is_told = |node: &Node| told.iter().any(|(_, address)| node.address() == address);
        let answers = |node: &Node| node.last_answer().is_some_and(|last| last.elapsed() < INTERVAL);
        let stays =
            |other: &Arc<Node>| other.is_endpoint() || is_told(other) || answers(other) || Arc::ptr_eq(other, node);
        let mut nodes: Vec<Arc<Node>> = known.iter().filter(|node| stays(node)).cloned().collect();
        for (id, address) in told {
            if let Some(node) = nodes.iter().find(|node| node.address() == address) {
                // Another node may have taken the place of the one before.
                node.set_id(id);
            } else if !is_elsewhere(&nodes, id).await {
                match Node::new(&address, Some(id), connect_timeout, meant) {
                    Ok(node) => nodes.push(node),
                    Err(error) => tracing::warn!(node = %id, %error, "the cluster advertises an address that is none"),
                }
            }
        }
        return (nodes, Some(changes));
    }
    (known.to_vec(), None)
}

/// Whether a node can be reached at an address that it does not advertise.
async fn is_elsewhere(nodes: &[Arc<Node>], id: NodeId) -> bool {
    for node in nodes.iter().filter(|node| node.id() == Some(id)) {
        let asked = bounded(node.cluster().get_node_status(GetNodeStatusRequest {})).await;
        if asked.is_ok_and(|told| told.into_inner().node.is_some_and(|told| told.node_id == id.0)) {
            return true;
        }
        node.rest();
    }
    false
}

/// Where a node believes that each node of the cluster is, and what tells when one comes, goes or moves; `None` if it stops in this
/// moment.
async fn addresses(node: &Node) -> Result<Option<(Vec<(NodeId, String)>, Streaming<NodeMap>)>, Status> {
    let request = WatchTopologyRequest { only_nodes: true, ..WatchTopologyRequest::default() };
    let mut maps = node.cluster().watch_topology(request).await?.into_inner();
    let Some(map) = maps.message().await? else { return Ok(None) };
    let told = map.nodes.into_iter().map(|node| (NodeId(node.node_id), normalize(&node.grpc_address)));
    Ok(Some((told.collect(), maps)))
}
