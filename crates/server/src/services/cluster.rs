use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Topology;
use drover_coordinator::{Failure, GroupDirectory};
use drover_keys::{ClusterId, GroupId, NodeId};
use drover_kv::{Error, Reason};
use drover_transport::PeerPool;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::{self, cluster_server::Cluster};
use drover_wire::{GroupDigest, GroupOp, GroupReply, encode_topology, error_to_status, status_to_error};
use futures::stream::BoxStream;
use ring::hmac;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::Sessions;
use super::distribution::check_cluster;
use super::{Front, Nodes, leaders, membership};

/// Default timeout for a leadership transfer or a digest comparison.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// `drover.v1.Cluster`.
pub struct ClusterService {
    sessions: Sessions,
    cluster: ClusterId,
    nodes: Arc<Nodes>,
    front: Arc<Front>,
    directory: Arc<GroupDirectory>,
    /// Provides the known store ids of peers.
    peers: Arc<PeerPool>,
}

impl ClusterService {
    /// Creates the service.
    pub(crate) fn with(
        sessions: Sessions,
        cluster: ClusterId,
        nodes: Arc<Nodes>,
        front: Arc<Front>,
        peers: Arc<PeerPool>,
    ) -> Self {
        let directory = Arc::clone(&nodes.view().directory);
        Self { sessions, cluster, nodes, front, directory, peers }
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
            let forwarded = tonic::Request::new(request);
            // Use half of the timeout, so the client can try another node if this one cannot reach the leader.
            let result = tokio::time::timeout(timeout / 2, leader.transfer_leader(forwarded)).await;
            let late = || {
                Error::unknown(Reason::Unavailable, "the leader did not respond in time; the transfer may still happen")
            };
            let result = result.map_err(|_| late())?;
            return result.map(Response::into_inner).map_err(|status| status_to_error(&status));
        }
        let replica = self.directory.running(group).ok_or_else(|| {
            Error::definite(Reason::ReplicaStopped, "the replica on this node has stopped; nothing was changed")
        })?;
        let term = replica.transfer_leader(NodeId(request.to_node), Instant::now() + timeout).await?;
        Ok(v1::TransferLeaderResponse { leader: request.to_node, term })
    }

    async fn compare(&self, request: v1::CompareDigestsRequest) -> Result<v1::CompareDigestsResponse, Error> {
        let group = self.group(request.group_id)?;
        let deadline = Instant::now() + timeout(request.timeout_ms);
        let dispatcher = self.front.coordinator().dispatcher();
        let first = dispatcher.digest(group, deadline).await?;
        let members = self.directory.members(group);
        // Reserve time to report a replica that never reaches the index because it is cut off from the leader.
        let deadline = deadline - deadline.saturating_duration_since(Instant::now()) / 8;
        let calls = members.iter().map(|node| async move {
            let op = GroupOp::Digest { index: first.index };
            (*node, dispatcher.call_one(*node, group, op, deadline).await)
        });
        let digests: Vec<_> = futures::future::join_all(calls)
            .await
            .into_iter()
            .map(|(node, result)| replica_digest(node, result))
            .collect();
        let expect = &first.digest.to_be_bytes()[..];
        let equal = digests.iter().all(|digest| digest.error.is_empty() && digest.digest == expect);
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

fn replica_digest(node: NodeId, result: Result<GroupReply, Failure>) -> v1::ReplicaDigest {
    let error = match result {
        Ok(GroupReply::Digest(GroupDigest { digest, rows, .. })) => {
            let digest = digest.to_be_bytes().to_vec().into();
            return v1::ReplicaDigest { node_id: node.0, digest, rows, error: String::new() };
        }
        Ok(other) => format!("unexpected response: {other:?}"),
        Err(Failure::Answered(error)) => error.to_string(),
        Err(Failure::NotSent(why) | Failure::Lost(why)) => why,
    };
    v1::ReplicaDigest { node_id: node.0, error, ..Default::default() }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn get_status(
        &self,
        request: tonic::Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let nodes = self.nodes.fetch_all(request.get_ref().statistics).await;
        Ok(Response::new(v1::GetStatusResponse { cluster_id: self.cluster.to_string(), nodes }))
    }

    async fn get_node_status(
        &self,
        request: tonic::Request<v1::GetNodeStatusRequest>,
    ) -> Result<Response<v1::GetNodeStatusResponse>, Status> {
        let cluster_id = self.cluster.to_string();
        let permissions = self.sessions.caller(&request)?.permissions().map_err(|error| error_to_status(&error))?;
        let node = match permissions.is_monitor() {
            true => self.nodes.local(request.get_ref().statistics).await,
            // Every client needs to know which node it has reached.
            false => v1::NodeStatus { node_id: self.nodes.view().node.0, ..Default::default() },
        };
        let traffic =
            (request.get_ref().traffic && permissions.is_monitor()).then(|| self.front.metrics().traffic.history());
        Ok(Response::new(v1::GetNodeStatusResponse { node: Some(node), cluster_id, traffic }))
    }

    async fn transfer_leader(
        &self,
        request: tonic::Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        self.transfer(request.into_inner()).await.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn compare_digests(
        &self,
        request: tonic::Request<v1::CompareDigestsRequest>,
    ) -> Result<Response<v1::CompareDigestsResponse>, Status> {
        let reads_all =
            self.sessions.caller(&request)?.permissions().is_ok_and(|permissions| permissions.keys.reads_everything);
        let mut compared = self.compare(request.into_inner()).await.map_err(|error| error_to_status(&error))?;
        if !reads_all {
            blind(&mut compared.digests);
        }
        Ok(Response::new(compared))
    }

    async fn list_nodes(
        &self,
        request: tonic::Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        let result = membership::list_nodes(self.front.coordinator(), &request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn drain_node(
        &self,
        request: tonic::Request<v1::DrainNodeRequest>,
    ) -> Result<Response<v1::DrainNodeResponse>, Status> {
        let result = membership::drain_node(&self.front, request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn remove_node(
        &self,
        request: tonic::Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeResponse>, Status> {
        let result = membership::remove_node(&self.front, request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn register_node(
        &self,
        request: tonic::Request<v1::RegisterNodeRequest>,
    ) -> Result<Response<v1::RegisterNodeResponse>, Status> {
        let remembered = |node| self.peers.identities().get(node);
        let result = membership::register_node(self.cluster, &self.front, remembered, request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn add_replica(
        &self,
        request: tonic::Request<v1::AddReplicaRequest>,
    ) -> Result<Response<v1::AddReplicaResponse>, Status> {
        let result = membership::add_replica(&self.front, request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn remove_replicas(
        &self,
        request: tonic::Request<v1::RemoveReplicasRequest>,
    ) -> Result<Response<v1::RemoveReplicasResponse>, Status> {
        let result = membership::remove_replicas(&self.front, &self.nodes, request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    type WatchTopologyStream = BoxStream<'static, Result<v1::Topology, Status>>;

    async fn watch_topology(
        &self,
        request: tonic::Request<v1::WatchTopologyRequest>,
    ) -> Result<Response<Self::WatchTopologyStream>, Status> {
        let request = request.into_inner();
        check_cluster(self.cluster, &request.cluster_id).map_err(|error| error_to_status(&error))?;
        let (known, only_nodes) = (request.known_revision, request.only_nodes);
        let (newest, drained) = (self.nodes.view().topology.subscribe(), self.front.drained());
        let updates = futures::stream::unfold((newest, known, None), move |(mut newest, known, last_sent)| {
            let drained = drained.clone();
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
                Some((Ok(message), (newest, next.revision, Some(next))))
            }
        });
        Ok(Response::new(Box::pin(updates)))
    }

    async fn list_groups(
        &self,
        request: tonic::Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let result = membership::list_groups(self.front.coordinator(), &self.nodes, &request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }

    async fn list_audit_events(
        &self,
        request: tonic::Request<v1::ListAuditEventsRequest>,
    ) -> Result<Response<v1::ListAuditEventsResponse>, Status> {
        let result = membership::list_audit_events(self.front.coordinator(), &request.into_inner()).await;
        result.map(Response::new).map_err(|error| error_to_status(&error))
    }
}
