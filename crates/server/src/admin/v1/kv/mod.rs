//! Keys and values under `/v1/kv`, and objects under `/v1/objects`.
//!
//! # Model
//!
//! A key is a query parameter, because clients and proxies normalize paths. A value arrives as the raw body. Every read
//! and write runs on the caller's session, which checks the grants and admits it.
//!
//! # Invariants
//!
//! - A body is charged before it is read, and a response until the socket has taken it.
//! - A handler that makes several requests charges its partial result as a request, because it must not wait for the
//!   response pool while it holds part of that.

pub(super) mod fields;
pub(crate) mod grants;
pub(crate) mod history;
pub(crate) mod list;
pub(crate) mod objects;
pub(crate) mod read;
pub(crate) mod write;

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_front::Reader;
use drover_front::budget::Charge;
use drover_types::{Interval, KeyspaceId, ScanLimits, Timestamp};
use drover_wire::ScanPageRequest;
use serde::Serialize;

use super::keyspaces::unknown;
use crate::admin::call::Call;
use crate::admin::error::ApiError;

const DEFAULT_KEYSPACE: &str = "default";
/// The keys and values of one page, unless its first row alone is larger.
const PAGE_BYTES: u64 = 1 << 20;

/// A caller's access to one keyspace.
struct Store {
    call: Call,
    keyspace: KeyspaceId,
}

impl Store {
    async fn open(call: Call, name: Option<&str>) -> Result<Self, ApiError> {
        let Some(name) = name.filter(|name| *name != DEFAULT_KEYSPACE) else {
            return Ok(Self { call, keyspace: KeyspaceId::DEFAULT });
        };
        let find = |map: &RouteMap| map.keyspaces().named(name).map(|keyspace| KeyspaceId(keyspace.id));
        let keyspace = match find(&call.coordinator().routes().current()) {
            Some(keyspace) => keyspace,
            None => {
                find(&*call.coordinator().confirmed_routes(call.deadline(0)).await?).ok_or_else(|| unknown(name))?
            }
        };
        Ok(Self { call, keyspace })
    }

    fn reader(&self) -> Reader<'_> {
        self.call.session.reader(self.keyspace, None)
    }

    /// A scan of the first `rows` keys, without their values.
    fn first_keys(&self, interval: Interval, rows: u32, read_ts: Option<Timestamp>) -> ScanPageRequest {
        let limits = ScanLimits { rows: rows.into(), bytes: PAGE_BYTES };
        ScanPageRequest { keys_only: true, limits, ..self.reader().at(read_ts).scan(interval) }
    }
}

impl Call {
    fn json(&self, body: &impl Serialize) -> Response {
        self.respond("application/json", serde_json::to_vec(body).expect("the shapes have only text keys").into())
    }

    fn respond(&self, content_type: &'static str, bytes: Bytes) -> Response {
        let charged = Charged { _charge: self.session.memory().charge_computed_response(bytes.len()), bytes };
        ([(CONTENT_TYPE, content_type)], Bytes::from_owner(charged)).into_response()
    }
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
