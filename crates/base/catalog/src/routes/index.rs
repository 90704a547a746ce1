//! Cache-friendly binary search over keys.

use bytes::Bytes;

/// The leading bytes of sorted keys, stored contiguously. A search compares these and reads a full key only on a tie.
#[derive(Debug, Clone, Default)]
pub(super) struct KeyIndex {
    /// The common prefix of all keys.
    prefix: Bytes,
    /// The eight bytes after the prefix of each key, zero-padded. Non-decreasing.
    heads: Box<[u64]>,
}

/// Whether a search counts a key that is equal to the bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Equal {
    /// The bound is inclusive.
    Counts,
    /// The bound is exclusive.
    DoesNotCount,
}

impl KeyIndex {
    /// Builds an index over `keys`, which must be sorted.
    pub(super) fn of<'a>(keys: impl DoubleEndedIterator<Item = &'a Bytes> + Clone) -> Self {
        let (Some(first), Some(last)) = (keys.clone().next(), keys.clone().next_back()) else { return Self::default() };
        let common = first.iter().zip(last.iter()).take_while(|(a, b)| a == b).count();
        Self { prefix: first.slice(..common), heads: keys.map(|key| head(&key[common..])).collect() }
    }

    /// Counts the keys below `bound`, including an equal key if `equal` says so. `key` returns the n-th key.
    pub(super) fn count_below<'a>(&self, bound: &[u8], equal: Equal, key: impl Fn(usize) -> &'a Bytes) -> usize {
        let Some(rest) = bound.strip_prefix(self.prefix.as_ref()) else {
            return if bound < self.prefix.as_ref() { 0 } else { self.heads.len() };
        };
        let head = head(rest);
        let mut low = self.heads.partition_point(|h| *h < head);
        let mut high = low + self.heads[low..].partition_point(|h| *h == head);
        while low < high {
            let middle = low.midpoint(high);
            let key = key(middle).as_ref();
            if key < bound || (equal == Equal::Counts && key == bound) { low = middle + 1 } else { high = middle }
        }
        low
    }
}

fn head(key: &[u8]) -> u64 {
    let mut head = [0; 8];
    let length = key.len().min(8);
    head[..length].copy_from_slice(&key[..length]);
    u64::from_be_bytes(head)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        // A small alphabet and a common prefix often produce equal heads and keys that are prefixes of each other.
        let tail = proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(255)], 0..12);
        (proptest::bool::weighted(0.9), tail).prop_map(|(with, tail)| {
            let start: &[u8] = if with { b"tenant/" } else { b"" };
            [start, &tail].concat()
        })
    }

    proptest! {
        #[test]
        fn binary_search_matches_a_linear_scan(
            keys in proptest::collection::btree_set(any_key(), 0..60), bound in any_key(),
        ) {
            let keys: Vec<Bytes> = keys.into_iter().map(Bytes::from).collect();
            let index = KeyIndex::of(keys.iter());
            for bound in keys.iter().map(|key| key.to_vec()).chain([bound]) {
                let below = keys.iter().filter(|key| ***key < *bound).count();
                let up_to = keys.iter().filter(|key| ***key <= *bound).count();
                prop_assert_eq!(index.count_below(&bound, Equal::DoesNotCount, |n| &keys[n]), below);
                prop_assert_eq!(index.count_below(&bound, Equal::Counts, |n| &keys[n]), up_to);
            }
        }
    }
}
