//! The retained versions of a key: its changes since the oldest readable snapshot, and its value in that snapshot.

use axum::Extension;
use axum::response::Response;
use bytes::Bytes;
use drover_front::{Answer, Request};
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{Change, ChangesQuery, Error, Reason, Versioned};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::{KeyVersion, QueryKey, Ts};
use super::{PAGE_BYTES, Store, first_keys, wrong_answer};
use crate::admin::call::Call;
use crate::admin::error::ApiError;
use crate::admin::v1::fields::{InQuery, limit};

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
pub async fn get_history(Extension(call): Extension<Call>, query: InQuery<HistoryQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let (key, rows) = (query.key.0, limit(query.limit.unwrap_or(20), 100)?);
    call.coordinator().limits().check_key(&key)?;
    let store = Store::open(call, query.keyspace.as_deref()).await?;
    let mut retries = 0..3;
    loop {
        match page(&store, &key, query.at, rows).await {
            // Garbage collection has overtaken the read.
            Err(error) if error.reason == Reason::SnapshotTooOld && retries.next().is_some() => {}
            result => return Ok(result?),
        }
    }
}

async fn page(store: &Store, key: &Bytes, at: Option<Ts>, rows: u32) -> Result<Response, Error> {
    let now = probe(store, key, None).await?;
    let (oldest, through) = (oldest_snapshot(store, key, now).await?, at.map_or(now, |at| at.0.min(now)));
    let mut query = ChangesQuery::new(Interval::point(key.clone()), oldest, through).page(rows.into(), PAGE_BYTES);
    let (mut changes, mut has_more, mut _held) = (Vec::new(), oldest < through, None);
    while has_more && changes.is_empty() {
        let request = Request::Changes { query: query.clone(), timeout_ms: None }.in_keyspace(store.keyspace);
        let answer = Box::pin(store.call.session.execute(request, None)).await?.answer;
        _held = Some(store.call.session.memory().receive(answer.memory_bytes())?);
        let Answer::Changes(page) = answer else { return Err(wrong_answer()) };
        (changes, has_more, query.cursor) = (page.changes, page.cursor.is_some(), page.cursor);
    }
    let next = changes.last().and_then(|last| last.commit_ts.prev()).map(Ts);
    let mut versions: Vec<_> = changes.into_iter().map(version).collect();
    if has_more {
        return Ok(store.json(&KeyHistory { versions, next }));
    }
    let version = store.reader().at(oldest).get(key.clone()).await?;
    match version.filter(|first| first.commit_ts <= through) {
        Some(_) if versions.len() == rows as usize => return Ok(store.json(&KeyHistory { versions, next })),
        first => versions.extend(first.map(|first| KeyVersion::new(key.clone(), first))),
    }
    Ok(store.json(&KeyHistory { versions, next: None }))
}

fn version(Change { key, commit_ts, value, expire_at, .. }: Change) -> KeyVersion {
    match value {
        Some(value) => KeyVersion::new(key, Versioned { value, commit_ts, expire_at }),
        None => KeyVersion::deletion(key, commit_ts),
    }
}

/// This is the catalog's floor, unless an adoption or a drop has cut the key's history later. A bisection finds that.
async fn oldest_snapshot(store: &Store, key: &Bytes, now: Timestamp) -> Result<Timestamp, Error> {
    let (floor, _) = store.call.coordinator().holds(0, store.call.deadline(0)).await?;
    let (mut low, mut readable) = (floor.raw().max(1), now.raw());
    let mut guess = low;
    while low < readable {
        match probe(store, key, Some(Timestamp::from_raw(guess))).await {
            Ok(_) => readable = guess,
            Err(error) if error.reason == Reason::SnapshotTooOld => low = guess + 1,
            Err(error) => return Err(error),
        }
        guess = low.midpoint(readable);
    }
    Ok(Timestamp::from_raw(readable))
}

/// Reads the key without its value, and returns the snapshot.
async fn probe(store: &Store, key: &Bytes, at: Option<Timestamp>) -> Result<Timestamp, Error> {
    Ok(store.reader().page(&mut first_keys(Interval::point(key.clone()), 1, at)).await?.read_ts)
}
