//! Refuses the timestamps that the old cluster may have issued without the survivors.
//!
//! Disks that were restored from snapshots look intact, although the cluster went on after them. A client that has seen
//! those later writes holds a timestamp above all that the survivors know.

use drover_catalog::keyspace::Keyspaces;
use drover_catalog::lineage::Break;
use drover_catalog::{Version, features, legacy};
use drover_types::Timestamp;

use super::evidence::Evidence;

/// Adds a break of all keys for the time between `issued_until` and `ceiling`.
///
/// A cluster that may roll back gets what its version can store: at 0.8 a break of all earlier time, and below that
/// none. Without a catalog, the nodes' own release decides the version.
pub fn add(evidence: &Evidence, mut map: Keyspaces, issued_until: Timestamp, ceiling: Timestamp) -> Keyspaces {
    let version = evidence.catalog.and_then(|catalog| catalog.cluster_version);
    let allows = |feature: Version| version.is_none_or(|(major, minor)| Version::new(major, minor) >= feature);
    if !allows(legacy::LINEAGES) {
        return map;
    }
    if map.version().0 == 0 {
        map = Keyspaces::new(evidence.next_version(), None, false, []);
    }
    let readable_until = allows(features::BOUNDED_BREAKS).then_some(issued_until);
    let mut breaks = map.breaks().to_vec();
    // A pending break takes effect after the ceiling, and the breaks must stay in order.
    let index = breaks.partition_point(|one| !one.is_pending());
    breaks.insert(index, Break { readable_until, ..Break::of_all_keys(map.version(), ceiling) });
    map.with_breaks(breaks)
}
