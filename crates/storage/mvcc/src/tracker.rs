//! A tracker lists, in log order, the rows written to a moving interval since the move was armed.
//!
//! ```text
//! shard (8, BE) | job (8, BE) | number (8, BE)      kind (1) | key of the row without its shard
//! ```
//!
//! Every write adds an entry, even if the row is already listed. Entries hold keys but no values, so an export reads
//! each row's current value.

use bytes::Bytes;
use drover_types::{Interval, JobId, ShardId};

use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::row::{RowChecksum, RowKind};

/// Length of a tracker key: shard, job and sequence number.
const KEY_BYTES: usize = 24;

/// The interval that a job tracks, and the tracker's running totals.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tracking {
    /// The job that owns the tracker.
    pub job: JobId,
    /// Physical keyspace of the interval.
    pub shard: ShardId,
    /// The tracked interval of route keys.
    pub interval: Interval,
    /// Number of entries so far, which is also the next entry's sequence number.
    pub rows: u64,
    /// Total size of the tracked keys and values at the time they were written.
    pub bytes: u64,
    /// Checksum delta of the tracked writes: the new rows minus the rows they replaced.
    pub change: RowChecksum,
}

impl Tracking {
    /// Whether writes to this route key are tracked.
    pub fn covers(&self, shard: ShardId, route_key: &[u8]) -> bool {
        self.shard == shard && self.interval.contains(route_key)
    }
}

/// Returns the key of entry `number` in a job's tracker.
pub(crate) fn tracker_key(shard: ShardId, job: JobId, number: u64) -> Vec<u8> {
    [shard.0.to_be_bytes(), job.0.to_be_bytes(), number.to_be_bytes()].concat()
}

/// Returns the range of a job's tracker entries starting at `number`.
pub(crate) fn tracker_range(shard: ShardId, job: JobId, number: u64) -> PhysicalRange {
    PhysicalRange {
        lower: tracker_key(shard, job, number),
        // Job ids never reach `u64::MAX`, because the catalog counts up from one.
        upper: Some(tracker_key(shard, JobId(job.0.saturating_add(1)), 0)),
    }
}

/// Encodes the value of a tracker entry.
pub(crate) fn encode_entry(kind: RowKind, key: &[u8]) -> Bytes {
    [&[kind.tag()], key].concat().into()
}

/// Decodes a tracker entry into its sequence number and the row's kind and key.
pub(crate) fn decode_entry<'v>(key: &[u8], value: &'v [u8]) -> Result<(u64, RowKind, &'v [u8]), StoreError> {
    let bad = |reason: &str| StoreError::bad_row(Family::Tracker.name(), key, reason);
    let number = key.last_chunk().filter(|_| key.len() == KEY_BYTES).ok_or_else(|| bad("invalid key length"))?;
    let number = u64::from_be_bytes(*number);
    // Readers resume at `number + 1`, which must not overflow.
    if number == u64::MAX {
        return Err(bad("sequence number out of range"));
    }
    let (tag, row) = value.split_first().ok_or_else(|| bad("empty tracker entry"))?;
    let kind = RowKind::from_tag(*tag).ok_or_else(|| bad("unknown row kind"))?;
    Ok((number, kind, row))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_bytes_and_order() {
        let key = tracker_key(ShardId(1), JobId(2), 3);
        assert_eq!(key, [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3]);
        let entry = encode_entry(RowKind::Record, b"row");
        assert_eq!(&entry[..], b"\x02row");
        assert_eq!(decode_entry(&key, &entry).unwrap(), (3, RowKind::Record, &b"row"[..]));
        let range = tracker_range(ShardId(1), JobId(2), 3);
        assert!(range.lower <= key && range.ends_after(&tracker_key(ShardId(1), JobId(2), u64::MAX)));
        assert!(!range.ends_after(&tracker_key(ShardId(1), JobId(3), 0)));
    }

    #[test]
    fn damaged_entries_are_corruption() {
        let key = tracker_key(ShardId(1), JobId(2), 3);
        let last = tracker_key(ShardId(1), JobId(2), u64::MAX);
        let longer = [&key[..], b"\0"].concat();
        for (key, value) in [
            (&key[..], &b""[..]),
            (&key, b"\x07row"),
            (b"short", b"\x01row"),
            (&longer, b"\x01row"),
            (&last, b"\x01row"),
        ] {
            assert!(matches!(decode_entry(key, value), Err(StoreError::BadRow { .. })), "{key:?} {value:?}");
        }
    }

    proptest! {
        #[test]
        fn entries_round_trip(shard: u64, job: u64, number in 0..u64::MAX, tag in 1u8..=2, row: Vec<u8>) {
            let kind = RowKind::from_tag(tag).unwrap();
            let key = tracker_key(ShardId(shard), JobId(job), number);
            let entry = encode_entry(kind, &row);
            prop_assert_eq!(decode_entry(&key, &entry).unwrap(), (number, kind, &row[..]));
        }

        #[test]
        fn arbitrary_entries_never_panic_and_decode_unambiguously(
            key in proptest::collection::vec(any::<u8>(), 22..26),
            value in proptest::collection::vec(0u8..4, 0..4),
        ) {
            if let Ok((number, kind, row)) = decode_entry(&key, &value) {
                prop_assert_eq!(&key[16..], number.to_be_bytes());
                prop_assert_eq!(&encode_entry(kind, row)[..], &value[..]);
            }
        }
    }
}
