//! The planner's policy, plan and reasons.

use axum::Json;
use drover_report::health::balance_summary;
use drover_wire::proto::v1::{self, BlockedAction, Explanation, PlannedAction, explain_request};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::{InBody, InPath};
use crate::admin::call::Call;
use crate::admin::error::Reply;
use crate::services::balance::Sender;

#[derive(Serialize, ToSchema)]
pub struct Policy {
    /// `off`, `repair` or `full`.
    mode: String,
    paused: bool,
    /// What the planner does under this policy.
    summary: &'static str,
    settings: Vec<Setting>,
}

#[derive(Serialize, ToSchema)]
struct Setting {
    name: String,
    value: String,
    description: String,
}

/// Get the planner's policy
#[utoipa::path(get, path = "/v1/balance", responses((status = OK, body = Policy)))]
pub async fn get_policy(call: Call) -> Reply<Policy> {
    let policy = call.services.balance.policy(Default::default()).await?;
    let setting = |v1::BalanceSetting { name, value, description, .. }| Setting { name, value, description };
    let summary = balance_summary(&policy);
    let settings = policy.settings.into_iter().map(setting).collect();
    Ok(Json(Policy { mode: policy.mode, paused: policy.paused, summary, settings }))
}

/// A setting and its value, as `drover balance set` takes them.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({ "name": "mode", "value": "repair" })))]
pub struct SetPolicy {
    name: String,
    value: String,
}

#[derive(Serialize, ToSchema)]
pub struct Changed {
    /// False if the setting had this value already.
    changed: bool,
}

/// Change one setting of the policy
#[utoipa::path(post, path = "/v1/balance", request_body = SetPolicy, responses((status = OK, body = Changed)))]
pub async fn set_policy(call: Call, body: InBody<SetPolicy>) -> Reply<Changed> {
    let SetPolicy { name, value } = body?.0;
    let request_id = call.request_id.clone();
    let actor = call.actor.clone();
    let request = v1::SetPolicyRequest { name, value, request_id, actor, timeout_ms: 0 };
    Ok(Json(Changed { changed: call.services.balance.set(request).await?.changed }))
}

#[derive(Serialize, ToSchema)]
pub struct Plan {
    /// Whether the planner starts none of the actions.
    paused: bool,
    /// In order of priority.
    actions: Vec<PlannedAction>,
    blocked: Vec<BlockedAction>,
}

/// Get the actions that the planner would start now
#[utoipa::path(get, path = "/v1/balance/plan", responses((status = OK, body = Plan)))]
pub async fn get_plan(call: Call) -> Reply<Plan> {
    let plan = call.masked(call.services.balance.plan(Sender::Client, Default::default())).await?;
    Ok(Json(Plan { paused: plan.paused, actions: plan.actions, blocked: plan.blocked }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ExplainPath {
    #[param(inline, example = "node")]
    subject: Subject,
    #[param(example = 1, format = "uint64", maximum = 18446744073709551615u64)]
    id: u64,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Subject {
    Node,
    Group,
    Route,
}

/// Explain what the planner does with a node, group or route
#[utoipa::path(
    get,
    path = "/v1/balance/explain/{subject}/{id}",
    params(ExplainPath),
    responses((status = OK, body = Explanation)),
)]
pub async fn explain(call: Call, path: InPath<ExplainPath>) -> Reply<Explanation> {
    let ExplainPath { subject, id } = path?.0;
    let subject = Some(match subject {
        Subject::Node => explain_request::Subject::NodeId(id),
        Subject::Group => explain_request::Subject::GroupId(id),
        Subject::Route => explain_request::Subject::RouteId(id),
    });
    let explained = call
        .masked(call.services.balance.explanation(Sender::Client, v1::ExplainRequest { subject, timeout_ms: 0 }))
        .await?;
    Ok(Json(explained))
}
