//! Serves [`BalanceService`] over gRPC.

use drover_wire::proto::v1;
use drover_wire::proto::v1::balance_server::Balance;
use tonic::Request;

use super::{BalanceService, Sender};
use crate::services::call::{self, Reply, respond};

#[tonic::async_trait]
impl Balance for BalanceService {
    async fn get_policy(&self, request: Request<v1::GetPolicyRequest>) -> Reply<v1::BalancePolicy> {
        respond(self.policy(request.into_inner()).await)
    }

    async fn set_policy(&self, request: Request<v1::SetPolicyRequest>) -> Reply<v1::BalanceChange> {
        respond(self.set(request.into_inner()).await)
    }

    async fn pin_group(&self, request: Request<v1::ChangeGroupRequest>) -> Reply<v1::BalanceChange> {
        respond(self.pin(request.into_inner()).await)
    }

    async fn get_plan(&self, request: Request<v1::GetPlanRequest>) -> Reply<v1::BalancePlan> {
        let sender = Sender::of(&request);
        call::masked(&self.nodes.view().front, request, |request| self.plan(sender, request)).await
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Reply<v1::Explanation> {
        let sender = Sender::of(&request);
        call::masked(&self.nodes.view().front, request, |request| self.explanation(sender, request)).await
    }

    async fn create_group(&self, request: Request<v1::CreateGroupRequest>) -> Reply<v1::CreateGroupResponse> {
        respond(self.create(Sender::of(&request), request.into_inner()).await)
    }

    async fn remove_group(&self, request: Request<v1::ChangeGroupRequest>) -> Reply<v1::BalanceChange> {
        respond(self.retire(Sender::of(&request), request.into_inner()).await)
    }

    async fn decommission_node(&self, request: Request<v1::DecommissionNodeRequest>) -> Reply<v1::BalanceChange> {
        respond(self.decommission(Sender::of(&request), request.into_inner()).await)
    }
}
