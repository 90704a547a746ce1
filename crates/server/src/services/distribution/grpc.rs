//! Serves [`DistributionService`] over gRPC.

use std::sync::Arc;

use drover_catalog::job::JobEvent;
use drover_wire::proto::v1;
use drover_wire::proto::v1::distribution_server::Distribution;
use futures::StreamExt;
use tonic::Request;

use super::DistributionService;
use crate::services::call::{self, Reply, ReplyStream, respond, respond_stream};
use crate::services::mask::Mask;

#[tonic::async_trait]
impl Distribution for DistributionService {
    type WatchRoutesStream = ReplyStream<v1::RouteEvent>;
    type WatchSplitJobStream = ReplyStream<v1::SplitJobStatus>;

    async fn list_routes(&self, request: Request<v1::ListRoutesRequest>) -> Reply<v1::ListRoutesResponse> {
        respond(self.list(&call::caller_of(&request)?, request.into_inner()).await)
    }

    async fn watch_routes(&self, request: Request<v1::WatchRoutesRequest>) -> Reply<Self::WatchRoutesStream> {
        respond_stream(self.watch(call::caller_of(&request)?, request.into_inner()).await)
    }

    async fn get_route_ownership(
        &self,
        request: Request<v1::GetRouteOwnershipRequest>,
    ) -> Reply<v1::GetRouteOwnershipResponse> {
        let caller = call::caller_of(&request)?;
        call::masked(&self.front, request, |request| self.ownership(&caller, request)).await
    }

    async fn get_intersecting_routes(
        &self,
        request: Request<v1::GetIntersectingRoutesRequest>,
    ) -> Reply<v1::GetIntersectingRoutesResponse> {
        respond(self.intersecting(&call::caller_of(&request)?, request.into_inner()).await)
    }

    async fn split_range(&self, request: Request<v1::SplitRangeRequest>) -> Reply<v1::SplitRangeResponse> {
        let caller = call::caller_of(&request)?;
        call::masked(&self.front, request, |request| self.split(&caller, request)).await
    }

    async fn start_split_migration(
        &self,
        request: Request<v1::StartSplitMigrationRequest>,
    ) -> Reply<v1::StartSplitMigrationResponse> {
        let caller = call::caller_of(&request)?;
        call::masked(&self.front, request, |request| self.jobs.start(&caller, request)).await
    }

    async fn get_split_job(&self, request: Request<v1::GetSplitJobRequest>) -> Reply<v1::SplitJobStatus> {
        call::masked(&self.front, request, |request| self.jobs.get(request)).await
    }

    async fn list_split_jobs(&self, request: Request<v1::ListSplitJobsRequest>) -> Reply<v1::ListSplitJobsResponse> {
        call::masked(&self.front, request, |request| self.jobs.list(request)).await
    }

    async fn abandon_split_job(
        &self,
        request: Request<v1::ChangeSplitJobRequest>,
    ) -> Reply<v1::ChangeSplitJobResponse> {
        call::masked(&self.front, request, |request| self.jobs.change(request, JobEvent::Abandon)).await
    }

    async fn retry_split_job(&self, request: Request<v1::ChangeSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        call::masked(&self.front, request, |request| self.jobs.change(request, JobEvent::Retry)).await
    }

    async fn pause_split_job(&self, request: Request<v1::ChangeSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        call::masked(&self.front, request, |request| self.jobs.change(request, JobEvent::Pause)).await
    }

    async fn resume_split_job(&self, request: Request<v1::ChangeSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        call::masked(&self.front, request, |request| self.jobs.change(request, JobEvent::Resume)).await
    }

    async fn adjust_split_job(&self, request: Request<v1::AdjustSplitJobRequest>) -> Reply<v1::ChangeSplitJobResponse> {
        call::masked(&self.front, request, |request| self.jobs.adjust(request)).await
    }

    async fn watch_split_job(&self, request: Request<v1::WatchSplitJobRequest>) -> Reply<Self::WatchSplitJobStream> {
        let caller = call::caller_of(&request)?;
        let front = Arc::clone(&self.front);
        let statuses = self.jobs.watch(request.into_inner()).await;
        respond_stream(statuses.map(|all| all.map(move |status| Mask::of(&caller, &front)?.result(status))))
    }
}
