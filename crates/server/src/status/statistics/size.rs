//! The sizes of a group's owned ranges, and the search for a key that halves one.

use bytes::Bytes;
use drover_types::{End, Interval, ShardId};

/// The longest key that a bisection builds. Each byte takes about ten estimates.
const MAX_BISECTED_BYTES: usize = 512;

type Estimate<'a> = &'a dyn Fn(ShardId, &Interval) -> u64;

/// Measures intervals, counting only what the group owns.
pub(super) struct Sizes<'a> {
    /// The owned intervals in key order, with their sizes.
    owned: Vec<(ShardId, &'a Interval, u64)>,
    estimate: Estimate<'a>,
}

impl<'a> Sizes<'a> {
    pub fn new(owned: impl Iterator<Item = (ShardId, &'a Interval)>, estimate: Estimate<'a>) -> Self {
        Self { owned: owned.map(|(shard, interval)| (shard, interval, estimate(shard, interval))).collect(), estimate }
    }

    pub fn owns_part_of(&self, interval: &Interval) -> bool {
        self.overlapping(interval).next().is_some()
    }

    /// The size of `interval`. Takes at most two estimates, for its ends.
    pub fn bytes(&self, interval: &Interval) -> u64 {
        let parts = self.overlapping(interval).filter_map(|(shard, owned, bytes)| match interval.covers(owned) {
            true => Some(bytes),
            false => Some((self.estimate)(shard, &owned.intersection(interval)?)),
        });
        parts.sum()
    }

    /// The size of the part of `interval` below `key`.
    pub fn below(&self, interval: &Interval, key: &Bytes) -> u64 {
        let end = End::Key(key.clone()).min(interval.end().clone());
        Interval::new(interval.start().clone(), end).map_or(0, |part| self.bytes(&part))
    }

    /// A key that leaves at least a quarter of the interval's `bytes` on each side. The search fixes one key byte
    /// after another until it is within 5% of the middle, so it reads no rows and finds a short key.
    pub fn middle(&self, interval: &Interval, bytes: u64, max_key_bytes: usize) -> Option<Bytes> {
        if bytes == 0 {
            return None;
        }
        let half = bytes / 2;
        let alphabet: Vec<u8> = (0..=u8::MAX).collect();
        let mut best = None;
        let mut best_error = bytes / 4 + 1;
        let mut prefix = Bytes::new();
        while best_error > bytes / 20 && prefix.len() < max_key_bytes.min(MAX_BISECTED_BYTES) {
            let extended = |byte: &u8| Bytes::from([prefix.as_ref(), &[*byte]].concat());
            let (lower, upper) =
                alphabet.split_at(alphabet.partition_point(|byte| self.below(interval, &extended(byte)) <= half));
            for key in lower.last().into_iter().chain(upper.first()).map(extended) {
                let error = self.below(interval, &key).abs_diff(half);
                if error < best_error {
                    best = Some(key);
                    best_error = error;
                }
            }
            // If every extension is past the middle, the versions of the key `prefix` span it.
            let Some(byte) = lower.last() else { break };
            prefix = extended(byte);
        }
        best
    }

    fn overlapping(&self, interval: &Interval) -> impl Iterator<Item = (ShardId, &'a Interval, u64)> {
        let first = self.owned.partition_point(|(_, owned, _)| !owned.end().is_above(interval.start()));
        self.owned[first..].iter().copied().take_while(|(_, owned, _)| owned.overlaps(interval))
    }
}
