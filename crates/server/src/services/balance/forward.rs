//! Takes the calls that need the planner's observations to the leader of the default group.

use std::time::{Duration, Instant};

use drover_front::{FOLLOWER, HOLD};
use drover_types::{Error, GroupId, Reason, Timestamp};
use drover_wire::proto::v1;
use drover_wire::proto::v1::balance_client::BalanceClient;
use drover_wire::{FOLLOWER_HEADER, HOLD_HEADER};
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use super::{BalanceService, read_policy};
use crate::services::call::Reply;
use crate::services::command::deadline;

/// Marks a forwarded request, which is not forwarded again.
const FORWARDED: &str = "drover-forwarded";
/// Delay before looking for the leader again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

type Leader = BalanceClient<Channel>;

/// Where a request comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    Client,
    /// A node that has forwarded it.
    Peer,
}

impl Sender {
    pub(super) fn of<M>(request: &Request<M>) -> Self {
        if request.metadata().contains_key(FORWARDED) { Self::Peer } else { Self::Client }
    }
}

impl BalanceService {
    pub async fn plan(&self, sender: Sender, request: v1::GetPlanRequest) -> Result<v1::BalancePlan, Error> {
        let local = |request, deadline| self.plan_locally(request, deadline);
        let remote = |mut leader: Leader, request| async move { leader.get_plan(request).await };
        self.on_leader(sender, deadline(request.timeout_ms), request, local, remote).await.map_err(Error::for_read)
    }

    pub async fn explanation(&self, sender: Sender, request: v1::ExplainRequest) -> Result<v1::Explanation, Error> {
        let local = |request, deadline| self.explain_locally(request, deadline);
        let remote = |mut leader: Leader, request| async move { leader.explain(request).await };
        self.on_leader(sender, deadline(request.timeout_ms), request, local, remote).await.map_err(Error::for_read)
    }

    pub async fn create(
        &self,
        sender: Sender,
        request: v1::CreateGroupRequest,
    ) -> Result<v1::CreateGroupResponse, Error> {
        let local = |request, deadline| self.create_locally(request, deadline);
        let remote = |mut leader: Leader, request| async move { leader.create_group(request).await };
        self.on_leader(sender, deadline(request.timeout_ms), request, local, remote).await
    }

    pub async fn retire(&self, sender: Sender, request: v1::ChangeGroupRequest) -> Result<v1::BalanceChange, Error> {
        let local = |request, deadline| self.retire_locally(request, deadline);
        let remote = |mut leader: Leader, request| async move { leader.remove_group(request).await };
        self.on_leader(sender, deadline(request.timeout_ms), request, local, remote).await
    }

    pub async fn decommission(
        &self,
        sender: Sender,
        request: v1::DecommissionNodeRequest,
    ) -> Result<v1::BalanceChange, Error> {
        let local = |request, deadline| self.decommission_locally(request, deadline);
        let remote = |mut leader: Leader, request| async move { leader.decommission_node(request).await };
        self.on_leader(sender, deadline(request.timeout_ms), request, local, remote).await
    }

    /// Runs `local` if this node leads the default group, and otherwise sends the request there with `remote`.
    async fn on_leader<Q: Clone, R, L: Future<Output = Result<R, Error>>, F: Future<Output = Reply<R>>>(
        &self,
        sender: Sender,
        deadline: Instant,
        message: Q,
        local: impl Fn(Q, Instant) -> L,
        remote: impl Fn(Leader, Request<Q>) -> F,
    ) -> Result<R, Error> {
        if sender == Sender::Peer {
            return local(message, deadline).await;
        }
        let view = self.nodes.view();
        // The leader proposes the command, so it needs the caller's fences.
        let epoch = FOLLOWER.try_get().ok();
        let hold = HOLD.try_get().ok().map(Timestamp::raw);
        let forward = |channel, mut request: Request<Q>| {
            request.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
            for (name, number) in [(FOLLOWER_HEADER, epoch), (HOLD_HEADER, hold)] {
                if let Some(number) = number {
                    request.metadata_mut().insert(name, MetadataValue::from(number));
                }
            }
            remote(Leader::new(channel), request)
        };
        loop {
            // This read waits out an election and finds the leader.
            read_policy(&view.front, deadline).await?;
            let result = match view.front.coordinator().dispatcher().believed_leader(GroupId::DEFAULT) {
                Some(leader) if leader != view.node => {
                    self.nodes.call(leader, message.clone(), deadline, &forward).await
                }
                Some(_) | None => local(message.clone(), deadline).await,
            };
            if !matches!(&result, Err(error) if error.reason == Reason::NotLeader && !error.is_unknown()) {
                return result;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
