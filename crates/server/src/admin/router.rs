//! Every route with its rule. The router and `/openapi.json` both come from this table.

use std::sync::Arc;

use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::Response;
use axum::{Extension, Router};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

use super::error::ApiError;
use super::gate::{self, GET_STATUS, Rule};
use super::probes::{self, Probes};
use super::v1::{activity, backups, balance, cluster, feeds, jobs, keyspaces, kv, moves, ranges, status, traffic};
use super::{Api, compat, console, openapi};

/// Fits a move between two keys of the largest size, fully escaped.
const MAX_BODY_BYTES: usize = 1 << 20;
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

pub(super) fn table() -> Vec<(UtoipaMethodRouter, Rule)> {
    use Rule::{Audited, Keys, Metrics, Probe, Rpc, Static};
    vec![
        (routes!(probes::alive), Probe),
        (routes!(probes::ready), Probe),
        (routes!(probes::ready_for_traffic), Probe),
        (routes!(probes::port_ready), Probe),
        (routes!(probes::metrics), Metrics),
        (routes!(console::index), Static),
        (routes!(console::asset), Static),
        (routes!(openapi::get_openapi), Static),
        (routes!(compat::get_compat), Audited("/drover.v1.Compat/GetCompat", "read-compat")),
        (routes!(compat::freeze), Audited("/drover.v1.Compat/Freeze", "freeze")),
        (routes!(compat::unfreeze), Audited("/drover.v1.Compat/Unfreeze", "unfreeze")),
        (routes!(status::get_session), Rpc("/drover.v1.Auth/WhoAmI")),
        (routes!(kv::read::get_key), Keys),
        (routes!(kv::write::put_key), Keys),
        (routes!(kv::write::delete_key), Keys),
        (routes!(kv::read::scan_keys), Keys),
        (routes!(kv::list::list_keys), Keys),
        (routes!(kv::history::get_history), Keys),
        (routes!(kv::grants::get_grants), Keys),
        (routes!(kv::objects::list_objects), Keys),
        (routes!(kv::objects::read_object), Keys),
        (routes!(kv::objects::get_object_history), Keys),
        (routes!(status::get_status), Rpc(GET_STATUS)),
        (routes!(traffic::get_traffic), Rpc(GET_STATUS)),
        (routes!(ranges::list_routes), Rpc(GET_STATUS)),
        (routes!(ranges::list_hot_ranges), Rpc(GET_STATUS)),
        (routes!(activity::list_slow), Rpc("/drover.v1.Activity/ListSlow")),
        (routes!(activity::list_clients), Rpc("/drover.v1.Activity/ListClients")),
        (routes!(backups::list_last_backups), Rpc("/drover.v1.History/ListLastBackups")),
        (routes!(backups::get_standby), Rpc("/drover.v1.Keyspaces/Status")),
        (routes!(feeds::list_feeds), Rpc("/drover.v1.Feeds/List")),
        (routes!(cluster::list_nodes), Rpc("/drover.v1.Cluster/ListNodes")),
        (routes!(cluster::can_stop_nodes), Rpc(GET_STATUS)),
        (routes!(cluster::list_groups), Rpc("/drover.v1.Cluster/ListGroups")),
        (routes!(cluster::list_audit_events), Rpc("/drover.v1.Cluster/ListAuditEvents")),
        (routes!(moves::start_move), Rpc("/drover.v1.Distribution/StartSplitMigration")),
        (routes!(moves::dry_run_move), Rpc("/drover.v1.Distribution/StartSplitMigration")),
        (routes!(jobs::list_jobs), Rpc("/drover.v1.Distribution/ListSplitJobs")),
        (routes!(jobs::get_job), Rpc("/drover.v1.Distribution/GetSplitJob")),
        (routes!(jobs::pause_job), Rpc("/drover.v1.Distribution/PauseSplitJob")),
        (routes!(jobs::resume_job), Rpc("/drover.v1.Distribution/ResumeSplitJob")),
        (routes!(jobs::retry_job), Rpc("/drover.v1.Distribution/RetrySplitJob")),
        (routes!(jobs::abandon_job), Rpc("/drover.v1.Distribution/AbandonSplitJob")),
        (routes!(balance::get_policy), Rpc("/drover.v1.Balance/GetPolicy")),
        (routes!(balance::set_policy), Rpc("/drover.v1.Balance/SetPolicy")),
        (routes!(balance::get_plan), Rpc("/drover.v1.Balance/GetPlan")),
        (routes!(balance::explain), Rpc("/drover.v1.Balance/Explain")),
        (routes!(keyspaces::list_keyspaces), Rpc("/drover.v1.Keyspaces/Status")),
        (routes!(keyspaces::get_keyspace), Rpc("/drover.v1.Keyspaces/Status")),
        (routes!(keyspaces::create_keyspace), Rpc("/drover.v1.Keyspaces/Create")),
        (routes!(keyspaces::adopt_keyspace), Rpc("/drover.v1.Keyspaces/Adopt")),
        (routes!(keyspaces::set_keyspace_legacy), Rpc("/drover.v1.Keyspaces/SetLegacy")),
        (routes!(keyspaces::detach_keyspace), Rpc("/drover.v1.Keyspaces/Detach")),
        (routes!(keyspaces::attach_keyspace), Rpc("/drover.v1.Keyspaces/Attach")),
        (routes!(keyspaces::set_keyspace_history), Rpc("/drover.v1.Keyspaces/SetHistory")),
        (routes!(keyspaces::set_keyspace_quota), Rpc("/drover.v1.Keyspaces/SetQuota")),
        (routes!(keyspaces::drop_keyspace), Rpc("/drover.v1.Keyspaces/Drop")),
        (routes!(keyspaces::set_keyspace_policy), Rpc("/drover.v1.Keyspaces/SetPolicy")),
    ]
}

/// Without an `api`, the port has only probes and metrics.
pub(super) fn build(probes: Probes, api: Option<&Arc<Api>>) -> Router {
    let routes = table().into_iter().filter_map(|((_, paths, handler), rule)| {
        let handler = match api {
            Some(api) => handler.route_layer(from_fn_with_state((Arc::clone(api), rule), gate::guard)),
            None if matches!(rule, Rule::Probe | Rule::Metrics) => handler,
            None => return None,
        };
        Some((Vec::new(), paths, handler))
    });
    let wrong_method = "this path does not take this method: see the Allow header";
    Router::from(routes.fold(OpenApiRouter::default(), OpenApiRouter::routes))
        .fallback(async || ApiError::not_found())
        .method_not_allowed_fallback(move || async move {
            ApiError::refused(StatusCode::METHOD_NOT_ALLOWED, "METHOD_NOT_ALLOWED", wrong_method)
        })
        .layer((map_response(add_security_headers), DefaultBodyLimit::max(MAX_BODY_BYTES), Extension(probes)))
}

async fn add_security_headers(mut response: Response) -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
