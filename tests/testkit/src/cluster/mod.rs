//! A cluster of real `drover server` processes on loopback.
//!
//! Nodes are numbered from 1. Group 1 is the default group. Data groups are numbered from 2, and by default share the
//! key space evenly by first letter. All files are in one temporary directory (`node-1/`, `node-1.toml`, `node-1.log`,
//! …). If the test fails, the directory is kept and the ends of the logs are printed.

mod binary;
mod builder;
mod certs;
mod growing;
mod http;
mod leftovers;
mod logs;
mod node;
mod ports;
mod spawn;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use binary::{build_with_version, built_program, drover_binary};
pub use builder::{ClusterBuilder, Split};
use bytes::Bytes;
pub use certs::Certs;
use drover_client::{Client, ClientBuilder, PreparedPage, ScanQuery};
use drover_tls::Dialer;
use drover_types::{GroupId, Interval, NodeId};
use drover_wire::proto::v1 as pb;
use drover_wire::proto::v1::cluster_client::ClusterClient;
pub use http::{HttpResponse, get as http_get, get_with as http_get_with, request as http_request};
pub use leftovers::{Leftover, leftover_lines};
pub use logs::{LogLine, warning_lines};
pub use node::{Node, NodeState};
pub use ports::{Port, PortError};
pub use spawn::spawn;

use crate::ledger::Ledger;
use crate::net::{Faults, Proxies, halves};
use crate::wait::{WaitError, wait_until};

/// How long a cluster may take to start, elect or recover before a test fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// An error from a test cluster operation.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The binary could not be found or patched.
    #[error("no drover binary: {0}")]
    Binary(String),
    /// A file or process operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation.
        what: String,
        /// The cause.
        source: std::io::Error,
    },
    /// A new node was refused, or did not get the next node id.
    #[error("the node did not join: {0}")]
    Refused(String),
    /// The preload library could not be set up.
    #[error("{0:#}")]
    Preload(anyhow::Error),
    /// No free ports.
    #[error(transparent)]
    Port(#[from] PortError),
    /// A process exited unexpectedly.
    #[error("node {node} exited with {status}\n{log}")]
    Exited {
        /// The node id.
        node: NodeId,
        /// The exit status.
        status: std::process::ExitStatus,
        /// The last lines of the node's log.
        log: String,
    },
    /// The node is not in the state the call needs.
    #[error("node {node} is {state:?}")]
    State {
        /// The node id.
        node: NodeId,
        /// The actual state.
        state: NodeState,
    },
    /// A wait timed out.
    #[error(transparent)]
    Wait(#[from] WaitError),
    /// A client's call failed.
    #[error(transparent)]
    Client(#[from] drover_types::Error),
    /// A call to a node failed.
    #[error("node {node}: {status}")]
    Call {
        /// The node id.
        node: NodeId,
        /// The gRPC error.
        status: Box<tonic::Status>,
    },
}

impl ClusterError {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> ClusterError {
        let what = what.into();
        move |source| ClusterError::Io { what, source }
    }
}

/// A running cluster. Dropping it kills every process.
#[derive(Debug)]
pub struct Cluster {
    dir: Option<tempfile::TempDir>,
    nodes: Vec<Node>,
    certs: Option<Certs>,
    links: Option<Arc<Proxies>>,
    /// The preload library, if the nodes load it.
    library: Option<PathBuf>,
    builder: ClusterBuilder,
    failed: AtomicBool,
}

impl Cluster {
    /// Returns a builder, which defaults to three nodes and three data groups.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// Makes drop keep the files and print the ends of the logs. A panic has the same effect.
    pub fn mark_failed(&self) {
        self.failed.store(true, Ordering::Relaxed);
    }

    /// The directory that holds all of the cluster's files.
    pub fn dir(&self) -> &Path {
        self.dir.as_ref().expect("the directory is only taken on drop").path()
    }

    /// All nodes, ordered by id.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The ids of all nodes.
    pub fn node_ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(Node::id).collect()
    }

    /// Returns the node with this id.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn node(&self, id: NodeId) -> &Node {
        self.nodes.iter().find(|node| node.id() == id).expect("a node of this cluster")
    }

    /// Cuts the links between a node and all other nodes, in both directions. Clients can still reach it.
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::with_proxies`].
    pub fn isolate(&self, node: NodeId) {
        let all: Vec<u64> = self.nodes.iter().map(|node| node.id().0).collect();
        self.links.as_ref().expect("the cluster was built with proxies").cut(halves(&[node.0], &all));
    }

    /// Cuts the link between two nodes, in both directions. All other nodes can still reach both.
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::with_proxies`].
    pub fn cut_link(&self, one: NodeId, other: NodeId) {
        self.links.as_ref().expect("the cluster was built with proxies").cut(halves(&[one.0], &[other.0]));
    }

    /// Drops the connections that other nodes open to `node`. Its own connections and those of clients still work.
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::with_proxies`].
    pub fn firewall(&self, node: NodeId) {
        self.links.as_ref().expect("the cluster was built with proxies").firewall(node.0);
    }

    /// Gives every link between one of `nodes` and another node this round-trip time, until the next call or
    /// [`Cluster::heal`]. Pass [`Cluster::node_ids`] for all links. Clients are not delayed.
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::with_proxies`].
    pub fn slow_links(&self, nodes: &[NodeId], round_trip: Duration) {
        let ms = u32::try_from(round_trip.as_millis() / 2).expect("test delays are short");
        self.links.as_ref().expect("the cluster was built with proxies").lag(nodes.iter().map(|node| node.0), ms);
    }

    /// Heals all links.
    pub fn heal(&self) {
        if let Some(links) = &self.links {
            links.apply(&Faults::default());
        }
    }

    /// Adds a node with `drover node join`, starts it, and waits until it is ready.
    ///
    /// # Errors
    /// If the node is refused or does not become ready.
    pub async fn join(&mut self) -> Result<NodeId, ClusterError> {
        let node = self.admit().await?;
        let id = node.id();
        node.start()?;
        node.wait_ready(TIMEOUT).await?;
        self.nodes.push(node);
        // A ready node may not have registered yet, and until it has, the catalog refuses to change replicas.
        let client = self.client().await?;
        wait_until("the running nodes to register", TIMEOUT, async || {
            let mut late = client.nodes().await.map_err(|error| error.to_string())?;
            let is_running = |id| self.nodes.iter().any(|node| node.id().0 == id && node.state() == NodeState::Running);
            late.retain(|node| node.capabilities.is_empty() && is_running(node.node_id));
            if late.is_empty() { Ok(()) } else { Err(format!("{late:?}")) }
        })
        .await?;
        Ok(id)
    }

    fn next_id(&self) -> NodeId {
        NodeId(self.nodes.iter().map(|node| node.id().0).max().unwrap_or(0) + 1)
    }

    /// Reserves a node's ports, and sets up its proxy and preload library.
    fn new_node(&self, id: NodeId) -> Result<Node, ClusterError> {
        let first_port = self.builder.first_port;
        let (grpc, admin) = Port::take_pair(first_port)?;
        let mut node = Node::new(id, self.dir(), grpc, admin);
        if let Some(links) = &self.links {
            let port = first_port.map_or_else(Port::take, |first| Port::first_free(first..u16::MAX))?;
            node.set_proxy(port, Arc::clone(links));
            let serving = links.serve(id.0, &node.grpc_address(), node.grpc_listen());
            serving.map_err(ClusterError::io(format!("opening {}", node.grpc_address())))?;
        }
        if self.builder.etcd_except.as_ref().is_some_and(|except| !except.contains(&id)) {
            node.etcd = Some(Port::take()?);
        }
        node.redis = self.builder.with_redis.then(Port::take).transpose()?;
        node.aws = self.builder.with_aws.then(Port::take).transpose()?;
        node.s3 = self.builder.with_s3.then(Port::take).transpose()?;
        if let Some(library) = &self.library {
            node.set_preload(library)?;
        }
        Ok(node)
    }

    async fn admit(&self) -> Result<Node, ClusterError> {
        let next = self.next_id();
        let node = Node::new(next, self.dir(), Port::take()?, Port::take()?);
        let arguments = ["node", "join", "--json", "--timeout", "60s", "--endpoints", &self.endpoints().join(",")];
        let mut command = tokio::process::Command::new(drover_binary()?);
        command.args(arguments).arg("--data-dir").arg(node.data_dir()).arg("--config").arg(node.config_path());
        command.args(["--grpc-listen", &node.grpc_address(), "--admin-listen", &node.admin_address()]);
        if let Some(certs) = &self.certs {
            command.arg("--certs-dir").arg(certs.dir());
        }
        let output = command.output().await.map_err(ClusterError::io("running drover node join"))?;
        let response = String::from_utf8_lossy(&output.stdout).into_owned();
        let expect = format!("\"node\":{next}");
        if !output.status.success() || !response.contains(&expect) {
            let why = format!("{response}{}", String::from_utf8_lossy(&output.stderr));
            return Err(ClusterError::Refused(why));
        }
        builder::add_settings(node.config_path(), &self.builder.settings)?;
        Ok(node)
    }

    /// The initial data groups.
    pub fn data_groups(&self) -> Vec<GroupId> {
        (0..self.builder.data_groups).map(|n| GroupId(GroupId::DEFAULT.0 + 1 + n)).collect()
    }

    /// The default group and the data groups.
    pub fn groups(&self) -> Vec<GroupId> {
        std::iter::once(GroupId::DEFAULT).chain(self.data_groups()).collect()
    }

    /// `host:port` of every node's gRPC service.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(Node::grpc_address).collect()
    }

    /// The certificates that all nodes share.
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::with_tls`].
    pub fn certs(&self) -> &Certs {
        self.certs.as_ref().expect("the cluster was built with TLS")
    }

    /// The certificate directory, if the cluster has TLS.
    pub fn certs_dir(&self) -> Option<&Path> {
        self.certs.as_ref().map(Certs::dir)
    }

    /// A dialer with `root`'s certificate, if the cluster has TLS.
    pub fn dialer(&self) -> Dialer {
        self.certs.as_ref().map(|certs| certs.dialer(Some("root"))).unwrap_or_default()
    }

    /// A builder with all endpoints, and `root`'s certificate if the cluster has TLS.
    pub fn client_builder(&self) -> ClientBuilder {
        self.certs.as_ref().map(|certs| certs.builder(Some("root"))).unwrap_or_default().endpoints(self.endpoints())
    }

    /// Connects a client to all nodes.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn client(&self) -> Result<Client, ClusterError> {
        Ok(self.client_builder().connect().await?)
    }

    /// Connects a client that sends every request to `node`, even if it is not the leader.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn client_of(&self, node: NodeId) -> Result<Client, ClusterError> {
        Ok(self.builder_of(node).connect().await?)
    }

    /// The builder of [`Cluster::client_of`].
    pub fn builder_of(&self, node: NodeId) -> ClientBuilder {
        self.client_builder().endpoints([self.node(node).grpc_address()]).only_these_endpoints()
    }

    /// Scans all rows through the given node.
    ///
    /// # Errors
    /// If the scan fails.
    pub async fn all_rows(&self, through: NodeId) -> Result<BTreeMap<Bytes, Bytes>, ClusterError> {
        self.rows_of(through, ScanQuery::new(Interval::all())).await
    }

    /// Scans all rows through each node and asserts that the results match. The scans share one timestamp, because
    /// writes with an unknown outcome may still apply later.
    ///
    /// # Errors
    /// If a scan fails.
    ///
    /// # Panics
    /// If the nodes return different rows.
    pub async fn rows_through_every_node(&self) -> Result<BTreeMap<Bytes, Bytes>, ClusterError> {
        let snapshot = self.client().await?.snapshot(None);
        snapshot.get("a").await?;
        let at = snapshot.read_ts().expect("a snapshot that was read from has its timestamp");
        let mut seen: Option<BTreeMap<Bytes, Bytes>> = None;
        for node in self.node_ids() {
            let rows = self.rows_of(node, ScanQuery::new(Interval::all()).at(at)).await?;
            if let Some(seen) = &seen {
                let other: Vec<_> = rows.iter().filter(|(key, value)| seen.get(*key) != Some(value)).collect();
                let gone: Vec<_> = seen.keys().filter(|key| !rows.contains_key(*key)).collect();
                assert!(seen == &rows, "at {at}, node {node} has extra rows {other:?} and lacks {gone:?}");
            }
            seen = Some(rows);
        }
        Ok(seen.expect("a cluster has nodes"))
    }

    async fn rows_of(&self, through: NodeId, query: ScanQuery) -> Result<BTreeMap<Bytes, Bytes>, ClusterError> {
        let mut scan = self.client_of(through).await?.scan(query);
        let mut rows = BTreeMap::new();
        while let Some(page) = scan.next_page().await? {
            rows.extend(page.entries.into_iter().map(|entry| (entry.key, entry.version.value)));
        }
        Ok(rows)
    }

    /// Waits until the replicas of every group have caught up, and fails the test unless their digests are equal.
    ///
    /// # Errors
    /// If a replica does not catch up or does not respond.
    ///
    /// # Panics
    /// If replicas differ.
    pub async fn assert_replicas_equal(&self) -> Result<(), ClusterError> {
        let running = self.nodes.iter().find(|node| node.state() == NodeState::Running);
        let from = running.map(Node::id).ok_or(ClusterError::State { node: NodeId(0), state: NodeState::Down })?;
        let client = self.client_of(from).await?;
        let groups = wait_until("the list of groups", TIMEOUT, async || client.groups().await).await?;
        for group in groups.iter().map(|group| GroupId(group.group_id)) {
            self.wait_caught_up(group, TIMEOUT).await?;
            let what = format!("digests of group {group} at one log index");
            let response = wait_until(&what, TIMEOUT, async || {
                let response = self.compare_digests(from, group).await.map_err(|error| error.to_string())?;
                // Retry if a replica did not respond, or skipped the digest entry by installing a snapshot. Such a
                // replica never computes this digest.
                match response.digests.iter().all(|digest| digest.error.is_empty()) {
                    true => Ok(response),
                    false => Err(format!("{response:?}")),
                }
            })
            .await?;
            assert!(response.equal, "the replicas of group {group} differ: {response:?}");
        }
        Ok(())
    }

    /// Fails the test unless every node returns the rows that `ledger` expects, and all replicas are equal.
    ///
    /// # Errors
    /// If a node does not respond.
    pub async fn audit(&self, ledger: &Ledger) -> Result<(), ClusterError> {
        for node in self.node_ids() {
            ledger.audit(&self.all_rows(node).await?).assert_clean();
        }
        self.assert_replicas_equal().await
    }

    /// Waits until every running node is ready.
    ///
    /// # Errors
    /// If a node exits or `timeout` expires.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), ClusterError> {
        for node in &self.nodes {
            if node.state() == NodeState::Running {
                node.wait_ready(timeout).await?;
            }
        }
        Ok(())
    }

    /// Kills every node with SIGKILL.
    ///
    /// # Errors
    /// If a process cannot be killed.
    pub fn kill_all(&self) -> Result<(), ClusterError> {
        for node in &self.nodes {
            if node.state() != NodeState::Down {
                node.kill()?;
            }
        }
        Ok(())
    }

    /// Starts every node that is down, and waits until all are ready.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub async fn start_all(&self, timeout: Duration) -> Result<(), ClusterError> {
        let down: Vec<&Node> = self.nodes.iter().filter(|node| node.state() == NodeState::Down).collect();
        for node in &down {
            node.start()?;
        }
        // Wait for these nodes explicitly: `Cluster::wait_ready` would skip one that exited immediately.
        for node in down {
            node.wait_ready(timeout).await?;
        }
        self.wait_ready(timeout).await
    }

    /// Returns the cluster status as seen by one node.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn status(&self, from: NodeId) -> Result<pb::GetStatusResponse, ClusterError> {
        let call = async { self.admin(from).await?.get_status(pb::GetStatusRequest::default()).await };
        Ok(call.await.map_err(|status| call_error(from, status))?.into_inner())
    }

    /// Returns a node's own status.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn node_status(&self, node: NodeId) -> Result<pb::NodeStatus, ClusterError> {
        let call = async { self.admin(node).await?.get_node_status(pb::GetNodeStatusRequest::default()).await };
        let response = call.await.map_err(|status| call_error(node, status))?.into_inner();
        response.node.ok_or_else(|| call_error(node, tonic::Status::internal("the response has no node status")))
    }

    /// Compares the digests of all replicas of a group.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn compare_digests(
        &self,
        from: NodeId,
        group: GroupId,
    ) -> Result<pb::CompareDigestsResponse, ClusterError> {
        let request = pb::CompareDigestsRequest { group_id: group.0, timeout_ms: 30_000 };
        let call = async { self.admin(from).await?.compare_digests(request).await };
        Ok(call.await.map_err(|status| call_error(from, status))?.into_inner())
    }

    /// Waits until a running node leads the group in the highest term of any running node.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn leader(&self, group: GroupId, timeout: Duration) -> Result<NodeId, ClusterError> {
        let what = format!("a leader of group {group}");
        Ok(wait_until(&what, timeout, async || self.leader_now(group).await).await?)
    }

    /// Waits until a running node other than `former` leads the group.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn leader_after(
        &self,
        former: NodeId,
        group: GroupId,
        timeout: Duration,
    ) -> Result<NodeId, ClusterError> {
        let what = format!("a leader of group {group} other than node {former}");
        let other = async || match self.leader_now(group).await? {
            leader if leader == former => Err(format!("node {leader} leads it")),
            leader => Ok(leader),
        };
        Ok(wait_until(&what, timeout, other).await?)
    }

    /// Makes a running node the leader of the group.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn lead(&self, group: GroupId, node: NodeId, timeout: Duration) -> Result<(), ClusterError> {
        let client = self.client().await?;
        let what = format!("node {node} to lead group {group}");
        Ok(wait_until(&what, timeout, async || match self.leader_now(group).await {
            Ok(leader) if leader == node => Ok(()),
            Ok(leader) => match client.transfer_leader(group, node).await {
                Ok(_) => Err(format!("node {leader} leads it")),
                Err(error) => Err(error.to_string()),
            },
            Err(seen) => Err(seen),
        })
        .await?)
    }

    /// Makes a running node the leader of every group.
    ///
    /// # Errors
    /// If it does not lead one within [`TIMEOUT`].
    pub async fn lead_all(&self, node: NodeId) -> Result<(), ClusterError> {
        for group in self.groups() {
            self.lead(group, node, TIMEOUT).await?;
        }
        Ok(())
    }

    /// Gives each group a leader on a different node, and returns the leaders. The first group keeps its leader.
    ///
    /// # Errors
    /// If a node does not become a leader.
    ///
    /// # Panics
    /// If there are more groups than nodes.
    pub async fn spread_leaders<const N: usize>(&self, groups: [GroupId; N]) -> Result<[NodeId; N], ClusterError> {
        let mut free = self.node_ids();
        let mut leaders = [NodeId(0); N];
        for (index, group) in groups.into_iter().enumerate() {
            let leads = self.leader(group, TIMEOUT).await?;
            let chosen = if free.contains(&leads) { leads } else { *free.first().expect("as many nodes as groups") };
            self.lead(group, chosen, TIMEOUT).await?;
            free.retain(|node| *node != chosen);
            leaders[index] = chosen;
        }
        Ok(leaders)
    }

    /// Waits until no transaction holds a lock.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn wait_unlocked(&self, timeout: Duration) -> Result<(), ClusterError> {
        let client = self.client().await?;
        Ok(wait_until("all locks to be gone", timeout, async || {
            let left = client.prepared_transactions(None).await.and_then(PreparedPage::whole);
            let left = left.map_err(|error| error.to_string())?;
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        })
        .await?)
    }

    /// Waits until all running replicas of the group have applied the entries committed so far.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn wait_caught_up(&self, group: GroupId, timeout: Duration) -> Result<(), ClusterError> {
        let what = format!("all replicas of group {group} to catch up");
        // Fix the target index once. Replicas are polled in turn, so under load the first would always lag the commit
        // index of the last.
        let mut goal = None;
        Ok(wait_until(&what, timeout, async || {
            let replicas = self.replicas(group).await;
            // Prefer the leader's membership, since followers may have an older one.
            let newest = replicas.iter().max_by_key(|(_, r)| (r.term, r.leader != 0, r.committed_index));
            let members = newest.map(|(_, r)| r.voters.clone()).unwrap_or_default();
            let running = self.nodes.iter().filter(|node| node.state() == NodeState::Running);
            let running_voters = running.filter(|node| members.contains(&node.id().0)).count();
            let member_replicas = replicas.iter().filter(|(node, _)| members.contains(&node.0));
            let applied: Vec<u64> = member_replicas.map(|(_, r)| r.applied_index).collect();
            if running_voters == 0 || applied.len() != running_voters {
                return Err(format!("{} of {running_voters} running nodes reported an applied index", applied.len()));
            }
            let committed = replicas.iter().map(|(_, r)| r.committed_index).max().unwrap_or(0);
            let goal = *goal.get_or_insert(committed);
            if applied.iter().all(|index| *index >= goal) {
                Ok(())
            } else {
                Err(format!("committed {goal}, applied {applied:?} on {running_voters} running nodes"))
            }
        })
        .await?)
    }

    /// Returns the WARN, ERROR and panic lines of all nodes, except those that contain one of `allowed`.
    ///
    /// # Errors
    /// If a log cannot be read.
    pub fn warning_lines(&self, allowed: &[&str]) -> Result<Vec<LogLine>, ClusterError> {
        let mut warnings = Vec::new();
        for node in &self.nodes {
            let path = node.log_path();
            let bytes = std::fs::read(path).map_err(ClusterError::io(format!("reading {}", path.display())))?;
            warnings.extend(warning_lines(node.id(), &String::from_utf8_lossy(&bytes), allowed));
        }
        Ok(warnings)
    }

    /// Fails the test if a node logged an unexpected warning or error.
    ///
    /// # Panics
    /// With the offending lines.
    pub fn assert_no_warnings(&self, allowed: &[&str]) {
        let warnings = self.warning_lines(allowed).expect("the logs can be read");
        let lines: String = warnings.iter().map(|line| format!("  {line}\n")).collect();
        assert!(warnings.is_empty(), "unexpected lines in the logs:\n{lines}");
    }

    async fn leader_now(&self, group: GroupId) -> Result<NodeId, String> {
        let replicas = self.replicas(group).await;
        let newest = replicas.iter().map(|(_, replica)| replica.term).max();
        let leads = |replica: &pb::ReplicaStatus| {
            replica.role == pb::replica_status::Role::Leader as i32 && Some(replica.term) == newest
        };
        match replicas.iter().find(|(_, replica)| leads(replica)) {
            Some((node, _)) => Ok(*node),
            None => {
                Err(replicas.iter().map(|(id, r)| format!("node {id} role {} term {}; ", r.role, r.term)).collect())
            }
        }
    }

    /// Returns the status of the group's replicas on the nodes that respond.
    async fn replicas(&self, group: GroupId) -> Vec<(NodeId, pb::ReplicaStatus)> {
        let mut replicas = Vec::new();
        for node in self.nodes.iter().filter(|node| node.state() == NodeState::Running) {
            if let Ok(status) = self.node_status(node.id()).await {
                let in_group = status.replicas.into_iter().filter(|replica| replica.group_id == group.0);
                replicas.extend(in_group.map(|replica| (node.id(), replica)));
            }
        }
        replicas
    }

    async fn admin(&self, node: NodeId) -> Result<ClusterClient<tonic::transport::Channel>, tonic::Status> {
        let address = format!("http://{}", self.node(node).grpc_address());
        let endpoint = tonic::transport::Endpoint::from_shared(address)
            .map_err(|e| tonic::Status::internal(e.to_string()))?
            .connect_timeout(Duration::from_secs(2))
            .timeout(Duration::from_secs(35));
        let channel = self.dialer().connect(endpoint).await.map_err(|e| tonic::Status::unavailable(e.to_string()))?;
        Ok(ClusterClient::new(channel))
    }
}

fn call_error(node: NodeId, status: tonic::Status) -> ClusterError {
    ClusterError::Call { node, status: Box::new(status) }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &self.nodes {
            if node.state() != NodeState::Down
                && let Err(error) = node.kill()
            {
                eprintln!("{error}");
            }
        }
        if (std::thread::panicking() || self.failed.load(Ordering::Relaxed))
            && let Some(dir) = self.dir.take()
        {
            let kept: PathBuf = dir.keep();
            eprintln!("the cluster's files are kept in {}", kept.display());
            for node in &self.nodes {
                eprintln!("--- end of the log of node {}\n{}", node.id(), logs::tail(node.log_path()));
            }
        }
    }
}
