//! The caller, and the cluster's health.

use axum::Json;
use drover_report::health::{Health, Observation, assess};
use drover_report::json::{History, NodeReport, present};
use drover_wire::encode_topology;
use drover_wire::proto::v1;
use drover_wire::proto::v1::split_job::Phase;
use serde::Serialize;
use utoipa::ToSchema;

use crate::admin::call::Call;
use crate::admin::error::Reply;
use crate::services::history::HistoryService;
use crate::services::lineage;

/// How long to wait for the catalog. The verdict does not need it, and matters most when it is down.
const CATALOG_TIMEOUT_MS: u32 = 2_000;

#[derive(Serialize, ToSchema)]
pub struct Session {
    /// Null for a caller without credentials, on a node that does not require them.
    user: Option<String>,
    /// Whether the caller may see the state of the cluster.
    may_monitor: bool,
    /// Whether the caller may change the cluster.
    may_operate: bool,
    /// Whether the caller may also drop keyspaces and change their forwarding.
    may_administer: bool,
    cluster_id: String,
    /// This node's address, as `--endpoints` takes it.
    grpc_address: String,
}

/// Get the caller's name and rights; needs no role
#[utoipa::path(get, path = "/v1/session", responses((status = OK, body = Session)))]
pub async fn get_session(call: Call) -> Reply<Session> {
    let who = call.session.caller().who_am_i().await?;
    let may_operate = !who.enforced || who.roles.iter().any(|role| role == "admin" || role == "operator");
    let may_administer = !who.enforced || who.roles.iter().any(|role| role == "admin");
    let may_monitor = call.session.caller().current_permissions()?.is_monitor();
    let user = who.enforced.then_some(who.user);
    let grpc_address = call.services.nodes.view().grpc_address.clone();
    let cluster_id = call.services.cluster_id.to_string();
    Ok(Json(Session { user, may_monitor, may_operate, may_administer, cluster_id, grpc_address }))
}

#[derive(Serialize, ToSchema)]
pub struct Status {
    cluster_id: String,
    /// Null if the catalog did not respond.
    history: Option<History>,
    /// The node that observed the cluster.
    node_id: u64,
    #[serde(flatten)]
    health: Health,
    nodes: Vec<NodeStatus>,
}

#[derive(Serialize, ToSchema)]
struct NodeStatus {
    node_id: u64,
    grpc_address: String,
    /// Why there is no report.
    error: Option<String>,
    report: Option<NodeReport>,
}

/// Get the health verdict, the problems behind it, and every node's report
///
/// The status code is 200 whatever the verdict.
#[utoipa::path(get, path = "/v1/status", responses((status = OK, body = Status)))]
pub async fn get_status(call: Call) -> Reply<Status> {
    let services = &call.services;
    let timeout_ms = CATALOG_TIMEOUT_MS;
    let failed = v1::ListSplitJobsRequest { phases: vec![Phase::Failed.into()], timeout_ms, ..Default::default() };
    let view = services.nodes.view();
    let service = HistoryService(view.front.clone(), services.cluster_id);
    let (status, policy, jobs, recent, keyspaces, holds, feeds, history) = tokio::join!(
        services.cluster.status(Default::default()),
        services.balance.policy(v1::GetPolicyRequest { timeout_ms }),
        services.distribution.jobs.list(failed),
        services.distribution.jobs.list(v1::ListSplitJobsRequest { timeout_ms, ..Default::default() }),
        services.keyspaces.list(call.session.caller(), false, call.deadline(timeout_ms)),
        service.list(call.deadline(timeout_ms)),
        services.feeds.list(call.session.caller(), call.deadline(timeout_ms)),
        lineage::read(&view.front, services.cluster_id, call.deadline(timeout_ms)),
    );
    let mask = call.mask()?;
    let [jobs, recent] = [jobs, recent].map(|listed| mask.result(listed));
    let keyspaces = keyspaces.ok();
    let observed = Observation {
        reached_directly: mask.apply(services.nodes.reach_indirectly(&status.nodes).await),
        nodes: mask.apply(status.nodes),
        groups: present(encode_topology(&view.topology.current()).groups),
        policy: policy.ok(),
        failed_jobs: jobs.ok().map(|jobs| jobs.jobs.into_iter().filter_map(|one| one.job).collect()),
        recent_jobs: recent.ok().map(|recent| recent.jobs),
        writes_stopped: keyspaces.as_ref().is_some_and(|status| status.writes_stopped),
        standby: keyspaces.as_ref().and_then(|status| status.standby.clone()),
        keyspaces: keyspaces.map(|status| status.keyspaces),
        holds: holds.ok().map(|found| found.holds),
        feeds: feeds.ok(),
        clock_unix_ms: view.clock.wall().unix_ms(),
    };
    let health = assess(&observed);
    let nodes = observed.nodes.into_iter().map(node).collect();
    let history = history.ok().as_ref().map(History::from);
    Ok(Json(Status { cluster_id: status.cluster_id, history, node_id: view.node.0, health, nodes }))
}

fn node(node: v1::NodeStatus) -> NodeStatus {
    let report = node.error.is_empty().then(|| NodeReport::from(&node));
    NodeStatus { node_id: node.node_id, grpc_address: node.grpc_address, error: present(node.error), report }
}
