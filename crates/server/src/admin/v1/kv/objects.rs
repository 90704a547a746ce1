//! The data of a served keyspace as its clients know it, under `/v1/objects`.

use axum::response::Response;
use bytes::Bytes;
use drover_report::json::{Key, present};
use drover_types::{Interval, Timestamp};
use drover_wire::proto::v1::{self, ObjectAttribute};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::{Hex, QueryKey, Ts, text_or_hex};
use crate::admin::call::Call;
use crate::admin::error::ApiError;
use crate::admin::v1::fields::{InQuery, limit};

/// A Redis key, an etcd key, a table or a queue.
#[derive(Serialize, ToSchema)]
struct StoredObject {
    name: Key,
    /// A Redis type, or `key`, `table` or `queue`.
    kind: String,
    /// The bytes of a single value, or the number of entries. Null if only a scan could tell.
    length: Option<u64>,
    expire_at: Option<Ts>,
    attributes: Vec<ObjectAttribute>,
}

#[derive(Default, Serialize, ToSchema)]
struct ObjectValue {
    /// The value, if it is UTF-8 whose only control characters are tabs and line ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Any other value.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_hex: Option<Hex>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ListQuery {
    keyspace: String,
    #[param(inline)]
    prefix: Option<QueryKey>,
    /// Reads the snapshot at this timestamp.
    at: Option<Ts>,
    /// `cursor` of the previous page. Pass its `at` too.
    cursor: Option<Hex>,
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct ObjectList {
    objects: Vec<StoredObject>,
    at: Ts,
    /// Null on the last page. Earlier pages may be short or empty.
    cursor: Option<Hex>,
}

/// List the objects that the caller may read, in the order of their names
#[utoipa::path(get, path = "/v1/objects", params(ListQuery), responses((status = OK, body = ObjectList)))]
pub async fn list_objects(call: Call, query: InQuery<ListQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let names = Interval::prefix(query.prefix.unwrap_or_default().0);
    let (at, cursor) = position(query.at, query.cursor)?;
    let start = names.start().clone();
    let end = names.end().as_key().cloned().unwrap_or_default();
    let limit = limit(query.limit.unwrap_or(100), 1_000)?;
    let request = v1::ListObjectsRequest { keyspace: query.keyspace, start, end, at, limit, cursor };
    let page = Box::pin(call.services.objects.list(&call.session, request)).await?;
    let objects = page.objects.into_iter().map(object).collect();
    Ok(call.json(&ObjectList { objects, at: ts(page.at), cursor: present(page.cursor).map(Hex) }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct ReadQuery {
    keyspace: String,
    #[param(inline)]
    name: QueryKey,
    /// Only the item of a table that has this `key`.
    #[param(inline)]
    item: Option<QueryKey>,
    /// Reads the snapshot at this timestamp.
    at: Option<Ts>,
    /// `cursor` of the previous page. Pass its `at` too.
    cursor: Option<Hex>,
    #[param(minimum = 1, maximum = 1000, default = 100)]
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct ObjectContent {
    /// Null if there is no such object or item.
    object: Option<StoredObject>,
    entries: Vec<ObjectEntry>,
    at: Ts,
    /// Null on the last page. Earlier pages may be short or empty.
    cursor: Option<Hex>,
}

/// An element, an item or a message. A single value is one entry with an empty key, or several consecutive parts.
#[derive(Serialize, ToSchema)]
struct ObjectEntry {
    /// A field, a member, an index or an id. An item's key and value are in DynamoDB's JSON.
    key: Key,
    #[serde(flatten)]
    value: ObjectValue,
    attributes: Vec<ObjectAttribute>,
}

/// Read an object and a page of its content, without receiving any message
#[utoipa::path(get, path = "/v1/objects/read", params(ReadQuery), responses((status = OK, body = ObjectContent)))]
pub async fn read_object(call: Call, query: InQuery<ReadQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let item = query.item.unwrap_or_default().0;
    let (at, cursor) = position(query.at, query.cursor)?;
    let limit = limit(query.limit.unwrap_or(100), 1_000)?;
    let request = v1::ReadObjectRequest { keyspace: query.keyspace, name: query.name.0, item, at, limit, cursor };
    let page = Box::pin(call.services.objects.read(&call.session, request)).await?;
    let entries = page.entries.into_iter().map(|entry| ObjectEntry {
        key: Key(entry.key),
        value: value(entry.value),
        attributes: entry.attributes,
    });
    let object = page.object.map(object);
    let cursor = present(page.cursor).map(Hex);
    Ok(call.json(&ObjectContent { object, entries: entries.collect(), at: ts(page.at), cursor }))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    keyspace: String,
    #[param(inline)]
    name: QueryKey,
    /// Only the item of a table that has this `key`.
    #[param(inline)]
    item: Option<QueryKey>,
    /// Leaves out later versions. Takes `next` of the previous page.
    at: Option<Ts>,
    #[param(minimum = 1, maximum = 100, default = 20)]
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
struct ObjectHistory {
    /// Newest first.
    versions: Vec<ObjectVersion>,
    /// Null on the last page.
    next: Option<Ts>,
}

/// Its value is the start of a single value, or the item. A collection has none.
#[derive(Serialize, ToSchema)]
struct ObjectVersion {
    commit_ts: Ts,
    /// The last snapshot that has this version, which garbage collection reaches last.
    at: Ts,
    /// Null for a deletion.
    object: Option<StoredObject>,
    #[serde(flatten)]
    value: ObjectValue,
}

/// List the retained versions of an object or an item
#[utoipa::path(get, path = "/v1/objects/history", params(HistoryQuery), responses((status = OK, body = ObjectHistory)))]
pub async fn get_object_history(call: Call, query: InQuery<HistoryQuery>) -> Result<Response, ApiError> {
    let query = query?.0;
    let item = query.item.unwrap_or_default().0;
    let limit = limit(query.limit.unwrap_or(20), 100)?;
    let at = match query.at {
        Some(at) => at.0.raw(),
        None => Box::pin(call.session.next_timestamp(None)).await?.raw(),
    };
    let request = v1::ObjectHistoryRequest { keyspace: query.keyspace, name: query.name.0, item, at, limit };
    let page = Box::pin(call.services.objects.history(&call.session, request)).await?;
    let mut next_write = at.saturating_add(1);
    let versions = page.versions.into_iter().map(|version| {
        let expiry = version.object.as_ref().and_then(|object| present(object.expire_at));
        let end = std::mem::replace(&mut next_write, version.commit_ts).min(expiry.unwrap_or(u64::MAX));
        ObjectVersion {
            commit_ts: ts(version.commit_ts),
            at: ts(end.saturating_sub(1).max(version.commit_ts).max(page.oldest)),
            object: version.object.map(object),
            value: version.value.map(value).unwrap_or_default(),
        }
    });
    Ok(call.json(&ObjectHistory { versions: versions.collect(), next: present(page.next).map(ts) }))
}

/// A cursor without its snapshot would join pages of different times.
fn position(at: Option<Ts>, cursor: Option<Hex>) -> Result<(u64, Bytes), ApiError> {
    match (at, cursor) {
        (None, Some(_)) => Err(ApiError::invalid("a cursor needs the `at` of its page")),
        (at, cursor) => Ok((at.map_or(0, |at| at.0.raw()), cursor.map(|cursor| cursor.0).unwrap_or_default())),
    }
}

fn ts(raw: u64) -> Ts {
    Ts(Timestamp::from_raw(raw))
}

fn object(object: v1::Object) -> StoredObject {
    let expire_at = present(object.expire_at).map(ts);
    let attributes = object.attributes;
    StoredObject { name: Key(object.name), kind: object.kind, length: object.length, expire_at, attributes }
}

fn value(bytes: Bytes) -> ObjectValue {
    let (value, value_hex) = text_or_hex(bytes);
    ObjectValue { value, value_hex }
}
