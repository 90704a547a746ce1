//! Catalog requests for nodes, groups, the cluster version and the audit log.

use bytes::Bytes;
use drover_types::{ClusterId, Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1::compat_response::Outcome;
use drover_wire::proto::v1::{
    AddReplicaRequest, AuditEvent, CompatRequest, CompatResponse, DrainNodeRequest, GroupInfo, ListAuditEventsRequest,
    ListGroupsRequest, ListNodesRequest, RegisterNodeRequest, RegisteredNode, RemoveNodeRequest, RemoveReplicasRequest,
    SoftwareVersion,
};
use rand::RngExt;

use crate::Client;

/// An action on the cluster version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompatAction {
    /// Reports the current state.
    Show,
    /// Pins the version.
    Freeze,
    /// Lets the version advance again.
    Unfreeze,
}

impl CompatAction {
    fn expects(self, outcome: Outcome) -> bool {
        match self {
            CompatAction::Show => outcome == Outcome::Read,
            CompatAction::Freeze => matches!(outcome, Outcome::Frozen | Outcome::AlreadyFrozen),
            CompatAction::Unfreeze => matches!(outcome, Outcome::Unfrozen | Outcome::NothingFrozen),
        }
    }
}

fn unexpected_outcome(outcome: i32) -> Error {
    let what = Outcome::try_from(outcome).map_or_else(|_| outcome.to_string(), |known| known.as_str_name().to_owned());
    let message = format!(
        "the node returned outcome {what}, which does not match the request; it may have been applied: check with \
         `drover compat show`"
    );
    Error::unknown(Reason::Internal, message)
}

/// The registration details of a joining node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewNode {
    /// Identity of the node's data directory.
    pub store: [u8; 16],
    /// Address for clients and peers.
    pub grpc_address: String,
    /// Address for health checks and metrics.
    pub admin_address: String,
    /// Major and minor version of the node's build.
    pub version: (u16, u16),
    /// Features that the build supports.
    pub capabilities: Vec<String>,
}

/// Generates a request id. All attempts of a request must share it.
pub(crate) fn request_id() -> Bytes {
    let id: [u8; 16] = rand::rng().random();
    Bytes::copy_from_slice(&id)
}

impl Client {
    /// Lists the registered nodes.
    ///
    /// # Errors
    /// Always definite.
    pub async fn nodes(&self) -> Result<Vec<RegisteredNode>, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.cluster().list_nodes(ListNodesRequest { timeout_ms }).await
        });
        call.await.map(|response| response.nodes)
    }

    /// Sets or clears a node's draining flag and returns whether it changed. A draining node gets no new replicas.
    ///
    /// # Errors
    /// `UNKNOWN_NODE`. Unknown if a response was lost.
    pub async fn drain_node(&self, node_id: NodeId, on: bool, actor: &str) -> Result<bool, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = DrainNodeRequest { node_id: node_id.0, on, request_id, actor, timeout_ms };
            node.cluster().drain_node(request).await
        });
        call.await.map(|response| response.changed)
    }

    /// Removes a node that holds no replicas. Its id is never reused.
    ///
    /// # Errors
    /// `UNKNOWN_NODE`, or `FAILED_PRECONDITION` if the node holds replicas. Unknown if a response was lost.
    pub async fn remove_node(&self, node_id: NodeId, actor: &str) -> Result<(), Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = RemoveNodeRequest { node_id: node_id.0, request_id, actor, timeout_ms };
            node.cluster().remove_node(request).await
        });
        call.await.map(drop)
    }

    /// Registers a new node and returns its node id and the cluster id.
    ///
    /// # Errors
    /// `WRONG_NODE` if another node has the address, `FAILED_PRECONDITION` if the build is too old. Unknown if a
    /// response was lost, in which case a node id may have been allocated.
    pub async fn register_node(&self, node: &NewNode, actor: &str) -> Result<(NodeId, ClusterId), Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let (major, minor) = node.version;
            let request = RegisterNodeRequest {
                store_id: Bytes::copy_from_slice(&node.store),
                grpc_address: node.grpc_address.clone(),
                admin_address: node.admin_address.clone(),
                version: Some(SoftwareVersion { major: major.into(), minor: minor.into() }),
                capabilities: node.capabilities.clone(),
                request_id,
                actor,
                timeout_ms,
                ..RegisterNodeRequest::default()
            };
            endpoint.cluster().register_node(request).await
        });
        let reply = call.await?;
        let cluster = reply.cluster_id.parse().map_err(|_| {
            let message =
                format!("cannot parse cluster id {:?}; node {} was registered", reply.cluster_id, reply.node_id);
            Error::unknown(Reason::Internal, message)
        })?;
        Ok((NodeId(reply.node_id), cluster))
    }

    /// Starts adding a replica on a node and returns the updated group. [`Client::groups`] reports the progress.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`, `UNKNOWN_NODE` or `FAILED_PRECONDITION`. Unknown if a response was lost.
    pub async fn add_replica(&self, group: GroupId, node: NodeId, actor: &str) -> Result<GroupInfo, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let request = AddReplicaRequest { group_id: group.0, node_id: node.0, request_id, actor, timeout_ms };
            endpoint.cluster().add_replica(request).await
        });
        call.await.map(|response| response.group.unwrap_or_default())
    }

    /// Starts removing a group's replicas from `nodes`, or cancels a joining replica. Returns the updated group.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`, or `FAILED_PRECONDITION` if the removal would endanger the group. Unknown if a response was
    /// lost.
    pub async fn remove_replicas(&self, group: GroupId, nodes: &[NodeId], actor: &str) -> Result<GroupInfo, Error> {
        let call = self.change_as(actor, |endpoint, request_id, actor, timeout_ms| async move {
            let node_ids = nodes.iter().map(|node| node.0).collect();
            let request = RemoveReplicasRequest { group_id: group.0, node_ids, request_id, actor, timeout_ms };
            endpoint.cluster().remove_replicas(request).await
        });
        call.await.map(|response| response.group.unwrap_or_default())
    }

    /// Lists the groups and their replicas.
    ///
    /// # Errors
    /// Always definite.
    pub async fn groups(&self) -> Result<Vec<GroupInfo>, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.cluster().list_groups(ListGroupsRequest { timeout_ms }).await
        });
        call.await.map(|response| response.groups)
    }

    /// Lists the most recent audit events, oldest first.
    ///
    /// # Errors
    /// Always definite.
    pub async fn audit_events(&self, limit: u32) -> Result<Vec<AuditEvent>, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.cluster().list_audit_events(ListAuditEventsRequest { limit, timeout_ms }).await
        });
        call.await.map(|response| response.events)
    }

    /// Shows, freezes or unfreezes the cluster version and returns the resulting state. Every action records an audit
    /// event.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is no version to freeze. Unknown if a response was lost, or if the reported
    /// outcome does not match the action.
    pub async fn compat(&self, action: CompatAction, actor: &str) -> Result<CompatResponse, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = CompatRequest { request_id, actor, timeout_ms, version_only: false };
            let mut compat = node.compat();
            match action {
                CompatAction::Show => compat.get_compat(request).await,
                CompatAction::Freeze => compat.freeze(request).await,
                CompatAction::Unfreeze => compat.unfreeze(request).await,
            }
        });
        let state = call.await?;
        if action.expects(state.outcome()) { Ok(state) } else { Err(unexpected_outcome(state.outcome)) }
    }

    /// Returns the cluster version, without an audit event. It is internal to backups.
    ///
    /// # Errors
    /// Unknown if a response was lost; the call is safe to repeat.
    #[doc(hidden)]
    pub async fn cluster_version(&self, actor: &str) -> Result<Option<SoftwareVersion>, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            node.compat().get_compat(CompatRequest { request_id, actor, timeout_ms, version_only: true }).await
        });
        Ok(call.await?.cluster_version)
    }
}
