//! Keyspaces in the requests and responses of `drover.v1.Distribution`.

use std::time::Instant;

use drover_catalog::RouteMap;
use drover_catalog::keyspace::Keyspace;
use drover_coordinator::keyspace::Layout;
use drover_front::{Front, Permissions};
use drover_types::{Error, Interval, KeyMapping, KeyspaceId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::start_split_migration_request::What;
use drover_wire::{decode_key_range, encode_key_range};

use super::status::location;

/// Maps the keys of a route request to route keys. Without a keyspace, they already are route keys.
pub fn mapping_in(map: &RouteMap, keyspace_id: u32) -> Result<KeyMapping, Error> {
    if keyspace_id == 0 {
        return Ok(KeyMapping::default());
    }
    let spans = Layout::new(map, KeyspaceId(keyspace_id))?.spans(&Interval::all())?;
    Ok(spans.first().expect("a named keyspace is one span").location.mapping.clone())
}

/// Like [`mapping_in`], by a map that is at least as new as any version that the caller expects.
pub async fn mapping(front: &Front, keyspace_id: u32, deadline: Instant) -> Result<KeyMapping, Error> {
    if keyspace_id == 0 {
        return Ok(KeyMapping::default());
    }
    mapping_in(&*front.coordinator().confirmed_routes(deadline).await?, keyspace_id)
}

/// Converts what a move names to route keys.
pub async fn translate_move(
    front: &Front,
    request: &mut v1::StartSplitMigrationRequest,
    deadline: Instant,
) -> Result<(), Error> {
    if request.keyspace_id == 0 {
        return Ok(());
    }
    let mapping = mapping(front, request.keyspace_id, deadline).await?;
    match &mut request.what {
        Some(What::SplitKey(key)) => *key = mapping.route_key(key),
        Some(What::Range(range)) => {
            *range = encode_key_range(&mapping.route_interval(&decode_key_range(Some(range.clone()))?))
        }
        None => {}
    }
    Ok(())
}

/// The keyspaces of a route listing.
pub fn locations(map: &RouteMap, permissions: &Permissions) -> Vec<v1::Keyspace> {
    let visible = map.keyspaces().iter().filter(|keyspace| is_visible(keyspace, map, permissions));
    visible.map(|keyspace| location(keyspace, map.keyspaces())).collect()
}

/// Whether the caller may see any key of a keyspace.
pub(super) fn is_visible(keyspace: &Keyspace, map: &RouteMap, permissions: &Permissions) -> bool {
    let sees = |keys: Interval| {
        map.intersecting(&keys)
            .flat_map(|route| permissions.visible_parts(route))
            .any(|part| part.interval.overlaps(&keys))
    };
    permissions.sees_all_routes()
        || keyspace.fallback().into_iter().chain(map.keyspaces().primary(keyspace.id)).any(sees)
}
