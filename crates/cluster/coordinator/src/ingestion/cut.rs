//! Cuts rows where their route or their location in the keyspace changes. Does no I/O.

use drover_catalog::RouteMap;
use drover_types::ingestion::{Declined, MIN_FILE_BYTES, SortedRows};
use drover_types::{CatalogVersion, Error, GroupId, Interval, KeyMapping};

use super::IngestTarget;
use crate::keyspace::{Layout, Span, within_one_route};

/// The first rows of an ingestion that one file can hold, according to one map.
pub(super) struct Cut {
    pub rows: SortedRows,
    /// The rows after them.
    pub rest: SortedRows,
    pub mapping: KeyMapping,
    /// The route keys from the first row through the last.
    pub interval: Interval,
    pub group: GroupId,
    pub version: CatalogVersion,
    /// Set if the map alone rules out a file.
    pub declined: Option<Declined>,
}

impl Cut {
    /// `all` must not be empty. Fails as a commit of the rows would under this map.
    pub fn first(routes: &RouteMap, target: IngestTarget, all: &SortedRows) -> Result<Self, Error> {
        let layout = Layout::new(routes, target.keyspace)?;
        target.sender.check(routes, target.keyspace)?;
        let whole = all.interval().expect("the caller has rows");
        let Span { keys, location } = layout.first_span(&whole, false).expect("the interval has a key");
        location.check()?;
        let routed = within_one_route(routes, &location.mapping, &keys, false);
        let mut rest = all.clone();
        let rows = rest.take_while(|row| routed.end().is_above(row.key));
        let keys = rows.interval().expect("the first row starts the span");
        layout.check_start(target.snapshot, |freed| freed.overlaps(&keys))?;
        // The fallback has rows that the primary lacks, and had those of a snapshot from before the switch.
        let is_adopting = location.fallback().is_some() || location.pinned_txn(target.snapshot).is_some();
        let declined = if is_adopting {
            Some(Declined::Moving)
        } else {
            (rows.packed_bytes() < MIN_FILE_BYTES).then_some(Declined::TooFew)
        };
        let interval = location.mapping.route_interval(&keys);
        let group = routes.route_of(interval.start()).group;
        Ok(Self { rows, rest, mapping: location.mapping, interval, group, version: routes.version(), declined })
    }
}
