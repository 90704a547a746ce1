//! The planner and its policy, and the lifecycle of groups and nodes.

use drover_types::{Error, GroupId, NodeId, RouteId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::explain_request::Subject;

use crate::Client;

/// What [`Client::explain_balance`] is asked about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BalanceSubject {
    /// A node.
    Node(NodeId),
    /// A group.
    Group(GroupId),
    /// A route.
    Route(RouteId),
}

impl Client {
    /// Returns the balance policy.
    ///
    /// # Errors
    /// Always definite.
    pub async fn balance_policy(&self) -> Result<v1::BalancePolicy, Error> {
        let call = self.read_any_node(|endpoint, timeout_ms| async move {
            endpoint.balance().get_policy(v1::GetPolicyRequest { timeout_ms }).await
        });
        call.await
    }

    /// Sets one value of the balance policy, such as `dead_after` to `5m`. Returns whether it changed.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`.
    /// Unknown if a response was lost.
    pub async fn set_balance_policy(&self, name: &str, value: &str, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let request =
                v1::SetPolicyRequest { name: name.to_owned(), value: value.to_owned(), request_id, actor, timeout_ms };
            endpoint.balance().set_policy(request).await
        });
        call.await.map(|response| response.changed)
    }

    /// Returns what the planner would start now, in `mode` or else in the policy's mode. Changes nothing.
    ///
    /// # Errors
    /// Always definite.
    pub async fn balance_plan(&self, mode: Option<&str>) -> Result<v1::BalancePlan, Error> {
        let call = self.read_any_node(|endpoint, timeout_ms| async move {
            let request = v1::GetPlanRequest { mode: mode.unwrap_or_default().to_owned(), timeout_ms };
            endpoint.balance().get_plan(request).await
        });
        call.await
    }

    /// Explains what the planner does with `subject` and why, in lines for people to read.
    ///
    /// # Errors
    /// Always definite.
    pub async fn explain_balance(&self, subject: BalanceSubject) -> Result<Vec<String>, Error> {
        let subject = Some(match subject {
            BalanceSubject::Node(node) => Subject::NodeId(node.0),
            BalanceSubject::Group(group) => Subject::GroupId(group.0),
            BalanceSubject::Route(route) => Subject::RouteId(route.0),
        });
        let call = self.read_any_node(|endpoint, timeout_ms| {
            let request = v1::ExplainRequest { subject, timeout_ms };
            async move { endpoint.balance().explain(request).await }
        });
        call.await.map(|response| response.lines)
    }

    /// Starts creating an empty group, pinned to `nodes` unless that is empty. [`Client::groups`] reports the progress.
    ///
    /// # Errors
    /// `UNKNOWN_NODE`, or `FAILED_PRECONDITION` if too few nodes can take a replica.
    /// Unknown if a response was lost.
    pub async fn create_group(&self, nodes: &[NodeId], actor: &str) -> Result<GroupId, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let request = v1::CreateGroupRequest {
                node_ids: nodes.iter().map(|node| node.0).collect(),
                request_id,
                actor,
                timeout_ms,
            };
            endpoint.balance().create_group(request).await
        });
        call.await.map(|response| GroupId(response.group_id))
    }

    /// Starts emptying and removing a group, or cancels that if `on` is false. Returns whether anything changed.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`, or `FAILED_PRECONDITION` if its routes have nowhere to go.
    /// Unknown if a response was lost.
    pub async fn remove_group(&self, group: GroupId, on: bool, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let request = v1::ChangeGroupRequest { group_id: group.0, undo: !on, request_id, actor, timeout_ms };
            endpoint.balance().remove_group(request).await
        });
        call.await.map(|response| response.changed)
    }

    /// Pins or unpins a group, and returns whether that changed it. A pinned group is repaired but not rebalanced.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`.
    /// Unknown if a response was lost.
    pub async fn pin_group(&self, group: GroupId, on: bool, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let request = v1::ChangeGroupRequest { group_id: group.0, undo: !on, request_id, actor, timeout_ms };
            endpoint.balance().pin_group(request).await
        });
        call.await.map(|response| response.changed)
    }

    /// Starts emptying and removing a node, or cancels that if `on` is false. Returns whether anything changed.
    ///
    /// # Errors
    /// `UNKNOWN_NODE`, or `FAILED_PRECONDITION` if its replicas have nowhere to go.
    /// Unknown if a response was lost.
    pub async fn decommission_node(&self, node: NodeId, on: bool, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let request = v1::DecommissionNodeRequest { node_id: node.0, undo: !on, request_id, actor, timeout_ms };
            endpoint.balance().decommission_node(request).await
        });
        call.await.map(|response| response.changed)
    }
}
