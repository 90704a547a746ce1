//! Serves [`DistributionService`] over gRPC.

use drover_catalog::job::JobEvent;
use drover_wire::proto::v1;
use drover_wire::proto::v1::distribution_server::Distribution;
use tonic::Request;

use super::DistributionService;
use crate::services::call::{Reply, ReplyStream, respond, respond_stream};

#[tonic::async_trait]
impl Distribution for DistributionService {
    type WatchRoutesStream = ReplyStream<v1::RouteEvent>;
    type WatchSplitJobStream = ReplyStream<v1::SplitJobStatus>;

    async fn list_routes(&self, request: Request<v1::ListRoutesRequest>) -> Reply<v1::ListRoutesResponse> {
        respond(self.list(&self.sessions.caller(&request)?, request.into_inner()).await)
    }

    async fn watch_routes(&self, request: Request<v1::WatchRoutesRequest>) -> Reply<Self::WatchRoutesStream> {
        respond_stream(self.watch(self.sessions.caller(&request)?, request.into_inner()).await)
    }

    async fn get_route_ownership(
        &self,
        request: Request<v1::GetRouteOwnershipRequest>,
    ) -> Reply<v1::GetRouteOwnershipResponse> {
        respond(self.ownership(request.into_inner()).await)
    }

    async fn get_intersecting_routes(
        &self,
        request: Request<v1::GetIntersectingRoutesRequest>,
    ) -> Reply<v1::GetIntersectingRoutesResponse> {
        respond(self.intersecting(&self.sessions.caller(&request)?, request.into_inner()).await)
    }

    async fn split_range(&self, request: Request<v1::SplitRangeRequest>) -> Reply<v1::SplitRangeResponse> {
        respond(self.split(request.into_inner()).await)
    }

    async fn start_split_migration(
        &self,
        request: Request<v1::StartSplitMigrationRequest>,
    ) -> Reply<v1::StartSplitMigrationResponse> {
        respond(self.jobs.start(request.into_inner()).await)
    }

    async fn get_split_job(&self, request: Request<v1::GetSplitJobRequest>) -> Reply<v1::SplitJobStatus> {
        respond(self.jobs.get(request.into_inner()).await)
    }

    async fn list_split_jobs(&self, request: Request<v1::ListSplitJobsRequest>) -> Reply<v1::ListSplitJobsResponse> {
        respond(self.jobs.list(request.into_inner()).await)
    }

    async fn abandon_split_job(
        &self,
        request: Request<v1::ChangeSplitJobRequest>,
    ) -> Reply<v1::ChangeSplitJobResponse> {
        respond(self.jobs.change(request.into_inner(), JobEvent::Abandon).await)
    }

    async fn retry_split_job(&self, request: Request<v1::ChangeSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        respond(self.jobs.change(request.into_inner(), JobEvent::Retry).await)
    }

    async fn pause_split_job(&self, request: Request<v1::ChangeSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        respond(self.jobs.change(request.into_inner(), JobEvent::Pause).await)
    }

    async fn resume_split_job(&self, request: Request<v1::ChangeSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        respond(self.jobs.change(request.into_inner(), JobEvent::Resume).await)
    }

    async fn adjust_split_job(&self, request: Request<v1::AdjustSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        respond(self.jobs.adjust(request.into_inner()).await)
    }

    async fn watch_split_job(&self, request: Request<v1::WatchSplitJobRequest>) -> Reply<Self::WatchSplitJobStream> {
        respond_stream(self.jobs.watch(request.into_inner()).await)
    }
}
