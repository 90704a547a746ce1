//! Finds the rows that a split should keep together, such as those of one Redis key, and those of no client.

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_types::protocols::Protocol;
use drover_types::{Interval, KeyspaceId, Marker};

/// Whether the row is the position of a feed, or one that a protocol keeps for itself, as a lease or a published message.
/// A protocol's rows sort before every name.
pub(super) fn is_internal(keyspaces: &Keyspaces, route_key: &Bytes) -> bool {
    let marker = keyspaces.marker().and_then(|marker| Marker::from_bytes(marker));
    marker.and_then(|marker| marker.decode(route_key)).is_some_and(|(id, _)| id == KeyspaceId::FEEDS)
        || served_row(keyspaces, route_key).is_some_and(|(_, key)| key[..] < b"\0\x01"[..])
}

fn served_row(keyspaces: &Keyspaces, route_key: &Bytes) -> Option<(&'static Protocol, Bytes)> {
    let (id, key) = Marker::from_bytes(keyspaces.marker()?)?.decode(route_key)?;
    Some((Protocol::named(&keyspaces.get(id.0)?.served.as_ref()?.protocol), key))
}

/// All rows of the object that `route_key` lies within, unless it is the first.
pub(super) fn around(keyspaces: &Keyspaces, route_key: &Bytes) -> Option<Interval> {
    let (protocol, key) = served_row(keyspaces, route_key)?;
    let name_bytes = protocol.unsplit_prefix_bytes(&key)?;
    (name_bytes < key.len()).then(|| Interval::prefix(route_key.slice(..Marker::OVERHEAD_BYTES + name_bytes)))
}
