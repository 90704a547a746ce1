//! Translates a transaction into route keys.

use std::borrow::Cow;

use bytes::Bytes;
use drover_keys::{Interval, KeyMapping};
use drover_kv::{Error, Limits, Mutation, ReadSet, Reason, Reservation};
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
        if is_unchanged(layout, request) {
            return Ok(Self { request: Cow::Borrowed(request), is_pinned: false });
        }
        let (mut size, mut is_pinned) = (StoredSize::new(limits), false);
        let mut mapping_of = |location: Location<'_>| -> KeyMapping {
            let pinned = location.pinned_txn(request.start_ts);
            is_pinned |= pinned.is_some();
            pinned.unwrap_or(location.mapping)
        };
        let (mut mutations, mut reads) = (Vec::with_capacity(request.mutations.len()), ReadSet::default());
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
        Ok(Self { request: Cow::Owned(CommitRequest { mutations, reads, ..*request }), is_pinned })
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
