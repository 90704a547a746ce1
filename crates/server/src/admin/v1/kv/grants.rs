//! The keys that the caller may use, so that the console offers nothing else.

use axum::Json;
use drover_catalog::keyspace::KeyspaceState;
use drover_report::json::Key;
use drover_types::protocols::Protocol;
use drover_types::{Interval, KeyspaceId};
use serde::Serialize;
use utoipa::ToSchema;

use super::DEFAULT_KEYSPACE;
use crate::admin::call::Call;
use crate::admin::error::Reply;
use crate::services::objects::views;

#[derive(Serialize, ToSchema)]
pub struct Grants {
    /// Only those in which the caller has a grant.
    keyspaces: Vec<KeyspaceGrants>,
}

#[derive(Serialize, ToSchema)]
struct KeyspaceGrants {
    name: String,
    /// The protocol whose rows the keyspace holds, such as `redis`.
    protocol: Option<String>,
    /// What usually stands between the parts of a key.
    separator: &'static str,
    /// Whether `/v1/objects` shows its data.
    has_objects: bool,
    /// Whether those objects have items, as tables do.
    has_items: bool,
    readable: Vec<KeyRange>,
    writable: Vec<KeyRange>,
}

/// The keys from `start` up to `end`, which is excluded. A null `end` is unbounded.
#[derive(Serialize, ToSchema)]
struct KeyRange {
    start: Key,
    end: Option<Key>,
}

/// List the key ranges that the caller's grants cover
#[utoipa::path(get, path = "/v1/kv/grants", responses((status = OK, body = Grants)))]
pub async fn get_grants(call: Call) -> Reply<Grants> {
    let permissions = call.session.caller().refreshed_permissions().await?;
    let map = call.coordinator().routes().current();
    let named = map.keyspaces().iter().filter(|one| one.state != KeyspaceState::Dropping);
    let named = named.map(|one| (KeyspaceId(one.id), one.name.as_str(), one.served.as_ref()));
    let range =
        |keys: Interval| KeyRange { start: Key(keys.start().clone()), end: keys.end().as_key().cloned().map(Key) };
    let all = [(KeyspaceId::DEFAULT, DEFAULT_KEYSPACE, None)].into_iter().chain(named).map(|(id, name, served)| {
        let rights = permissions.keys.of(id);
        let [readable, writable] =
            [&rights.read, &rights.write].map(|keys| keys.clip(&Interval::all()).map(range).collect());
        let protocol = Protocol::of(served.map(|served| served.protocol.as_str()));
        let view = views().find(|(known, _)| *known == protocol);
        KeyspaceGrants {
            name: name.to_owned(),
            protocol: served.map(|served| served.protocol.clone()),
            separator: protocol.separator,
            has_objects: view.is_some(),
            has_items: view.is_some_and(|(_, view)| view.has_items()),
            readable,
            writable,
        }
    });
    Ok(Json(Grants { keyspaces: all.filter(|one| !(one.readable.is_empty() && one.writable.is_empty())).collect() }))
}
