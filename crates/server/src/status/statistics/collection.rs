//! Finds the rows that belong to one Redis key or SQS queue. Each of its writes uses its first row, so a split
//! between them divides no load and makes commits two-phase.

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_keys::{Interval, Marker, memcomparable};

/// All rows of the key or queue that `route_key` lies within, unless it is the first.
pub(super) fn around(keyspaces: &Keyspaces, route_key: &Bytes) -> Option<Interval> {
    let (id, key) = Marker::from_bytes(keyspaces.marker()?)?.decode(route_key)?;
    keyspaces.get(id.0)?.served.as_ref().filter(|served| matches!(served.protocol.as_str(), "redis" | "sqs"))?;
    let (_, name_bytes) = memcomparable::decode(&key).ok()?;
    (name_bytes < key.len()).then(|| Interval::prefix(route_key.slice(..Marker::OVERHEAD_BYTES + name_bytes)))
}
