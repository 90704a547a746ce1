//! Fetches the rows around those that a large transaction reads one at a time.
//!
//! A script that cleans up a backlog reads a few rows for each job, and would pay a round trip for each. Those rows share
//! a prefix, so a page on either side of a miss saves later requests.

use bytes::Bytes;
use drover_keys::{End, Interval};

use super::Txn;

/// A transaction with fewer misses gains little.
const MIN_MISSES: usize = 64;
const PAGE_ROWS: usize = 128;
/// Enough for about 100,000 jobs in any order.
const CACHE_BYTES: usize = 64 << 20;
/// The pages are worth their cost if they serve this many reads for each miss.
const MIN_READS_PER_MISS: usize = 8;

/// The reads since the cache was last emptied.
#[derive(Default)]
pub(super) struct Neighbours {
    reads: usize,
    misses: usize,
    has_failed: bool,
}

impl Txn {
    /// Called before `key` is read.
    pub(super) async fn fetch_neighbours(&mut self, key: &Bytes) {
        let Self { neighbours, cache, writes, snapshot: Some(snapshot), .. } = self else { return };
        neighbours.reads += 1;
        if cache.get(key).is_some() || writes.rows().contains_key(key) || key.len() > self.limits.key_bytes {
            return;
        }
        neighbours.misses += 1;
        if neighbours.has_failed || neighbours.misses < MIN_MISSES {
            return;
        }
        cache.max_bytes = CACHE_BYTES;
        if cache.is_full() {
            let has_failed = neighbours.reads < MIN_READS_PER_MISS * neighbours.misses;
            *neighbours = Neighbours { reads: 0, misses: MIN_MISSES, has_failed };
        }
        let bounds = (Interval::new(Bytes::new(), End::Key(key.clone())), Interval::new(key.clone(), End::Unbounded));
        let (Ok(below), Ok(above)) = bounds else { return };
        let pages = (snapshot.page(&below, true, false, PAGE_ROWS), snapshot.page(&above, false, false, PAGE_ROWS));
        match tokio::try_join!(pages.0, pages.1) {
            Ok(((low, below), (high, above))) => cache.insert(low.into_iter().chain(high), Some(below.hull(&above))),
            // A neighbour may be locked, or in an unavailable group. The read itself reports its own failure.
            Err(_) => neighbours.has_failed = true,
        }
    }
}
