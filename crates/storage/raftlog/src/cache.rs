//! The in-memory cache of a log's newest entries.

use std::collections::VecDeque;

use drover_rafttypes::Entry;

use crate::record::weight;

/// The cache never shrinks its capacity below this many entries.
const MIN_CAPACITY: usize = 256;

#[derive(Debug)]
struct Cached {
    entry: Entry,
    weight: usize,
    /// Sequence number of the write that stores the entry.
    write: u64,
}

/// A contiguous suffix of one group's log.
///
/// An entry is only evicted once its write is durable. Durability is tracked by write sequence number rather than log
/// index, because after a truncation an index may be rewritten while its first write is still in flight.
#[derive(Debug, Default)]
pub struct EntryCache {
    entries: VecDeque<Cached>,
    bytes: usize,
    limit_bytes: usize,
    durable_write: u64,
}

impl EntryCache {
    /// A cache that keeps up to `limit_bytes` of durable entries.
    pub fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, ..Self::default() }
    }

    /// Returns the lowest cached index.
    pub fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|cached| cached.entry.log_id.index)
    }

    /// Appends the next entry and returns its weight.
    pub fn push(&mut self, entry: Entry, write: u64) -> usize {
        debug_assert!(self.entries.back().is_none_or(|last| last.entry.log_id.index + 1 == entry.log_id.index));
        let weight = weight(&entry);
        self.bytes += weight;
        self.entries.push_back(Cached { entry, weight, write });
        weight
    }

    /// Marks writes up to `write` as durable and evicts durable entries while the cache exceeds its limit.
    pub fn written(&mut self, write: u64) {
        self.durable_write = self.durable_write.max(write);
        while self.bytes > self.limit_bytes && self.entries.front().is_some_and(|c| c.write <= self.durable_write) {
            self.pop_front();
        }
    }

    /// Drops the entries after `index`, or all entries if it is `None`.
    pub fn truncate_after(&mut self, index: Option<u64>) {
        while let Some(dropped) = self.entries.pop_back_if(|c| Some(c.entry.log_id.index) > index) {
            self.bytes -= dropped.weight;
        }
    }

    /// Drops the entries up to and including `index`.
    pub fn purge(&mut self, index: u64) {
        while self.first_index().is_some_and(|first| first <= index) {
            self.pop_front();
        }
    }

    /// Evicts durable entries up to `index`, which the caller does not expect to be read soon.
    pub fn evict(&mut self, index: u64) {
        let durable = self.durable_write;
        while self.entries.front().is_some_and(|c| c.entry.log_id.index <= index && c.write <= durable) {
            self.pop_front();
        }
        if self.entries.capacity() > MIN_CAPACITY.max(4 * self.entries.len()) {
            self.entries.shrink_to(MIN_CAPACITY.max(2 * self.entries.len()));
        }
    }

    /// Copies the entries in `start..end`, stopping once their weight reaches `max_bytes`, and returns that weight.
    /// `start` must be cached. Copies at least one entry if `start < end`.
    pub fn copy(&self, start: u64, end: u64, max_bytes: usize, into: &mut Vec<Entry>) -> usize {
        let Some(first) = self.first_index() else { return 0 };
        let from = usize::try_from(start - first).unwrap_or(usize::MAX).min(self.entries.len());
        let mut bytes = 0;
        for cached in self.entries.range(from..).take_while(|c| c.entry.log_id.index < end) {
            into.push(cached.entry.clone());
            bytes += cached.weight;
            if bytes >= max_bytes {
                break;
            }
        }
        bytes
    }

    fn pop_front(&mut self) {
        if let Some(dropped) = self.entries.pop_front() {
            self.bytes -= dropped.weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writer_tests::blank;

    /// A cache of these entries, each stored by the write with the same number.
    fn filled(limit_bytes: usize, indexes: std::ops::RangeInclusive<u64>) -> EntryCache {
        let mut cache = EntryCache::new(limit_bytes);
        indexes.for_each(|index| _ = cache.push(blank(index), index));
        cache
    }

    fn held(cache: &EntryCache) -> Vec<u64> {
        cache.entries.iter().map(|c| c.entry.log_id.index).collect()
    }

    #[test]
    fn entries_that_are_not_durable_are_never_dropped() {
        let mut cache = filled(0, 1..=4);
        cache.written(2);
        assert_eq!(held(&cache), [3, 4]);
    }

    #[test]
    fn evicting_durable_entries_frees_memory() {
        let mut cache = filled(1 << 30, 1..=50_000);
        cache.written(49_998);
        cache.evict(49_997);
        assert_eq!(held(&cache), [49_998, 49_999, 50_000]);
        assert!(cache.entries.capacity() < 1_000, "{}", cache.entries.capacity());
        cache.evict(50_000);
        assert_eq!(held(&cache), [49_999, 50_000]);
    }

    #[test]
    fn replacement_entry_stays_cached_until_its_own_write_is_durable() {
        let mut cache = EntryCache::new(0);
        cache.push(blank(1), 1);
        cache.push(blank(2), 1);
        cache.truncate_after(Some(1));
        cache.push(blank(2), 2);
        cache.written(1);
        assert_eq!(held(&cache), [2]);
    }

    #[test]
    fn a_copy_is_bounded_in_bytes_but_never_empty() {
        let cache = filled(1 << 20, 5..=9);
        let mut copied = Vec::new();
        assert_eq!(cache.copy(6, 9, 1, &mut copied), weight(&blank(6)));
        assert_eq!(copied, [blank(6)]);
        copied.clear();
        cache.copy(6, 9, usize::MAX, &mut copied);
        assert_eq!(copied, [blank(6), blank(7), blank(8)]);
    }

    #[test]
    fn purge_and_truncation_trim_the_cache() {
        let mut cache = filled(1 << 20, 1..=6);
        cache.purge(2);
        cache.truncate_after(Some(4));
        assert_eq!(held(&cache), [3, 4]);
        cache.truncate_after(None);
        assert_eq!((held(&cache), cache.bytes), (vec![], 0));
    }
}
