//! Derives expiry events, which no node sends because an expiry writes nothing.
//!
//! A value has expired once the resolved timestamp reaches its `expire_at` and no event has replaced it before that. No
//! clock is involved, so a renewal that arrives late cannot cause a false expiry.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{Timestamp, Versioned};

use super::{EventKind, WatchBatch, WatchEvent};

/// The live keys that have a TTL.
#[derive(Debug)]
pub(super) struct Expiries {
    keeps_values: bool,
    by_key: HashMap<Bytes, Timestamp>,
    by_time: BTreeMap<(Timestamp, Bytes), Option<Versioned>>,
}

impl Expiries {
    pub(super) fn new(keeps_values: bool) -> Self {
        Self { keeps_values, by_key: HashMap::new(), by_time: BTreeMap::new() }
    }

    pub(super) fn earliest(&self) -> Option<Timestamp> {
        self.by_time.first_key_value().map(|((expire_at, _), _)| *expire_at)
    }

    /// Records the current value of a key.
    pub(super) fn track(&mut self, key: &[u8], version: Option<&Versioned>) {
        if let Some((key, expire_at)) = self.by_key.remove_entry(key)
            && guards::on(Guard::WriteCancelsExpiry)
        {
            self.by_time.remove(&(expire_at, key));
        }
        if let Some(version @ Versioned { expire_at: Some(expire_at), value, .. }) = version {
            // A slice would keep its whole response in memory.
            let key = Bytes::copy_from_slice(key);
            let kept = self.keeps_values.then(|| Versioned { value: Bytes::copy_from_slice(value), ..*version });
            self.by_key.insert(key.clone(), *expire_at);
            self.by_time.insert((*expire_at, key), kept);
        }
    }

    /// Tracks the batch's writes, and inserts the expiries between them.
    pub(super) fn add_to(&mut self, batch: &mut WatchBatch) {
        for event in std::mem::take(&mut batch.events) {
            self.expire(event.timestamp, &mut batch.events);
            self.track(&event.key, event.version.as_ref());
            batch.events.push(event);
        }
        self.expire(batch.resolved_ts, &mut batch.events);
    }

    fn expire(&mut self, through: Timestamp, events: &mut Vec<WatchEvent>) {
        while let Some(entry) = self.by_time.first_entry().filter(|entry| entry.key().0 <= through) {
            let ((timestamp, key), previous) = entry.remove_entry();
            self.by_key.remove(&key);
            events.push(WatchEvent { kind: EventKind::Expire, key, timestamp, version: None, previous });
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_wire::proto::v1;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A write has a key, a distance from the previous one, a TTL (zero for none, absent for a delete), and may end
        /// a batch.
        #[test]
        fn a_value_expires_exactly_if_no_write_precedes_its_expiry(
            writes in prop::collection::vec((0..3u8, 1..3u64, prop::option::of(0..6u64), any::<bool>()), 0..30),
        ) {
            let mut expiries = Expiries::new(true);
            let mut now = 0;
            let mut written = Vec::new();
            let mut pending = Vec::new();
            let mut reported = Vec::new();
            let mut deliver = |events, resolved_ts| {
                let mut batch = WatchBatch { events, resolved_ts: Timestamp::from_raw(resolved_ts), position: None };
                expiries.add_to(&mut batch);
                assert!(batch.events.iter().all(|event| event.timestamp <= batch.resolved_ts));
                assert!(expiries.earliest().is_none_or(|at| at > batch.resolved_ts));
                reported.extend(batch.events);
            };
            for (key, distance, ttl, ends_batch) in writes {
                now += distance;
                let expire_at = ttl.map(|ttl| if ttl == 0 { 0 } else { now + ttl });
                let version = expire_at.map(|expire_at| v1::Version { value: "v".into(), commit_ts: now, expire_at });
                let event = v1::WatchEvent { key: vec![key].into(), commit_ts: now, version, previous: None };
                written.push(WatchEvent::decode(event.clone()));
                pending.push(WatchEvent::decode(event));
                if ends_batch {
                    deliver(std::mem::take(&mut pending), now);
                }
            }
            deliver(pending, now + 6);
            let mut expected = written.clone();
            for (index, WatchEvent { key, version, .. }) in written.iter().cloned().enumerate() {
                if let Some(timestamp) = version.as_ref().and_then(|version| version.expire_at)
                    && !written[index + 1..].iter().any(|later| later.key == key && later.timestamp < timestamp)
                {
                    let kind = EventKind::Expire;
                    expected.push(WatchEvent { kind, key, timestamp, version: None, previous: version });
                }
            }
            expected.sort_by_key(|event| (event.timestamp, event.kind != EventKind::Expire, event.key.clone()));
            prop_assert_eq!(reported, expected);
            prop_assert!(expiries.by_key.is_empty());
        }
    }
}
