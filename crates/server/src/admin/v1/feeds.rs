//! The feeds and their lags.

use axum::{Extension, Json};
use drover_report::json::Feed;
use serde::Serialize;
use utoipa::ToSchema;

use crate::admin::call::Call;
use crate::admin::error::Reply;

#[derive(Serialize, ToSchema)]
pub struct Feeds {
    feeds: Vec<Feed>,
    /// The lag above which a feed breaks.
    max_lag_seconds: u64,
}

/// List the caller's feeds, or those of all users for role `monitor`
#[utoipa::path(get, path = "/v1/feeds", responses((status = OK, body = Feeds)))]
pub async fn list_feeds(Extension(call): Extension<Call>) -> Reply<Feeds> {
    let listed = call.services.feeds.list(call.session.caller(), call.deadline(0)).await?;
    Ok(Json(Feeds { feeds: Feed::all(&listed), max_lag_seconds: listed.max_lag_ms / 1_000 }))
}
