//! Sorts records in memory, with no allocation per record.
//!
//! The records lie in one array, and the sort moves only their *entries*. An entry has the record's offset and twelve
//! bytes of its key, so most comparisons do not touch the record, which would miss the CPU's cache.

use std::hint::black_box;

use crate::record::{self, Record};

/// Twelve bytes of the key, and then the offset. Records with equal keys therefore stay in their order.
type Entry = u128;

const OFFSET_BITS: u32 = u32::BITS;
const ENTRY_KEY_BYTES: usize = size_of::<Entry>() - size_of::<u32>();
/// Fewer entries are sorted by comparing their whole keys.
const MIN_ENTRIES: usize = 16;
/// Entries that are still tied after this many levels are sorted by comparing their whole keys.
const MAX_LEVELS: u32 = 4;
/// The records that are prefetched together.
const PREFETCHED_RECORDS: usize = 32;
const CACHE_LINE_BYTES: usize = 64;

#[derive(Debug)]
pub(crate) struct Buffer {
    records: Vec<u8>,
    entries: Vec<Entry>,
    max_bytes: usize,
}

impl Buffer {
    pub(crate) fn new(max_bytes: usize) -> Self {
        assert!(u32::try_from(max_bytes).is_ok(), "an offset has 32 bits");
        // Untouched capacity costs no memory, while repeated doubling leaves copies behind.
        Self { records: Vec::with_capacity(max_bytes), entries: Vec::new(), max_bytes }
    }

    /// Whether the record may be pushed. An empty buffer takes a record of any size.
    pub(crate) fn fits(&self, key: &[u8], value: &[&[u8]]) -> bool {
        let entries_bytes = (self.entries.len() + 1) * size_of::<Entry>();
        let records_bytes = self.records.len() + record::encoded_bytes(key, value);
        self.entries.is_empty() || entries_bytes + records_bytes <= self.max_bytes
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[&[u8]]) {
        self.entries.push(self.records.len() as Entry);
        record::encode(&mut self.records, key, value);
    }

    pub(crate) fn sort(&mut self) {
        sort(&self.records, &mut self.entries, MAX_LEVELS);
    }

    /// The key and the value at a position, or `None` past the end. It is fastest if the positions ascend.
    pub(crate) fn get(&self, index: usize) -> Option<(&[u8], &[u8])> {
        let entry = *self.entries.get(index)?;
        if index.is_multiple_of(PREFETCHED_RECORDS) {
            self.prefetch(index);
        }
        Some(read(&self.records, entry))
    }

    /// Loads the start of the next records. They are scattered, and only in so short a loop do their cache misses overlap.
    fn prefetch(&self, index: usize) {
        for entry in self.entries[index..].iter().take(PREFETCHED_RECORDS) {
            let offset = *entry as u32 as usize;
            black_box([self.records.get(offset).copied(), self.records.get(offset + CACHE_LINE_BYTES).copied()]);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.records.clear();
        self.entries.clear();
    }
}

fn read(records: &[u8], entry: Entry) -> (&[u8], &[u8]) {
    Record::decode(records, entry as u32 as usize).expect("the buffer has encoded the record").read(records)
}

/// Sorts entries by the twelve bytes that follow the common prefix of their keys, and then sorts each group of ties.
/// The entries must be in the order of their offsets.
fn sort(records: &[u8], entries: &mut [Entry], levels: u32) {
    let key_of = |entry: &Entry| read(records, *entry).0;
    if entries.len() < MIN_ENTRIES || levels == 0 {
        entries.sort_by_key(key_of);
        return;
    }
    let mut prefix = key_of(&entries[0]);
    for key in entries.iter().map(key_of) {
        if !key.starts_with(prefix) {
            prefix = &prefix[..std::iter::zip(prefix, key).take_while(|(one, other)| one == other).count()];
        }
    }
    for entry in entries.iter_mut() {
        let rest = &key_of(entry)[prefix.len()..];
        let length = rest.len().min(ENTRY_KEY_BYTES);
        let mut padded = [0_u8; size_of::<Entry>()];
        padded[..length].copy_from_slice(&rest[..length]);
        *entry = Entry::from_be_bytes(padded) | Entry::from(*entry as u32);
    }
    entries.sort_unstable();
    for ties in entries.chunk_by_mut(|one, other| one >> OFFSET_BITS == other >> OFFSET_BITS) {
        if ties.len() > 1 {
            sort(records, ties, levels - 1);
        }
    }
}
