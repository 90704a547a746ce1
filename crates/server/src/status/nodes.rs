use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use drover_types::{ClusterId, Error, NodeId, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::{CLUSTER_HEADER, status_to_error};
use parking_lot::Mutex;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::repairs::RepairReporter;
use super::statistics::StatisticsReporter;
use super::{NodeView, ReadinessSlot};
use crate::dial::peer_endpoint;

/// Timeout for a status request to another node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// HTTP/2 keep-alive interval and timeout while a request is in flight.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// Maximum number of peers queried about a node that this one cannot reach.
const MAX_RELAYS: usize = 3;

/// Looks up the addresses of the cluster's nodes and fetches their status through the client API.
pub struct Nodes {
    cluster: ClusterId,
    view: NodeView,
    pub(crate) repairs: RepairReporter,
    /// The configured node addresses, used until the catalog is known.
    configured: BTreeMap<NodeId, String>,
    /// Cached channels, by address.
    channels: Mutex<BTreeMap<String, Channel>>,
    statistics: StatisticsReporter,
    served_urls: Mutex<HashMap<String, String>>,
    resources: Mutex<Option<v1::NodeResources>>,
    readiness: OnceLock<Arc<ReadinessSlot>>,
}

impl Nodes {
    /// Creates the lookup. `configured` holds the gRPC addresses from the bootstrap configuration.
    pub fn new(
        cluster: ClusterId,
        view: NodeView,
        configured: impl IntoIterator<Item = (NodeId, String)>,
    ) -> Arc<Self> {
        let configured = configured.into_iter().collect();
        Arc::new(Self {
            cluster,
            view,
            repairs: RepairReporter::default(),
            configured,
            channels: Mutex::default(),
            statistics: StatisticsReporter::default(),
            served_urls: Mutex::default(),
            resources: Mutex::default(),
            readiness: OnceLock::new(),
        })
    }

    /// Adds the URL at which this node serves `keyspace` to its status.
    pub(crate) fn advertise(&self, keyspace: &str, url: String) {
        self.served_urls.lock().insert(keyspace.to_owned(), url);
    }

    /// Adds the ports that `readiness` knows to this node's status.
    pub(crate) fn report_ports(&self, readiness: &Arc<ReadinessSlot>) {
        self.readiness.get_or_init(|| Arc::clone(readiness));
    }

    pub(super) fn set_resources(&self, resources: Option<v1::NodeResources>) {
        *self.resources.lock() = resources;
    }

    /// The view of the local node.
    pub fn view(&self) -> &NodeView {
        &self.view
    }

    /// The addresses of all other nodes.
    pub fn others(&self) -> BTreeMap<NodeId, String> {
        let topology = self.view.topology.current();
        let mut others = match topology.revision {
            0 => self.configured.clone(),
            _ => topology.nodes.iter().map(|(node, addresses)| (*node, addresses.address.clone())).collect(),
        };
        others.remove(&self.view.node);
        self.channels.lock().retain(|address, _| others.values().any(|other| other == address));
        others
    }

    /// The client of the node at `address`.
    ///
    /// # Errors
    /// If `address` is invalid.
    pub fn client(&self, address: &str) -> Result<ClusterClient<Channel>, String> {
        Ok(ClusterClient::new(self.channel(address)?).max_decoding_message_size(drover_wire::MAX_MESSAGE_BYTES))
    }

    /// Calls the client API of another node, naming this cluster in case another has taken over the address.
    ///
    /// # Errors
    /// The node's error, or an unknown outcome if it does not respond by `deadline`.
    pub(crate) async fn call<Q, R, F: Future<Output = Result<Response<R>, Status>>>(
        &self,
        node: NodeId,
        message: Q,
        deadline: Instant,
        call: impl FnOnce(Channel, Request<Q>) -> F,
    ) -> Result<R, Error> {
        let channel = self.others().get(&node).and_then(|address| self.channel(address).ok()).ok_or_else(|| {
            Error::definite(
                Reason::Unavailable,
                format!("the address of node {node} is not known; nothing was changed"),
            )
        })?;
        let mut request = Request::new(message);
        request.metadata_mut().insert(CLUSTER_HEADER, self.cluster.to_string().parse().expect("an id is ASCII"));
        match tokio::time::timeout_at(deadline.into(), call(channel, request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                let message = format!("node {node} runs an older release; nothing was changed; upgrade it first");
                Err(Error::definite(Reason::FailedPrecondition, message))
            }
            Ok(Err(status)) => Err(status_to_error(&status)),
            Err(_) => Err(Error::unknown(Reason::Unavailable, format!("node {node} did not respond in time"))),
        }
    }

    fn channel(&self, address: &str) -> Result<Channel, String> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let endpoint = peer_endpoint(address).map_err(|error| error.to_string())?;
        let dialer = self.view.tls.dialer();
        let round_trips = if dialer.is_tls() { 3 } else { 1 };
        let endpoint = endpoint.connect_timeout(STATUS_TIMEOUT * round_trips);
        let endpoint = endpoint.http2_keep_alive_interval(KEEP_ALIVE).keep_alive_timeout(KEEP_ALIVE);
        Ok(channels.entry(address.to_owned()).or_insert(dialer.connect_lazy(endpoint)).clone())
    }

    /// The status of every node, ordered by id.
    pub async fn all(&self) -> Vec<v1::NodeStatus> {
        self.fetch_all(false).await
    }

    /// Like [`Nodes::all`], but each group's leader adds its load and size statistics.
    pub async fn all_with_statistics(&self) -> Vec<v1::NodeStatus> {
        self.fetch_all(true).await
    }

    /// The status of this node.
    pub(crate) async fn local(&self, statistics: bool) -> v1::NodeStatus {
        let status = if statistics { self.statistics.status(&self.view).await } else { self.view.status() };
        v1::NodeStatus {
            served_urls: self.served_urls.lock().clone(),
            ports: self.readiness.get().map(|readiness| readiness.ports()).unwrap_or_default(),
            resources: *self.resources.lock(),
            draining: status.draining || self.readiness.get().is_some_and(|readiness| readiness.is_leaving()),
            ..self.repairs.add_to(status)
        }
    }

    pub(crate) async fn fetch_all(&self, statistics: bool) -> Vec<v1::NodeStatus> {
        let others = self.others();
        let pending = others.iter().map(|(node, address)| self.fetch_status(*node, address, statistics));
        let (mut nodes, local) = futures::join!(futures::future::join_all(pending), self.local(statistics));
        nodes.push(local);
        nodes.sort_by_key(|node| node.node_id);
        nodes
    }

    /// Like [`Nodes::statuses`], but queries peers about unreachable nodes, since only the direct link may be broken.
    pub async fn statuses_with_fallback(&self, nodes: &[NodeId]) -> Vec<v1::NodeStatus> {
        let mut reports = self.statuses(nodes).await;
        let unreachable: BTreeSet<u64> =
            reports.iter().filter(|status| !status.error.is_empty()).map(|status| status.node_id).collect();
        if !unreachable.is_empty() {
            let mut relayed = self.fetch_via_peers(&unreachable).await;
            for status in &mut reports {
                if let Some(known) = relayed.remove(&status.node_id) {
                    *status = known;
                }
            }
        }
        reports
    }

    /// The statuses of the nodes that have an error in `polled` although another node is connected to them.
    pub(crate) async fn reach_indirectly(&self, polled: &[v1::NodeStatus]) -> Vec<v1::NodeStatus> {
        let others = || polled.iter().filter(|one| one.error.is_empty() && one.node_id != self.view.node.0);
        let is_connected = |node: &u64| others().any(|other| !other.unconnected_nodes.contains(node));
        let silent = polled.iter().filter(|one| !one.error.is_empty()).map(|one| one.node_id);
        let wanted: BTreeSet<u64> = silent.filter(is_connected).collect();
        if wanted.is_empty() { Vec::new() } else { self.fetch_via_peers(&wanted).await.into_values().collect() }
    }

    /// Fetches the status of unreachable nodes through other peers.
    async fn fetch_via_peers(&self, unreachable: &BTreeSet<u64>) -> BTreeMap<u64, v1::NodeStatus> {
        let others = self.others();
        let relays = others.iter().filter(|(node, _)| !unreachable.contains(&node.0)).take(MAX_RELAYS);
        let pending = relays.map(|(_, address)| async {
            let mut client = self.client(address).ok()?;
            // Double the timeout, because the peer also waits for nodes that it cannot reach.
            let answer =
                tokio::time::timeout(2 * STATUS_TIMEOUT, client.get_status(v1::GetStatusRequest::default())).await;
            answer.ok()?.ok().map(Response::into_inner)
        });
        let answers = futures::future::join_all(pending).await.into_iter().flatten();
        let answers = answers.filter(|answer| answer.cluster_id == self.cluster.to_string());
        let relayed = answers.flat_map(|answer| answer.nodes);
        let relayed = relayed.filter(|status| status.error.is_empty() && unreachable.contains(&status.node_id));
        relayed.map(|status| (status.node_id, status)).collect()
    }

    /// The status of the given nodes, in input order.
    pub async fn statuses(&self, nodes: &[NodeId]) -> Vec<v1::NodeStatus> {
        let others = self.others();
        let pending = nodes.iter().map(|node| {
            let address = others.get(node);
            async move {
                match address {
                    Some(address) => self.fetch_status(*node, address, false).await,
                    None if *node == self.view.node => self.local(false).await,
                    None => unknown(*node, "", "its address is not known".to_owned()),
                }
            }
        });
        futures::future::join_all(pending).await
    }

    async fn fetch_status(&self, node: NodeId, address: &str, statistics: bool) -> v1::NodeStatus {
        self.ask_status(node, address, statistics).await.unwrap_or_else(|error| unknown(node, address, error))
    }

    async fn ask_status(&self, node: NodeId, address: &str, statistics: bool) -> Result<v1::NodeStatus, String> {
        let mut client = self.client(address)?;
        let timeout = if statistics { STATUS_TIMEOUT + StatisticsReporter::TIMEOUT } else { STATUS_TIMEOUT };
        let call = client.get_node_status(v1::GetNodeStatusRequest { statistics, ..Default::default() });
        let late = |_| format!("no response within {} s", timeout.as_secs_f32());
        let answer = tokio::time::timeout(timeout, call).await.map_err(late)?;
        let answer = answer.map_err(|status| status.message().to_owned())?.into_inner();
        if answer.cluster_id != self.cluster.to_string() {
            return Err(format!("it belongs to another cluster ({})", answer.cluster_id));
        }
        let status = answer.node.ok_or("the response is empty")?;
        if status.node_id == node.0 { Ok(status) } else { Err(format!("node {} is there now", status.node_id)) }
    }
}

/// The status of a node that could not be queried.
fn unknown(node: NodeId, address: &str, error: String) -> v1::NodeStatus {
    v1::NodeStatus { node_id: node.0, grpc_address: address.to_owned(), error, ..Default::default() }
}
