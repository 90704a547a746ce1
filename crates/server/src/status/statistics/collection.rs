//! Finds the rows that a split should keep together, such as those of one Redis key.

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_keys::{Interval, Marker};
use drover_protocols::Protocol;

/// All rows of the object that `route_key` lies within, unless it is the first.
pub(super) fn around(keyspaces: &Keyspaces, route_key: &Bytes) -> Option<Interval> {
    let (id, key) = Marker::from_bytes(keyspaces.marker()?)?.decode(route_key)?;
    let name_bytes = Protocol::named(&keyspaces.get(id.0)?.served.as_ref()?.protocol).unsplit_prefix_bytes(&key)?;
    (name_bytes < key.len()).then(|| Interval::prefix(route_key.slice(..Marker::OVERHEAD_BYTES + name_bytes)))
}
