//! Gets and scans.

use axum::http::StatusCode;
use axum::response::Response;
use drover_front::Page;
use drover_types::{End, Entry, Interval};
use drover_wire::ScanPageRequest;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::Store;
use super::fields::{Hex, KeyVersion, QueryKey, Ts};
use crate::admin::call::Call;
use crate::admin::error::ApiError;
use crate::admin::v1::fields::{InQuery, limit};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct GetQuery {
    #[param(inline)]
    key: QueryKey,
    #[param(default = "default")]
    keyspace: Option<String>,
    /// Reads the snapshot at this timestamp.
    at: Option<Ts>,
    /// Returns only the value's bytes.
    raw: Option<bool>,
}

/// Get a key
#[utoipa::path(
    get,
    path = "/v1/kv",
    params(GetQuery),
    responses((status = OK, content((KeyVersion = "application/json"), ("application/octet-stream")))),
)]
pub async fn get_key(call: Call, query: InQuery<GetQuery>) -> Result<Response, ApiError> {
    let GetQuery { key: QueryKey(key), keyspace, at, raw } = query?.0;
    let store = Store::open(call, keyspace.as_deref()).await?;
    match store.reader().at(at.map(|at| at.0)).get(key.clone()).await? {
        Some(version) if raw == Some(true) => Ok(store.call.respond("application/octet-stream", version.value)),
        Some(version) => Ok(store.call.json(&KeyVersion::new(key, version))),
        None => Err(ApiError::refused(StatusCode::NOT_FOUND, "KEY_NOT_FOUND", "the key has no value")),
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ScanQuery {
    /// Excludes `start` and `end`.
    #[param(inline)]
    prefix: Option<QueryKey>,
    #[param(inline)]
    start: Option<QueryKey>,
    /// The first key after the range.
    #[param(inline)]
    end: Option<QueryKey>,
    #[param(default = "default")]
    keyspace: Option<String>,
    /// Reads the snapshot at this timestamp.
    at: Option<Ts>,
    reverse: Option<bool>,
    keys_only: Option<bool>,
    /// `cursor` of the previous page. The other parameters must stay the same.
    cursor: Option<Hex>,
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct KeyPage {
    entries: Vec<KeyVersion>,
    /// The snapshot of all pages.
    read_ts: Ts,
    /// Null on the last page. Earlier pages may be short or empty.
    cursor: Option<Hex>,
}

/// Scan a prefix or a range
#[utoipa::path(get, path = "/v1/kv/scan", params(ScanQuery), responses((status = OK, body = KeyPage)))]
pub async fn scan_keys(call: Call, query: InQuery<ScanQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let interval = match (query.prefix, query.start, query.end) {
        (Some(prefix), None, None) => Interval::prefix(prefix.0),
        (Some(_), ..) => return Err(ApiError::invalid("give either prefix, or start and end")),
        (None, start, end) => {
            Interval::new(start.unwrap_or_default().0, end.map_or(End::Unbounded, |end| End::Key(end.0)))
                .map_err(|_| ApiError::invalid("end must be above start"))?
        }
    };
    let reverse = query.reverse == Some(true);
    let keys_only = query.keys_only == Some(true);
    let rows = limit(query.limit.unwrap_or(100), 1_000)?;
    let store = Store::open(call, query.keyspace.as_deref()).await?;
    let first = store.first_keys(interval, rows, query.at.map(|at| at.0));
    let mut scan = ScanPageRequest { reverse, keys_only, cursor: query.cursor.map(|cursor| cursor.0), ..first };
    let Page { entries, read_ts, .. } = store.reader().page(&mut scan).await?;
    let entries = entries.into_iter().map(|Entry { key, version }| match keys_only {
        true => KeyVersion::without_value(key, &version),
        false => KeyVersion::new(key, version),
    });
    Ok(store.call.json(&KeyPage { entries: entries.collect(), read_ts: Ts(read_ts), cursor: scan.cursor.map(Hex) }))
}
