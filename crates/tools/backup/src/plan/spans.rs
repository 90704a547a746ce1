//! Chooses the keys that divide a backup into spans of similar size.
//!
//! The grant `backup` gives no sizes, and counting the rows would read them twice. So the driver bisects the keys into
//! *cells*, and reads only the first rows and the last key of each. The size of a cell is extrapolated from the density
//! of those rows. A wrong estimate costs speed only: any ascending keys divide a range correctly.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use drover_client::Interval;

use crate::Row;

/// Limits the requests before a backup starts, and the spans that a job has in addition to those of its routes.
pub const MAX_BISECTIONS: usize = 128;
/// A sample has at least this many rows, however large they are.
pub const MIN_SAMPLE_ROWS: usize = 4;
/// Keeps the job small in the catalog.
const MAX_SPLIT_BYTES: usize = 512;
/// How many rows at the end of a sample give its density.
const TAIL_ROWS: usize = 64;

/// A summary of the first rows of a cell.
#[derive(Debug, Clone)]
pub struct Sample {
    bytes: u64,
    row_bytes: f64,
    /// Its last keys, ascending. Never empty.
    tail: Vec<Bytes>,
}

impl Sample {
    /// Returns `None` if there are no rows.
    pub fn of(rows: &[Row]) -> Option<Self> {
        let bytes: u64 = rows.iter().map(|row| row.size() as u64).sum();
        // Copy the keys. A slice would keep its whole page in memory.
        let tail = rows[rows.len().saturating_sub(TAIL_ROWS)..].iter().map(|row| Bytes::copy_from_slice(&row.key));
        (!rows.is_empty()).then(|| Self { bytes, row_bytes: bytes as f64 / rows.len() as f64, tail: tail.collect() })
    }

    fn last(&self) -> &Bytes {
        self.tail.last().expect("a sample has rows")
    }

    /// The size of the rows up to `last_key`, if those after the sample are as dense as its end. Keys count as
    /// fractions whose digits are their [`alphabet`], because decimal keys, for example, use only ten of the 256.
    fn extrapolate(&self, last_key: &[u8]) -> u64 {
        // Use only the keys with the prefix that all remaining keys have. Earlier ones may belong to another table.
        let (prefix, last_key) = last_key.split_at(shared_bytes(self.last(), last_key));
        let keys: Vec<&[u8]> = self.tail.iter().filter_map(|key| key.strip_prefix(prefix)).collect();
        let alphabet = alphabet(keys.iter().copied().flatten().chain(last_key).copied().collect());
        let base = alphabet.len().max(2) as f64;
        let digit = |key: &[u8], at: usize| key.get(at).map_or(0, |byte| alphabet.range(..*byte).count()) as f64;
        let distance = |from: &[u8], to: &[u8]| {
            let positions = (0..from.len().max(to.len())).rev();
            positions.fold(0.0, |sum: f64, at| (sum + digit(to, at) - digit(from, at)) / base)
        };
        let end = keys.len() - 1;
        let middle = end / 2;
        let covered = distance(keys[middle], keys[end]);
        if covered <= 0.0 {
            // A single key gives no density.
            return u64::MAX;
        }
        let rows = (end - middle) as f64 * distance(keys[end], last_key) / covered;
        self.bytes.saturating_add((rows * self.row_bytes) as u64)
    }
}

/// A part of a span, with an estimate of its size.
#[derive(Debug, Clone)]
pub struct Cell {
    /// The index of the span that it lies in.
    pub span: usize,
    pub keys: Interval,
    /// How many bisections led to it.
    depth: u32,
    bytes: u64,
    /// Set while it has keys beyond its sample, and can be bisected.
    bisection: Option<Bisection>,
}

/// Where to divide a cell, and what is already known about its halves.
#[derive(Debug, Clone)]
pub struct Bisection {
    pub at: Bytes,
    /// The sample of the lower half.
    pub sample: Sample,
    /// The last key of the upper half.
    pub last_key: Bytes,
}

impl Cell {
    /// A whole span that has not been measured.
    pub fn new(span: usize, keys: Interval) -> Self {
        Self { span, keys, depth: 0, bytes: 0, bisection: None }
    }

    /// One half of this cell, which has not been measured.
    pub fn half(&self, keys: Interval) -> Self {
        Self { depth: self.depth + 1, ..Self::new(self.span, keys) }
    }

    /// Estimates its size. `last_key` is `None` if the sample has all its rows.
    #[must_use]
    pub fn measured(self, sample: Option<Sample>, last_key: Option<Bytes>) -> Self {
        let Some(sample) = sample else { return self };
        let Some(last_key) = last_key.filter(|key| key > sample.last()) else {
            return Self { bytes: sample.bytes, ..self };
        };
        let bytes = sample.extrapolate(&last_key);
        let at = midpoint(sample.last(), &last_key);
        let bisection = (at.len() <= MAX_SPLIT_BYTES).then_some(Bisection { at, sample, last_key });
        Self { bytes, bisection, ..self }
    }
}

/// The cells of all spans of a job, in order of spans and keys.
#[derive(Debug)]
pub struct Cells {
    pub all: Vec<Cell>,
    /// The size to aim for.
    pub span_bytes: u64,
    /// Cells are bisected to this depth even if they seem small, because sparse first rows can hide dense ones.
    pub min_depth: u32,
}

impl Cells {
    /// Chooses the next cell to bisect, and returns its index. It is never chosen again.
    ///
    /// The largest and the shallowest cell take turns. Keys with long constant parts inflate an estimate, and such
    /// cells would otherwise get all bisections.
    pub fn next_bisection(&mut self, turn: usize) -> Option<(usize, Bisection)> {
        let is_due =
            |cell: &Cell| cell.bisection.is_some() && (cell.bytes > self.span_bytes || cell.depth < self.min_depth);
        let due = (0..self.all.len()).filter(|index| is_due(&self.all[*index]));
        let index = if turn.is_multiple_of(2) {
            due.max_by_key(|index| self.all[*index].bytes)?
        } else {
            due.min_by_key(|index| (self.all[*index].depth, Reverse(self.all[*index].bytes)))?
        };
        Some((index, self.all[index].bisection.take()?))
    }

    /// The ascending keys at which to divide a span. Small cells are joined with their neighbours.
    pub fn splits(&self, span: usize) -> Vec<Bytes> {
        let mut splits = Vec::new();
        let mut bytes = 0_u64;
        for cell in self.all.iter().filter(|cell| cell.span == span) {
            // An empty cell starts no span: it may lie within a refused prefix, and could not be read alone.
            if cell.bytes > 0 && bytes > self.span_bytes / 2 {
                splits.push(cell.keys.start().clone());
                bytes = 0;
            }
            bytes = bytes.saturating_add(cell.bytes);
        }
        splits
    }
}

/// The bytes that keys probably consist of, given those that a sample shows.
fn alphabet(mut seen: BTreeSet<u8>) -> BTreeSet<u8> {
    if seen.iter().any(|byte| !(b' '..=b'~').contains(byte)) {
        seen.extend(0..=u8::MAX);
    } else if seen.iter().any(u8::is_ascii_digit) {
        seen.extend(b'0'..=b'9');
    }
    seen
}

fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// A short key that is above `low` and at most `high`, which must be above `low`.
fn midpoint(low: &[u8], high: &[u8]) -> Bytes {
    let shared = shared_bytes(low, high);
    let upper = high[shared];
    let middle = low.get(shared).map_or(upper, |lower| lower + (upper - lower).div_ceil(2));
    [&high[..shared], &[middle]].concat().into()
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn a_midpoint_separates_any_two_keys() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut key = || {
            let length = rng.random_range(1..4_usize);
            (0..length).map(|_| [0_u8, 1, 128, 254, 255][rng.random_range(0..5_usize)]).collect::<Vec<u8>>()
        };
        for _ in 0..1_000 {
            let mut keys = [key(), key()];
            keys.sort();
            let [low, high] = keys;
            if low != high {
                let middle = midpoint(&low, &high).to_vec();
                assert!(low < middle && middle <= high, "{low:?} {middle:?} {high:?}");
            }
        }
    }

    #[test]
    fn decimal_keys_are_extrapolated_in_base_ten() {
        let row = |n: u32| Row {
            key: format!("user/{n:06}").into(),
            commit_ts: Timestamp::ZERO,
            value: Some(vec![0; 89].into()),
            expire_at: None,
        };
        let sample = Sample::of(&(0..100).map(row).collect::<Vec<_>>()).unwrap();
        let bytes = sample.extrapolate(b"user/499999");
        assert!((45_000_000..55_000_000).contains(&bytes), "{bytes}");
    }
}
