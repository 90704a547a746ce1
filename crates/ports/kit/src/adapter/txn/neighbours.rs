//! Fetches the rows around those that a large transaction reads one at a time.
//!
//! A script that cleans up a backlog reads a few rows for each queue entry, and would pay a round trip for each. Those
//! rows share a prefix, so a page on either side of a miss saves later requests.

use bytes::Bytes;
use drover_types::{End, Interval};

use super::Txn;
use super::snapshot::Snapshot;
use super::writes::Rows;
use crate::adapter::Result;

/// Prefetching starts after this many cache misses. A transaction with fewer would gain little.
const MIN_MISSES: usize = 64;
const PAGE_ROWS: usize = 256;
/// The large transaction's memory divided by this is the cache's limit. By default that holds 100,000 queue entries of
/// 2 KB, which a script can then read in any order.
const CACHE_SHARE: usize = 2;
/// Prefetching stops if the cache fills up with fewer than this many reads per miss.
const MIN_READS_PER_MISS: usize = 8;

/// The statistics that decide whether to prefetch, since the cache was last emptied.
#[derive(Default)]
pub(super) struct Neighbours {
    reads: usize,
    misses: usize,
    has_failed: bool,
}

impl Txn {
    /// Prefetches a page on each side of `key` if it is not cached and misses are frequent. Call it before reading
    /// `key`.
    pub(super) async fn fetch_neighbours(&mut self, key: &Bytes) {
        let Self { neighbours, cache, writes, snapshot: Some(snapshot), large: Some(large), .. } = self else { return };
        neighbours.reads += 1;
        if cache.get(key).is_some() || writes.rows().contains_key(key) || key.len() > self.limits.key_bytes {
            return;
        }
        neighbours.misses += 1;
        if neighbours.has_failed || neighbours.misses < MIN_MISSES {
            return;
        }
        cache.max_bytes = large.memory_bytes() / CACHE_SHARE;
        if cache.is_full() {
            let has_failed = neighbours.reads < MIN_READS_PER_MISS * neighbours.misses;
            *neighbours = Neighbours { reads: 0, misses: MIN_MISSES, has_failed };
        }
        let (start, end) = cache.gap_around(key);
        let below = Interval::new(start, End::Key(key.clone())).ok();
        let above = Interval::new(key.clone(), end).ok();
        match tokio::try_join!(page(snapshot, below, true), page(snapshot, above, false)) {
            Ok((below, above)) => {
                let (pages, parts): (Vec<_>, Vec<_>) = below.into_iter().chain(above).unzip();
                cache.insert(pages.into_iter().flatten(), parts.into_iter().reduce(|low, high| low.hull(&high)));
            }
            // Stop prefetching, but do not fail: only a neighbouring row may be locked or unavailable. The read of
            // `key` reports its own errors.
            Err(_) => neighbours.has_failed = true,
        }
    }
}

async fn page(snapshot: &Snapshot, range: Option<Interval>, reverse: bool) -> Result<Option<(Rows, Interval)>> {
    let Some(range) = range else { return Ok(None) };
    snapshot.page(&range, reverse, false, PAGE_ROWS).await.map(Some)
}
