//! The chunks of one store. Scans add them, and writes keep them current.
//!
//! A full cache refuses new chunks until others fall idle. If it evicted the least recently used one, repeated scans of
//! more keys than fit would never hit.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_types::KeyFamily;

use super::chunk::{CHUNK_ROWS, Chunk, Row};
use super::pool::Share;
use super::{Sequence, VersionHead};
use crate::bounds::PhysicalRange;
use crate::error::StoreError;
use crate::gc::EffectiveRules;
use crate::scan::{RowPrefix, split};

/// Scans fill the pool this far. The rest is for the keys that writes add.
const FILL_PERCENT: usize = 90;
/// How long a chunk lasts without a scan, and how long in a full pool.
const MAX_IDLE: Duration = Duration::from_secs(3_600);
const MAX_IDLE_IF_FULL: Duration = Duration::from_secs(180);

struct Cached {
    /// A write copies a chunk that a scan is reading.
    chunk: Arc<Chunk>,
    scanned: Instant,
}

pub(super) struct HeadCache {
    /// Disjoint, by lower bound.
    chunks: BTreeMap<Vec<u8>, Cached>,
    memory: Share,
}

impl HeadCache {
    pub fn new(memory: Share) -> Self {
        Self { chunks: BTreeMap::new(), memory }
    }

    /// The lowest chunk that overlaps `range`, or the highest with `reverse`.
    fn first_in(&mut self, range: &PhysicalRange, reverse: bool) -> Option<&mut Cached> {
        let before = self.chunks.range::<Vec<u8>, _>(..=&range.lower).next_back();
        let before = before.filter(|(_, cached)| cached.chunk.range.ends_after(&range.lower));
        let lower = before.map_or(&range.lower, |(lower, _)| lower).clone();
        let bounds = (Included(&lower), range.upper.as_ref().map_or(Unbounded, Excluded));
        let mut chunks = self.chunks.range_mut::<Vec<u8>, _>(bounds).map(|(_, cached)| cached);
        if reverse { chunks.next_back() } else { chunks.next() }
    }

    /// The first chunk that a scan of `range` meets.
    pub fn next(&mut self, range: &PhysicalRange, reverse: bool) -> Option<Arc<Chunk>> {
        let cached = self.first_in(range, reverse)?;
        cached.scanned = Instant::now();
        Some(Arc::clone(&cached.chunk))
    }

    /// Whether there is memory for a chunk of `range`, and no other scan has added one.
    pub fn accepts(&mut self, range: &PhysicalRange) -> bool {
        !self.memory.is_pool_above(FILL_PERCENT) && self.first_in(range, false).is_none()
    }

    pub fn insert(&mut self, chunk: Chunk, scanned: Instant) {
        self.memory.add(chunk.bytes);
        self.chunks.insert(chunk.range.lower.clone(), Cached { chunk: Arc::new(chunk), scanned });
    }

    fn take(&mut self, lower: &[u8]) -> Cached {
        let cached = self.chunks.remove(lower).expect("the caller has just found the chunk");
        self.memory.free(cached.chunk.bytes);
        cached
    }

    /// Records a stored version, if a chunk covers it.
    pub fn update(&mut self, key: &[u8], value: &[u8], sequence: Sequence) {
        let before = self.chunks.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
        let Some((lower, cached)) = before.filter(|(_, cached)| cached.chunk.range.ends_after(key)) else { return };
        let is_kept = match plain_row(key, value, sequence) {
            Ok(None) => return,
            Ok(Some(row)) => {
                self.memory.add(Arc::make_mut(&mut cached.chunk).put(row));
                !self.memory.is_pool_above(100)
            }
            // The next scan reads the row from the store, and reports it.
            Err(_) => false,
        };
        if !is_kept || cached.chunk.rows.len() >= 2 * CHUNK_ROWS {
            let lower = lower.clone();
            let Cached { chunk, scanned } = self.take(&lower);
            if is_kept {
                Arc::unwrap_or_clone(chunk).split().for_each(|half| self.insert(half, scanned));
            }
        }
    }

    /// Drops the chunks that overlap `range`.
    pub fn remove(&mut self, range: &PhysicalRange) {
        while let Some(lower) = self.first_in(range, false).map(|cached| cached.chunk.range.lower.clone()) {
            self.take(&lower);
        }
    }

    /// Drops idle chunks, and the keys that a sweep may delete.
    pub fn trim(&mut self, rules: &EffectiveRules) {
        let max_idle = if self.memory.is_pool_above(FILL_PERCENT) { MAX_IDLE_IF_FULL } else { MAX_IDLE };
        let now = Instant::now();
        let is_due = |cached: &Cached| {
            now - cached.scanned > max_idle || rules.of(&cached.chunk.range.lower) >= Some(cached.chunk.garbage_from)
        };
        let due = self.chunks.iter().filter(|(_, cached)| is_due(cached));
        for lower in due.map(|(lower, _)| lower.clone()).collect::<Vec<_>>() {
            let Cached { chunk, scanned } = self.take(&lower);
            let Chunk { range, since, mut rows, .. } = Arc::unwrap_or_clone(chunk);
            rows.retain(|row| row.head.absent_from().is_none() || rules.of(&row.prefix) < Some(row.garbage_from()));
            if let Some(chunk) = Chunk::new(range, since, rows).filter(|_| now - scanned <= max_idle) {
                self.insert(chunk, scanned);
            }
        }
    }
}

/// Decodes a stored version. Returns `None` unless its key is plain.
fn plain_row(key: &[u8], value: &[u8], sequence: Sequence) -> Result<Option<Row>, StoreError> {
    let (prefix, commit_ts) = split(key)?;
    let head = VersionHead::decode(key, value)?;
    let is_plain = RowPrefix::decode(prefix)?.family == KeyFamily::PLAIN;
    Ok(is_plain.then(|| Row { prefix: prefix.into(), commit_ts, head, sequence }))
}
