//! Counts the keys that occur more than once, in bounded memory. Does no I/O.
//!
//! The count is exact while the digests of all keys fit. Whenever they do not, the sample of keys is halved by digest,
//! and each later repeat counts double. So a large file's few repeats may be missed, but none is invented.

use rustc_hash::FxHashSet;
use xxhash_rust::xxh3::xxh3_64;

/// The number of digests that a hash table of 9 MiB holds.
const EXACT_KEYS: usize = 900_000;
/// The bit of a stored digest that says that its key has been counted.
const COUNTED: u64 = 1;
/// The key in the warning is cut to this size.
const SHOWN_BYTES: usize = 64;

/// The repeated keys of one input.
pub struct Repeats {
    sample: FxHashSet<u64>,
    capacity: usize,
    /// The sample holds the digests with at least this many leading zeros.
    halvings: u32,
    keys: u64,
    /// The line and the key of the first repeat found.
    first: Option<(u64, String)>,
}

impl Default for Repeats {
    fn default() -> Self {
        Self::new(EXACT_KEYS)
    }
}

impl Repeats {
    fn new(capacity: usize) -> Self {
        Self { sample: FxHashSet::default(), capacity, halvings: 0, keys: 0, first: None }
    }

    /// Adds the key of the next row.
    pub fn add(&mut self, line: u64, key: &[u8]) {
        let digest = xxh3_64(key) & !COUNTED;
        if digest.leading_zeros() < self.halvings || self.sample.contains(&(digest | COUNTED)) {
            return;
        }
        if !self.sample.insert(digest) {
            self.sample.remove(&digest);
            self.sample.insert(digest | COUNTED);
            self.keys = self.keys.saturating_add(1 << self.halvings);
            let (shown, rest) = key.split_at(key.len().min(SHOWN_BYTES));
            let ellipsis = if rest.is_empty() { "" } else { "..." };
            self.first.get_or_insert_with(|| (line, drover_types::escape(shown) + ellipsis));
        }
        while self.sample.len() > self.capacity {
            self.halvings += 1;
            // `retain` would leave tombstones, which make the table grow.
            let kept: Vec<u64> = self.sample.drain().filter(|digest| digest.leading_zeros() >= self.halvings).collect();
            self.sample.extend(kept);
        }
    }

    /// Describes the repeats, if any were found.
    pub fn warning(&self) -> Option<String> {
        let (line, key) = self.first.as_ref()?;
        let keys = self.keys;
        let about = if self.halvings > 0 { "about " } else { "" };
        Some(format!(
            "line {line}: the key {key} is repeated; {about}{keys} key(s) repeat, and the last row of each wins"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(keys: impl IntoIterator<Item = u32>) -> Repeats {
        let mut repeats = Repeats::new(1_000);
        for (line, key) in (1..).zip(keys) {
            repeats.add(line, key.to_string().as_bytes());
            assert!(repeats.sample.len() <= 1_000);
        }
        repeats
    }

    #[test]
    fn repeats_are_counted_exactly_and_then_estimated() {
        let exact = counted((0..1_000).chain([7, 7, 8])).warning().unwrap();
        assert!(exact.starts_with("line 1001: the key 7 is repeated; 2 key(s)"), "{exact}");
        assert_eq!(counted(0..50_000).warning(), None);
        let estimate = counted((0..50_000).chain(0..20_000));
        assert!((16_000..24_000).contains(&estimate.keys), "{}", estimate.keys);
        assert!(estimate.warning().unwrap().contains("about"));
    }
}
