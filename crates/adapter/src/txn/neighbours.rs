//! Fetches the rows around those that a large transaction reads one at a time.
//!
//! A script that cleans up a backlog reads a few rows for each job, and would pay a round trip for each. Those rows share
//! a prefix, so a page on either side of a miss saves later requests.

use bytes::Bytes;
use drover_keys::{End, Interval};

use super::Txn;
use super::snapshot::Snapshot;
use super::writes::Rows;
use crate::Result;

/// A transaction with fewer misses gains little.
const MIN_MISSES: usize = 64;
const PAGE_ROWS: usize = 256;
/// The cache may take this fraction of the memory. By default, that holds 100,000 jobs of 2 KB, to be read in any order.
const CACHE_SHARE: usize = 2;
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
        let (below, above) = (Interval::new(start, End::Key(key.clone())).ok(), Interval::new(key.clone(), end).ok());
        match tokio::try_join!(page(snapshot, below, true), page(snapshot, above, false)) {
            Ok((below, above)) => {
                let (pages, parts): (Vec<_>, Vec<_>) = below.into_iter().chain(above).unzip();
                cache.insert(pages.into_iter().flatten(), parts.into_iter().reduce(|low, high| low.hull(&high)));
            }
            // A neighbour may be locked, or in an unavailable group. The read itself reports its own failure.
            Err(_) => neighbours.has_failed = true,
        }
    }
}

async fn page(snapshot: &Snapshot, range: Option<Interval>, reverse: bool) -> Result<Option<(Rows, Interval)>> {
    let Some(range) = range else { return Ok(None) };
    snapshot.page(&range, reverse, false, PAGE_ROWS).await.map(Some)
}
