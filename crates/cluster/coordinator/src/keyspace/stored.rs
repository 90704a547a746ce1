//! Translates a transaction into route keys.

use std::borrow::Cow;

use bytes::Bytes;
use drover_types::{Error, Interval, KeyMapping, Limits, Mutation, ReadSet, Reason, Reservation};
use drover_wire::CommitRequest;

use super::{Layout, Location, Span};

/// How far a request may exceed `limits.batch_bytes` once translated. Messages between nodes have room for twice this.
const MAX_GROWTH_BYTES: usize = 16 << 20;
/// The memory of a range besides its bounds. One range of the default keyspace can have thousands of spans.
const SPAN_BYTES: usize = size_of::<Interval>();

/// Bounds the size of a request in route keys.
pub(crate) struct StoredSize {
    left: usize,
}

impl StoredSize {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self { left: limits.batch_bytes.saturating_add(MAX_GROWTH_BYTES) }
    }

    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.left = self.left.checked_sub(bytes).ok_or_else(|| {
            let message = format!(
                "with the prefixes of its keyspace, the request exceeds limits.batch_bytes by more than \
                 {MAX_GROWTH_BYTES} bytes; nothing was changed; send fewer keys at a time"
            );
            Error::definite(Reason::BatchTooLarge, message)
        })?;
        Ok(())
    }
}

/// A transaction in the route keys that applied when it began.
pub(crate) struct StoredCommit<'r> {
    pub request: Cow<'r, CommitRequest>,
    /// Some of its keys have switched since. It can only report an earlier outcome.
    pub is_pinned: bool,
}

impl<'r> StoredCommit<'r> {
    pub(crate) fn new(layout: &Layout<'_>, request: &'r CommitRequest, limits: &Limits) -> Result<Self, Error> {
        let touches = |freed: &Interval| {
            let mut keys = request.mutations.iter().map(|mutation| &mutation.key).chain(&request.reads.keys);
            keys.any(|key| freed.contains(key)) || request.reads.intervals.iter().any(|read| read.overlaps(freed))
        };
        layout.check_start(request.start_ts, touches)?;
        if is_unchanged(layout, request) {
            return Ok(Self { request: Cow::Borrowed(request), is_pinned: false });
        }
        let mut size = StoredSize::new(limits);
        let mut is_pinned = false;
        let mut mapping_of = |location: Location<'_>| -> KeyMapping {
            let pinned = location.pinned_txn(request.start_ts);
            is_pinned |= pinned.is_some();
            pinned.unwrap_or(location.mapping)
        };
        let mut mutations = Vec::with_capacity(request.mutations.len());
        let mut reads = ReadSet::default();
        for Mutation { key, update } in &request.mutations {
            let location = layout.locate(key);
            location.check()?;
            let mutation = Mutation { key: mapping_of(location).route_key(key), update: update.clone() };
            size.add(mutation.payload_bytes())?;
            mutations.push(mutation);
        }
        // Reads are validated in the fallback too, because its values can expire.
        for key in &request.reads.keys {
            let location = layout.locate(key);
            location.check()?;
            for mapping in location.fallback().into_iter().chain([mapping_of(location)]) {
                let key = mapping.route_key(key);
                size.add(key.len())?;
                reads.keys.push(key);
            }
        }
        for interval in &request.reads.intervals {
            layout.check_interval(interval)?;
            let spans = layout.all_spans(interval).filter(|span| !span.location.was_refused_at(request.start_ts));
            for Span { keys, location } in spans {
                location.check_settle()?;
                for mapping in location.fallback().into_iter().chain([mapping_of(location)]) {
                    let stored = mapping.route_interval(&keys);
                    size.add(SPAN_BYTES + stored.start().len() + stored.end().as_key().map_or(0, Bytes::len))?;
                    reads.intervals.push(stored);
                }
            }
        }
        Ok(Self {
            request: Cow::Owned(CommitRequest { mutations, reads, feed_acks: Vec::new(), ..*request }),
            is_pinned,
        })
    }

    /// Adds the same transaction's part in another keyspace.
    pub(crate) fn append(&mut self, other: StoredCommit<'_>) {
        let whole = self.request.to_mut();
        let CommitRequest { mutations, reads, .. } = other.request.into_owned();
        whole.mutations.extend(mutations);
        whole.reads.keys.extend(reads.keys);
        whole.reads.intervals.extend(reads.intervals);
        self.is_pinned |= other.is_pinned;
    }
}

fn is_unchanged(layout: &Layout<'_>, request: &CommitRequest) -> bool {
    let mut keys = request.mutations.iter().map(|mutation| &mutation.key).chain(&request.reads.keys);
    layout.is_plain()
        || (keys.all(|key| layout.locate(key).is_plain())
            && request.reads.intervals.iter().all(|interval| layout.is_plain_in(interval)))
}

impl Layout<'_> {
    /// Translates a reservation, and returns whether all of it fits the limits. Ranges that do not fit are dropped,
    /// because joining them could reserve the keys of another keyspace.
    pub(crate) fn reservation(&self, wanted: &Reservation) -> (Reservation, bool) {
        let spans = wanted.intervals().iter().flat_map(|interval| self.all_spans(interval));
        let all: Vec<Interval> = spans.filter(|span| !span.location.is_refused()).map(|span| span.stored()).collect();
        let mut kept = all.len().min(Reservation::MAX_INTERVALS);
        loop {
            let stored = Reservation::new(wanted.id(), all[..kept].to_vec(), wanted.lease());
            if stored.intervals().len() == kept {
                return (stored, kept == all.len());
            }
            kept -= kept.div_ceil(8);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use drover_catalog::RouteMap;
    use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces};
    use drover_types::{CatalogVersion, KeyspaceId, Marker, Timestamp, TxnId};

    use super::*;
    use crate::RouteCache;

    /// Keyspace 1 is an alias of the longest prefix.
    fn routes() -> RouteMap {
        let alias = Keyspace::new(1, "app".to_owned(), Some(vec![b'p'; 256].into()), KeyspaceState::Alias);
        let marker = Some(Marker::new([7; 16]).as_bytes().to_vec().into());
        let keyspaces = Keyspaces::new(CatalogVersion(1), marker, true, [alias]);
        RouteMap::clone(&RouteCache::unknown().current()).with_keyspaces(Arc::new(keyspaces))
    }

    #[test]
    fn the_growth_of_a_transaction_is_bounded() {
        let routes = routes();
        let limits = Limits { batch_bytes: 1 << 20, ..Limits::default() };
        let reads = ReadSet { keys: vec!["k".into(); 70_000], intervals: Vec::new() };
        let id = TxnId([1; 16]);
        let start_ts = Timestamp::ZERO;
        let request = CommitRequest {
            id,
            number: 1,
            start_ts,
            mutations: Vec::new(),
            reads,
            feed_acks: Vec::new(),
            timeout_ms: None,
        };
        let translate = |id| StoredCommit::new(&Layout::new(&routes, KeyspaceId(id))?, &request, &limits);
        assert!(matches!(translate(0), Ok(StoredCommit { request: Cow::Borrowed(_), .. })));
        assert!(matches!(translate(1), Err(Error { reason: Reason::BatchTooLarge, .. })));
    }

    #[test]
    fn a_reservation_that_outgrows_its_limits_is_shortened_and_not_widened() {
        let routes = routes();
        let layout = Layout::new(&routes, KeyspaceId(1)).unwrap();
        for (count, expect) in [(2, true), (200, false)] {
            let ranges = (0..count).map(|n| Interval::point(format!("{n:03}"))).collect();
            let (stored, is_whole) =
                layout.reservation(&Reservation::new(TxnId([1; 16]), ranges, Reservation::MAX_LEASE));
            let reserved = ["000", "000x", "001"].map(|key| stored.contains(&layout.route_key(&key.into())));
            assert_eq!((reserved, is_whole), ([true, false, true], expect));
        }
    }
}
