//! The slow log and the load of clients.

use axum::Json;
use drover_report::json::{Clients, SlowLog};
use drover_wire::proto::v1;
use serde::Deserialize;
use utoipa::IntoParams;

use super::fields::{InQuery, limit};
use crate::admin::call::Call;
use crate::admin::error::Reply;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct SlowQuery {
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<u32>,
    /// Only the commands of this protocol, such as `redis` or `native`.
    protocol: Option<String>,
    /// Lists the slowest commands first.
    slowest: Option<bool>,
}

/// List the slow commands of all nodes, newest first
#[utoipa::path(get, path = "/v1/slow", params(SlowQuery), responses((status = OK, body = SlowLog)))]
pub async fn list_slow(call: Call, query: InQuery<SlowQuery>) -> Reply<SlowLog> {
    let query = query?.0;
    let request = v1::ListSlowRequest {
        limit: limit(query.limit.unwrap_or(100), 1000)?,
        protocol: query.protocol.unwrap_or_default(),
        slowest: query.slowest.unwrap_or_default(),
        timeout_ms: 0,
    };
    let mut listed = call.session.list_slow(request, None).await?;
    if !call.may_reach_keys {
        listed.commands.iter_mut().for_each(|one| one.key_hidden |= !std::mem::take(&mut one.key).is_empty());
    }
    Ok(Json(listed.into()))
}

/// List the connections and the load of each user on each port
#[utoipa::path(get, path = "/v1/clients", responses((status = OK, body = Clients)))]
pub async fn list_clients(call: Call) -> Reply<Clients> {
    Ok(Json(call.session.list_clients(None).await?.into()))
}
