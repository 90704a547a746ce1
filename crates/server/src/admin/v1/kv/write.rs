//! Puts and deletes, which `expect` turns into a compare-and-set.

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::Bytes;
use drover_front::op::request::Stored;
use drover_front::{Received, op};
use drover_types::{Error, Reason, Update, WriteKind};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::Store;
use super::fields::{Expect, QueryKey, Ts};
use crate::admin::call::Call;
use crate::admin::error::{ApiError, Reply};
use crate::admin::v1::fields::InQuery;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct PutQuery {
    #[param(inline)]
    key: QueryKey,
    #[param(default = "default")]
    keyspace: Option<String>,
    /// Fails with 409 unless the key is in this state. Needs a read grant too.
    #[param(inline)]
    expect: Option<Expect>,
    /// The value expires this long after its commit.
    #[param(minimum = 1)]
    ttl_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct DeleteQuery {
    #[param(inline)]
    key: QueryKey,
    #[param(default = "default")]
    keyspace: Option<String>,
    /// Fails with 409 unless the key is in this state. Needs a read grant too.
    #[param(inline)]
    expect: Option<Expect>,
}

#[derive(Serialize, ToSchema)]
pub struct Written {
    commit_ts: Ts,
}

/// Set a key to the bytes of the body
#[utoipa::path(
    put,
    path = "/v1/kv",
    params(PutQuery),
    request_body(content = Option<String>, content_type = "application/octet-stream"),
    responses((status = OK, body = Written)),
)]
pub async fn put_key(call: Call, query: InQuery<PutQuery>, body: Body) -> Reply<Written> {
    let PutQuery { key: QueryKey(key), keyspace, expect, ttl_ms } = query?.0;
    if ttl_ms == Some(0) {
        return Err(ApiError::invalid("ttl_ms is 0: leave it out for a value that never expires"));
    }
    let store = Store::open(call, keyspace.as_deref()).await?;
    let (value, received) = receive(&store.call, key.len(), body).await?;
    let kind = match expect {
        Some(Expect(expect)) => WriteKind::CompareAndSet { key, expect, update: Update::Put { value, ttl_ms } },
        None => WriteKind::Put { key, value, ttl_ms },
    };
    write(&store, kind, Some(received)).await
}

/// Delete a key
///
/// Succeeds if the key has no value.
#[utoipa::path(delete, path = "/v1/kv", params(DeleteQuery), responses((status = OK, body = Written)))]
pub async fn delete_key(call: Call, query: InQuery<DeleteQuery>) -> Reply<Written> {
    let DeleteQuery { key: QueryKey(key), keyspace, expect } = query?.0;
    let kind = match expect {
        Some(Expect(expect)) => WriteKind::CompareAndSet { key, expect, update: Update::Delete },
        None => WriteKind::Delete { key },
    };
    write(&Store::open(call, keyspace.as_deref()).await?, kind, None).await
}

/// Reads a value. One without a `Content-Length` is charged as the largest possible.
async fn receive(call: &Call, key_bytes: usize, mut body: Body) -> Result<(Bytes, Received), ApiError> {
    let most = call.coordinator().limits().value_bytes;
    let too_large = || {
        let why = format!("the value is larger than {most} bytes");
        ApiError::refused(StatusCode::PAYLOAD_TOO_LARGE, Reason::ValueTooLarge.as_str(), &why)
    };
    let declared = body.size_hint().exact().map(|bytes| bytes as usize);
    if declared > Some(most) {
        return Err(too_large());
    }
    let received = call.session.memory().receive(key_bytes + declared.unwrap_or(most))?;
    let mut value = Vec::with_capacity(declared.unwrap_or(0));
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ApiError::invalid(&format!("the body is incomplete: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        if value.len() + data.len() > most {
            return Err(too_large());
        }
        value.extend_from_slice(&data);
    }
    Ok((value.into(), received))
}

async fn write(store: &Store, kind: WriteKind, received: Option<Received>) -> Reply<Written> {
    let (request, expected) = op::request::store(kind).in_keyspace(store.keyspace).split();
    let reply = Box::pin(store.call.session.run_received(request, None, received)).await.map_err(with_advice)?;
    match expected.check(reply.answer)? {
        Stored::At(commit_ts) => Ok(Json(Written { commit_ts: Ts(commit_ts) })),
        Stored::CompareFailed(current) => {
            let found = current.map_or("no value".to_owned(), |found| format!("a value from {}", found.commit_ts));
            Err(ApiError::refused(StatusCode::CONFLICT, "COMPARE_FAILED", &format!("the key has {found}")))
        }
    }
}

/// The session's advice is to settle the write, which takes an idempotency key.
fn with_advice(error: Error) -> Error {
    let message = "the write was not confirmed, and may have applied or may still apply; read the key to check";
    if error.is_unknown() { error.reworded(|_| message.to_owned()) } else { error }
}
