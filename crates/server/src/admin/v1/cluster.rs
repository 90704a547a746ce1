//! The catalog's nodes, groups and audit log.

use axum::Json;
use axum::http::StatusCode;
use drover_report::audit::fold;
use drover_report::health::{StopCheck, StopRequest};
use drover_report::json::{group_state, present, variant, version};
use drover_wire::proto::v1::{self, AuditEvent};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::{InQuery, limit};
use crate::admin::call::Call;
use crate::admin::error::{ApiError, Reply};

#[derive(Serialize, ToSchema)]
pub struct Nodes {
    nodes: Vec<Node>,
}

#[derive(Serialize, ToSchema)]
struct Node {
    node_id: u64,
    grpc_address: String,
    admin_address: String,
    /// Null if the node has never started.
    version: Option<String>,
    /// Whether the node has sent a recent heartbeat. `/v1/status` shows sooner that it is down.
    live: bool,
    /// Whether the node gets no new replicas.
    draining: bool,
    decommissioning: bool,
    /// The groups that have a replica on the node.
    groups: Vec<u64>,
}

/// List the registered nodes
#[utoipa::path(get, path = "/v1/nodes", responses((status = OK, body = Nodes)))]
pub async fn list_nodes(call: Call) -> Reply<Nodes> {
    let listed = call.services.cluster.nodes(Default::default()).await?;
    let nodes = listed.nodes.into_iter().map(|node| Node {
        node_id: node.node_id,
        grpc_address: node.grpc_address,
        admin_address: node.admin_address,
        version: node.version.map(version),
        live: node.live,
        draining: node.draining,
        decommissioning: node.decommissioning,
        groups: node.groups,
    });
    Ok(Json(Nodes { nodes: nodes.collect() }))
}

/// How long the check of nodes waits for the catalog, without which the answer is no.
const CATALOG_TIMEOUT_MS: u32 = 2_000;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct StopQuery {
    /// Node ids, advertised addresses or host names, separated by commas.
    nodes: Option<String>,
    /// Zones whose nodes would all stop, separated by commas.
    zone: Option<String>,
    /// Skips a name in `nodes` that is not in the cluster.
    ignore_unknown: Option<bool>,
}

/// Check that every group can commit without some nodes
///
/// The status code is 200 if they can stop together now, and 409 if not. It reserves nothing.
#[utoipa::path(
    get,
    path = "/v1/nodes/can-stop",
    params(StopQuery),
    responses((status = OK, body = StopCheck), (status = CONFLICT, body = StopCheck)),
)]
pub async fn can_stop_nodes(call: Call, query: InQuery<StopQuery>) -> Result<(StatusCode, Json<StopCheck>), ApiError> {
    let StopQuery { nodes, zone, ignore_unknown } = query?.0;
    let split = |list: Option<String>| list.unwrap_or_default().split_terminator(',').map(str::to_owned).collect();
    let request = StopRequest { nodes: split(nodes), zones: split(zone), ignore_unknown: ignore_unknown == Some(true) };
    if request.nodes.is_empty() && request.zones.is_empty() {
        return Err(ApiError::invalid("name the nodes to check in nodes or zone"));
    }
    let groups = call.services.cluster.groups(v1::ListGroupsRequest { timeout_ms: CATALOG_TIMEOUT_MS }).await;
    let groups = groups.map(|listed| listed.groups).map_err(|error| error.message);
    let answer = request.check(groups, &call.services.nodes.all().await);
    Ok((if answer.can_stop { StatusCode::OK } else { StatusCode::CONFLICT }, Json(answer)))
}

#[derive(Serialize, ToSchema)]
pub struct Groups {
    groups: Vec<Group>,
}

#[derive(Serialize, ToSchema)]
struct Group {
    group_id: u64,
    leader: Option<u64>,
    /// `creating`, `active` or `retiring`. Only an active group accepts moves. `/v1/status` has its health.
    state: &'static str,
    /// Whether the planner only repairs the group.
    pinned: bool,
    replicas: Vec<Replica>,
}

#[derive(Serialize, ToSchema)]
struct Replica {
    node_id: u64,
    votes: bool,
    /// `joining`, `active` or `leaving`.
    state: String,
}

/// List the groups and their replicas
#[utoipa::path(get, path = "/v1/groups", responses((status = OK, body = Groups)))]
pub async fn list_groups(call: Call) -> Reply<Groups> {
    let listed = call.services.cluster.groups(Default::default()).await?;
    let replica = |replica: &v1::GroupReplica| Replica {
        node_id: replica.node_id,
        votes: replica.votes,
        state: variant(replica.state().as_str_name()),
    };
    let groups = listed.groups.iter().map(|group| Group {
        group_id: group.group_id,
        leader: present(group.leader),
        state: group_state(group),
        pinned: group.pinned,
        replicas: group.replicas.iter().map(replica).collect(),
    });
    Ok(Json(Groups { groups: groups.collect() }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    #[param(minimum = 1, maximum = 10000, default = 100)]
    limit: Option<u32>,
    /// Folds the events of each move into one with the action `move`. `limit` still counts stored events.
    fold: Option<bool>,
}

#[derive(Serialize, ToSchema)]
pub struct AuditEvents {
    events: Vec<AuditEntry>,
}

#[derive(Serialize, ToSchema)]
struct AuditEntry {
    #[serde(flatten)]
    event: AuditEvent,
    /// The steps of a folded move, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    steps: Vec<AuditEvent>,
}

/// List audit events, newest first
#[utoipa::path(get, path = "/v1/audit", params(AuditQuery), responses((status = OK, body = AuditEvents)))]
pub async fn list_audit_events(call: Call, query: InQuery<AuditQuery>) -> Reply<AuditEvents> {
    let query = query?.0;
    let request = v1::ListAuditEventsRequest { limit: limit(query.limit.unwrap_or(100), 10_000)?, timeout_ms: 0 };
    let listed = call.masked(call.services.cluster.audit_events(request)).await?;
    let entry = |event, steps| AuditEntry { event, steps };
    let events = match query.fold {
        Some(true) => fold(listed.events).into_iter().rev().map(|one| entry(one.event, one.steps)).collect(),
        _ => listed.events.into_iter().rev().map(|event| entry(event, Vec::new())).collect(),
    };
    Ok(Json(AuditEvents { events }))
}
