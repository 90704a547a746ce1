//! `drover.v1.Cluster`: the nodes, the groups and their replicas.
//!
//! # Model
//!
//! `membership` reads and changes the desired state in the catalog, which the nodes then follow. This file observes and
//! acts on the running replicas: their status, leadership and digests.
//!
//! # Invariants
//!
//! - The status needs no catalog leader, and a node that does not respond is an entry with an error.
//! - Only a caller who may read every key receives real digests.

mod grpc;
mod leaders;
pub(super) mod membership;

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Topology;
use drover_coordinator::{Failure, GroupDirectory};
use drover_front::{Caller, Front, op};
use drover_transport::PeerPool;
use drover_types::{ClusterId, Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::{GroupDigest, encode_topology, pack_topology, status_to_error};
use futures::Stream;
use ring::hmac;
use tonic::transport::Channel;
use tonic::{Request, Response};

use crate::services::cluster_id::check_cluster;
use crate::services::lineage_check;
use crate::status::Nodes;

/// Default timeout for a leadership transfer or a digest comparison.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the status waits for the node to learn of its peers.
const TOPOLOGY_TIMEOUT: Duration = Duration::from_secs(2);
/// A comparison starts again if garbage collection overtakes a replica's digest.
const DIGEST_ATTEMPTS: u32 = 3;

/// `drover.v1.Cluster`.
pub struct ClusterService {
    cluster: ClusterId,
    nodes: Arc<Nodes>,
    front: Arc<Front>,
    directory: Arc<GroupDirectory>,
    /// Provides the known store ids of peers.
    peers: Arc<PeerPool>,
}

impl ClusterService {
    pub(crate) fn new(cluster: ClusterId, nodes: Arc<Nodes>, front: Arc<Front>, peers: Arc<PeerPool>) -> Self {
        let directory = Arc::clone(&nodes.view().directory);
        Self { cluster, nodes, front, directory, peers }
    }

    /// Every node's report. With `statistics`, each group's leader adds its load and size.
    pub(crate) async fn status(&self, request: v1::GetStatusRequest) -> v1::GetStatusResponse {
        // A node that has just started would report only itself.
        let mut topology = self.nodes.view().topology.subscribe();
        if self.nodes.others().is_empty() {
            drop(tokio::time::timeout(TOPOLOGY_TIMEOUT, topology.wait_for(|known| known.revision > 0)).await);
        }
        let nodes = self.nodes.fetch_all(request.statistics).await;
        v1::GetStatusResponse { cluster_id: self.cluster.to_string(), nodes }
    }

    async fn node_status(
        &self,
        caller: &Caller,
        request: v1::GetNodeStatusRequest,
    ) -> Result<v1::GetNodeStatusResponse, Error> {
        let is_monitor = caller.current_permissions()?.is_monitor();
        let node = match is_monitor {
            true => self.nodes.local(request.statistics).await,
            // Every client needs to know which node it has reached.
            false => v1::NodeStatus { node_id: self.nodes.view().node.0, ..Default::default() },
        };
        let traffic = (request.traffic && is_monitor).then(|| self.front.metrics().traffic.history());
        let history = if request.history { Some(lineage_check::header(&self.front, self.cluster).await) } else { None };
        Ok(v1::GetNodeStatusResponse { node: Some(node), cluster_id: self.cluster.to_string(), history, traffic })
    }

    /// Another node's recent traffic, if it reports by `deadline`.
    pub(crate) async fn traffic_of(&self, node: NodeId, deadline: Instant) -> Option<v1::TrafficHistory> {
        let request = v1::GetNodeStatusRequest { traffic: true, ..Default::default() };
        let send = |channel, request: Request<_>| async { ClusterClient::new(channel).get_node_status(request).await };
        let response = self.nodes.call(node, request, deadline, send).await.ok()?;
        response.traffic.filter(|_| response.node.is_some_and(|status| status.node_id == node.0))
    }

    /// Streams each newer topology until the node stops.
    fn watch(
        &self,
        request: v1::WatchTopologyRequest,
    ) -> Result<impl Stream<Item = Result<v1::Topology, Error>> + use<>, Error> {
        check_cluster(self.cluster, &request.cluster_id)?;
        let known = request.known_revision;
        let only_nodes = request.only_nodes;
        let newest = self.nodes.view().topology.subscribe();
        let front = Arc::clone(&self.front);
        let gate = self.nodes.view().gate.clone();
        let updates = futures::stream::unfold((newest, known, None), move |(mut newest, known, last_sent)| {
            let gate = gate.clone();
            let drained = front.drained();
            async move {
                let is_update = |topology: &Arc<Topology>| {
                    let same = |last_sent: &Arc<Topology>| only_nodes && last_sent.nodes == topology.nodes;
                    topology.revision > known && !last_sent.as_ref().is_some_and(same)
                };
                let next = tokio::select! {
                    () = drained.cancelled() => return None,
                    next = newest.wait_for(is_update) => Arc::clone(&*next.ok()?),
                };
                let mut message = encode_topology(&next);
                if only_nodes {
                    message = v1::Topology { revision: message.revision, nodes: message.nodes, ..Default::default() };
                }
                let mut packed = message.clone();
                pack_topology(&mut packed);
                // Below the baseline, the watcher may be a node that cannot unpack it.
                if !packed.removed_runs.is_empty() && gate.is_open() {
                    message = packed;
                }
                Some((Ok(message), (newest, next.revision, Some(next))))
            }
        });
        Ok(updates)
    }

    fn group(&self, id: u64) -> Result<GroupId, Error> {
        let group = GroupId(id);
        if self.directory.members(group).is_empty() {
            return Err(Error::definite(
                Reason::UnknownGroup,
                format!("there is no group {group}; nothing was changed"),
            ));
        }
        Ok(group)
    }

    /// A client for the leader of `group`, or `None` if this node leads it.
    async fn leader(&self, group: GroupId, timeout: Duration) -> Result<Option<ClusterClient<Channel>>, Error> {
        let leader = leaders::find(&self.nodes, &[group], timeout).await.remove(&group);
        match leader {
            Some(leader) if leader == self.nodes.view().node => Ok(None),
            Some(leader) => match self.nodes.others().get(&leader).map(|address| self.nodes.client(address)) {
                Some(Ok(client)) => Ok(Some(client)),
                Some(Err(_)) | None => {
                    Err(Error::definite(Reason::UnknownNode, format!("the address of node {leader} is not known")))
                }
            },
            None => Err(Error::definite(
                Reason::Unavailable,
                format!("no leader of group {group} is known; nothing was changed, try again later"),
            )),
        }
    }

    async fn transfer(&self, request: v1::TransferLeaderRequest) -> Result<v1::TransferLeaderResponse, Error> {
        let group = self.group(request.group_id)?;
        let timeout = timeout(request.timeout_ms);
        if let Some(mut leader) = self.leader(group, timeout / 4).await? {
            // Use half of the timeout, so the client can try another node if this one cannot reach the leader.
            let result = tokio::time::timeout(timeout / 2, leader.transfer_leader(request)).await;
            let late = || {
                Error::unknown(Reason::Unavailable, "the leader did not respond in time; the transfer may still happen")
            };
            let result = result.map_err(|_| late())?;
            return result.map(Response::into_inner).map_err(|status| status_to_error(&status));
        }
        let replica = self.directory.running(group).ok_or_else(|| {
            Error::definite(Reason::ReplicaStopped, "the replica on this node has stopped; nothing was changed")
        })?;
        let term = replica.transfer_leadership(NodeId(request.to_node), Instant::now() + timeout).await?;
        Ok(v1::TransferLeaderResponse { leader: request.to_node, term })
    }

    async fn compare(
        &self,
        caller: &Caller,
        request: v1::CompareDigestsRequest,
    ) -> Result<v1::CompareDigestsResponse, Error> {
        let reads_all = caller.current_permissions().is_ok_and(|permissions| permissions.keys.reads_everything);
        let group = self.group(request.group_id)?;
        let deadline = Instant::now() + timeout(request.timeout_ms);
        let dispatcher = self.front.coordinator().dispatcher();
        let is_overtaken = |error: &Error| error.reason == Reason::SnapshotTooOld;
        let mut attempts = 0;
        let (first, replies) = loop {
            attempts += 1;
            let first = match dispatcher.take_digest(group, deadline).await {
                Err(error) if is_overtaken(&error) && attempts < DIGEST_ATTEMPTS => continue,
                taken => taken?,
            };
            let members = self.directory.members(group);
            // Reserve time to report a replica that never reaches the index because it is cut off from the leader.
            let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 8;
            let calls = members.iter().map(|node| async move {
                let op = op::group::digest(first.index);
                (*node, dispatcher.send_to(*node, group, op, deadline).await)
            });
            let replies = futures::future::join_all(calls).await;
            let abstains = replies.iter().any(|one| matches!(&one.1, Err(Failure::Answered(why)) if is_overtaken(why)));
            if !abstains || attempts == DIGEST_ATTEMPTS {
                break (first, replies);
            }
        };
        let mut digests: Vec<_> = replies.into_iter().map(|(node, result)| replica_digest(node, result)).collect();
        let expect = &first.digest.to_be_bytes()[..];
        let equal = digests.iter().all(|digest| digest.error.is_empty() && digest.digest == expect);
        if !reads_all {
            blind(&mut digests);
        }
        Ok(v1::CompareDigestsResponse { index: first.index, digests, equal })
    }
}

fn timeout(timeout_ms: u32) -> Duration {
    if timeout_ms == 0 { DEFAULT_TIMEOUT } else { Duration::from_millis(u64::from(timeout_ms)) }
}

/// Makes digests comparable only with each other. Otherwise an operator could move a key into a group of its own, and
/// test guesses at its value.
fn blind(digests: &mut [v1::ReplicaDigest]) {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
    for replica in digests {
        replica.digest = hmac::sign(&key, &replica.digest).as_ref()[..replica.digest.len()].to_vec().into();
    }
}

fn replica_digest(node: NodeId, result: Result<GroupDigest, Failure>) -> v1::ReplicaDigest {
    let error = match result {
        Ok(GroupDigest { digest, rows, .. }) => {
            let digest = digest.to_be_bytes().to_vec().into();
            return v1::ReplicaDigest { node_id: node.0, digest, rows, error: String::new() };
        }
        Err(Failure::Answered(error)) => error.to_string(),
        Err(Failure::NotSent(why) | Failure::Lost(why)) => why,
    };
    v1::ReplicaDigest { node_id: node.0, error, ..Default::default() }
}
