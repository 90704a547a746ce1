//! The retained versions of a key.

use axum::response::Response;
use drover_types::{Change, KeyspaceId, Versioned};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::Store;
use super::fields::{KeyVersion, QueryKey, Ts};
use crate::admin::call::Call;
use crate::admin::error::ApiError;
use crate::admin::v1::fields::{InQuery, limit};
use crate::services::versions::{Row, Versions, retry_collected};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    #[param(inline)]
    key: QueryKey,
    #[param(default = "default")]
    keyspace: Option<String>,
    /// Leaves out later versions. Takes `next` of the previous page.
    at: Option<Ts>,
    #[param(minimum = 1, maximum = 100, default = 20)]
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct KeyHistory {
    /// Newest first, including deletions and expired values.
    versions: Vec<KeyVersion>,
    /// Null on the last page.
    next: Option<Ts>,
}

/// List the retained versions of a key
#[utoipa::path(get, path = "/v1/kv/history", params(HistoryQuery), responses((status = OK, body = KeyHistory)))]
pub async fn get_history(call: Call, query: InQuery<HistoryQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let key = query.key.0;
    let rows = limit(query.limit.unwrap_or(20), 100)?;
    call.coordinator().limits().check_key(&key)?;
    let store = Store::open(call, query.keyspace.as_deref()).await?;
    // The history of a forwarded key is kept by the holds of the keyspace that has it.
    let routes = store.call.coordinator().routes().current();
    let forwarded_to = routes.keyspaces().of_legacy_key(&key).filter(|_| store.keyspace == KeyspaceId::DEFAULT);
    let keyspace = forwarded_to.map(|found| found.name.as_str()).or(query.keyspace.as_deref()).unwrap_or_default();
    let row = Row { session: &store.call.session, keyspace: store.keyspace, key };
    let floor = store.call.coordinator().oldest_held(keyspace, store.call.deadline(0)).await?;
    let at = query.at.map(|at| at.0);
    let Versions { changes, next, .. } = retry_collected(|| row.versions(floor, at, rows)).await?;
    Ok(store.call.json(&KeyHistory { versions: changes.into_iter().map(version).collect(), next: next.map(Ts) }))
}

fn version(Change { key, commit_ts, value, expire_at, .. }: Change) -> KeyVersion {
    match value {
        Some(value) => KeyVersion::new(key, Versioned { value, commit_ts, expire_at }),
        None => KeyVersion::deletion(key, commit_ts),
    }
}
