//! A digest of a store that is independent of garbage collection progress.
//!
//! The digest is the sum, modulo 2^128, of one XXH3-128 hash per row over
//! `family (1) | key length (4, BE) | key | value`. A sum is independent of row order and can be updated one row at a
//! time. It detects accidental divergence between replicas but does not protect against an adversary.
//!
//! A digest can end after any row, and continue at a later snapshot. Its cursor is `part (1) | key` of that row, where
//! the parts are data, locks, records, trackers, the catalog and then each control row, counted from zero.

use drover_types::{Interval, ShardId, Timestamp};
use xxhash_rust::xxh3::xxh3_128;

use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::kept::KeptHistory;
use crate::meta::{KEPT_KEY, MetaKey};
use crate::retention::{Rank, Ranker, SafePoints};
use crate::scan::{split, version_key};
use crate::value::is_absent_at;
use crate::view::{Caching, View};

/// An interval in which the digest ignores the versions that are collectable at `safe_point`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DigestScope {
    /// Physical keyspace.
    pub shard: ShardId,
    /// Interval of route keys.
    pub interval: Interval,
    /// Must be at or above every safe point that any replica has used for garbage collection.
    pub safe_point: Timestamp,
}

/// Digest of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Digest {
    /// Sum of the rows' hashes.
    pub hash: u128,
    /// Number of rows hashed.
    pub rows: u64,
}

/// Accumulates row hashes into a digest.
#[derive(Default)]
struct DigestBuilder {
    digest: Digest,
    buffer: Vec<u8>,
}

impl DigestBuilder {
    fn add(&mut self, family: u8, key: &[u8], value: &[u8]) {
        self.buffer.clear();
        self.buffer.push(family);
        // Keys are far below 4 GiB: requests are limited to a few KiB.
        self.buffer.extend_from_slice(&(key.len() as u32).to_be_bytes());
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        self.digest.hash = self.digest.hash.wrapping_add(xxh3_128(&self.buffer));
        self.digest.rows += 1;
    }
}

/// Column family tags in the hash input.
const DATA: u8 = 1;
const LOCKS: u8 = 2;
const RECORDS: u8 = 3;
const META: u8 = 4;
const TRACKER: u8 = 5;

/// Visiting a row costs about as much as reading this many bytes.
const ROW_COST_BYTES: usize = 256;

/// See [`crate::StoreSnapshot::digest_span`].
pub(crate) fn compute(
    view: &View<'_>,
    scopes: &[DigestScope],
    kept: &KeptHistory,
    meta: &[MetaKey],
    cursor: &[u8],
    mut budget: usize,
    on_pinned: &mut dyn FnMut(),
) -> Result<(Digest, Vec<u8>), StoreError> {
    let safe_points = SafePoints::new(scopes.iter().map(|s| (s.shard, &s.interval, s.safe_point)), kept);
    let mut ranker = Ranker::default();
    let mut builder = DigestBuilder::default();
    let (first, mut after) = cursor.split_first().unwrap_or((&0, &[]));
    for (part, (family, tag, range)) in parts(meta).enumerate().skip(usize::from(*first)) {
        let mut rows = view.rows(family, &range, Caching::Bypass);
        let mut start = after.max(range.lower.as_slice()).to_vec();
        if family == Family::Data {
            on_pinned();
            // The safe point may have passed the cursor. The ranker must then see the version that supersedes the rest.
            if let Ok((prefix, commit_ts)) = split(after) {
                start = version_key(prefix, commit_ts.max(safe_points.of(prefix).unwrap_or(commit_ts)));
            }
        }
        rows.seek(&start);
        while let Some((key, value)) = rows.item() {
            let is_retained = family != Family::Data || {
                let (prefix, commit_ts) = split(key)?;
                match ranker.rank(prefix, commit_ts, |prefix| safe_points.of(prefix)) {
                    Rank::Live => true,
                    Rank::Base(safe_point) => !is_absent_at(value, safe_point),
                    Rank::Superseded => false,
                }
            };
            // Garbage is not charged to the budget, so that all replicas end at the same row.
            if is_retained && key > after {
                builder.add(tag, key, value);
                budget = budget.saturating_sub(ROW_COST_BYTES + key.len() + value.len());
                if budget == 0 {
                    return Ok((builder.digest, [&[part as u8][..], key].concat()));
                }
            }
            rows.next();
        }
        rows.status()?;
        after = &[];
    }
    Ok((builder.digest, Vec::new()))
}

/// The ranges that hold replicated rows, each with its tag.
fn parts(meta: &[MetaKey]) -> impl Iterator<Item = (Family, u8, PhysicalRange)> {
    let whole = [(Family::Data, DATA), (Family::Locks, LOCKS), (Family::Records, RECORDS), (Family::Tracker, TRACKER)];
    let only = |key: Vec<u8>| PhysicalRange { upper: Some([&key[..], &[0]].concat()), lower: key };
    let control = meta.iter().map(|key| key.to_bytes()).chain([KEPT_KEY.to_vec()]).map(only);
    let in_meta = [PhysicalRange::catalog()].into_iter().chain(control).map(|range| (Family::Meta, META, range));
    whole.into_iter().map(|(family, tag)| (family, tag, PhysicalRange::ALL)).chain(in_meta)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_digest_of_one_row() {
        let mut builder = DigestBuilder::default();
        builder.add(DATA, b"key", b"value");
        assert_eq!(builder.digest, Digest { hash: xxh3_128(b"\x01\0\0\0\x03keyvalue"), rows: 1 });
        assert_eq!(format!("{:032x}", builder.digest.hash), "9e632f348f38c449e7f07867ed3897ed");
    }

    #[test]
    fn digest_depends_on_the_key_value_boundary_but_not_on_row_order() {
        let digest = |rows: &[(&[u8], &[u8])]| {
            let mut builder = DigestBuilder::default();
            for (key, value) in rows {
                builder.add(DATA, key, value);
            }
            builder.digest
        };
        assert_ne!(digest(&[(b"ab", b"c")]), digest(&[(b"a", b"bc")]));
        assert_eq!(digest(&[(b"a", b"1"), (b"b", b"2")]), digest(&[(b"b", b"2"), (b"a", b"1")]));
    }
}
