//! Serves [`ClusterService`] over gRPC.

use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_server::Cluster;
use futures::FutureExt;
use tonic::Request;

use super::ClusterService;
use crate::services::call::{self, Reply, ReplyStream, respond, respond_stream};

#[tonic::async_trait]
impl Cluster for ClusterService {
    type WatchTopologyStream = ReplyStream<v1::Topology>;

    async fn get_status(&self, request: Request<v1::GetStatusRequest>) -> Reply<v1::GetStatusResponse> {
        call::masked(&self.front, request, |request| self.status(request).map(Ok)).await
    }

    async fn get_node_status(&self, request: Request<v1::GetNodeStatusRequest>) -> Reply<v1::GetNodeStatusResponse> {
        let caller = call::caller_of(&request)?;
        call::masked(&self.front, request, |request| self.node_status(&caller, request)).await
    }

    async fn transfer_leader(&self, request: Request<v1::TransferLeaderRequest>) -> Reply<v1::TransferLeaderResponse> {
        respond(self.transfer(request.into_inner()).await)
    }

    async fn compare_digests(&self, request: Request<v1::CompareDigestsRequest>) -> Reply<v1::CompareDigestsResponse> {
        let caller = call::caller_of(&request)?;
        call::masked(&self.front, request, |request| self.compare(&caller, request)).await
    }

    async fn list_nodes(&self, request: Request<v1::ListNodesRequest>) -> Reply<v1::ListNodesResponse> {
        respond(self.nodes(request.into_inner()).await)
    }

    async fn drain_node(&self, request: Request<v1::DrainNodeRequest>) -> Reply<v1::DrainNodeResponse> {
        respond(self.drain(request.into_inner()).await)
    }

    async fn remove_node(&self, request: Request<v1::RemoveNodeRequest>) -> Reply<v1::RemoveNodeResponse> {
        respond(self.unregister(request.into_inner()).await)
    }

    async fn register_node(&self, request: Request<v1::RegisterNodeRequest>) -> Reply<v1::RegisterNodeResponse> {
        respond(self.register(request.into_inner()).await)
    }

    async fn add_replica(&self, request: Request<v1::AddReplicaRequest>) -> Reply<v1::AddReplicaResponse> {
        respond(self.add_member(request.into_inner()).await)
    }

    async fn remove_replicas(&self, request: Request<v1::RemoveReplicasRequest>) -> Reply<v1::RemoveReplicasResponse> {
        respond(self.remove_members(request.into_inner()).await)
    }

    async fn watch_topology(&self, request: Request<v1::WatchTopologyRequest>) -> Reply<Self::WatchTopologyStream> {
        self.nodes.view().topology.released().await;
        respond_stream(self.watch(request.into_inner()))
    }

    async fn list_groups(&self, request: Request<v1::ListGroupsRequest>) -> Reply<v1::ListGroupsResponse> {
        respond(self.groups(request.into_inner()).await)
    }

    async fn list_audit_events(
        &self,
        request: Request<v1::ListAuditEventsRequest>,
    ) -> Reply<v1::ListAuditEventsResponse> {
        call::masked(&self.front, request, |request| self.audit_events(request)).await
    }
}
