//! The elements of a list, which sort like its values.
//!
//! A position is a number whose digits have 64 bits and are big-endian. The first is its integer part, which is signed
//! and has its sign bit inverted. Only an insert in the middle needs more digits, of which the last is never zero.

use bytes::Bytes;

use crate::Result;
use crate::rows::damaged;

pub(super) const DIGIT_BYTES: usize = 8;
/// The longest position. The bounds of an extent store this much exactly.
pub(super) const MAX_BYTES: usize = 15 * DIGIT_BYTES;
const SIGN: u64 = 1 << 63;
/// The distance from the only neighbour in a digit. A run of inserts in one direction takes two billion such steps
/// before it needs another digit.
const STEP: u64 = 1 << 32;

pub(super) fn integer(number: u64) -> Bytes {
    Bytes::copy_from_slice(&(number ^ SIGN).to_be_bytes())
}

pub(super) fn floor(position: &[u8]) -> Result<u64> {
    Ok(digit(position, 0).ok_or_else(damaged)? ^ SIGN)
}

pub(super) fn ceiling(position: &[u8]) -> Result<u64> {
    Ok(floor(position)?.wrapping_add((position.len() > DIGIT_BYTES).into()))
}

/// `count` ascending positions of equal length, above `low` and below `high`.
pub(super) fn between(low: &[u8], mut high: &[u8], count: u64) -> Vec<Bytes> {
    let mut prefix = Vec::<u8>::new();
    loop {
        let below = digit(low, prefix.len());
        let above = digit(high, prefix.len());
        let min = below.unwrap_or(0);
        let max = above.unwrap_or(u64::MAX);
        let distance = (max - min) / (count + 1);
        if distance > 0 {
            let first = match (below, above, count) {
                (Some(_), None, 1) => min + distance.min(STEP),
                (None, Some(_), 1) => max - distance.min(STEP),
                _ => min + distance,
            };
            let digits = (0..count).map(|index| first + index * distance);
            return digits.map(|last| Bytes::from([&prefix[..], &last.to_be_bytes()].concat())).collect();
        }
        prefix.extend(min.to_be_bytes());
        if min < max {
            // The prefix is already below `high`, whatever follows.
            high = &[];
        }
    }
}

fn digit(position: &[u8], offset: usize) -> Option<u64> {
    position.get(offset..)?.first_chunk().copied().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_of_inserts_in_either_direction_needs_one_more_digit() {
        assert_eq!(
            between(&integer(1), &integer(2), 1)[0][..],
            *b"\x80\0\0\0\0\0\0\x01\x7f\xff\xff\xff\xff\xff\xff\xff"
        );
        for moving in [0, 1] {
            let mut bounds = [integer(u64::MAX), integer(0)];
            for _ in 0..10_000 {
                let new = between(&bounds[0], &bounds[1], 1).remove(0);
                assert!(bounds[0] < new && new < bounds[1] && new.len() == 2 * DIGIT_BYTES);
                bounds[moving] = new;
            }
        }
    }
}
