//! The intervals whose history is kept below their safe point (`docs/internals/design/0032-kept-history.md`).
//!
//! A store has one such list, which its batches change. Garbage collection, digests and exports all use the lower of the
//! safe point that they are given and the timestamp in the list. It is encoded as one item per interval:
//!
//! ```text
//! memcomparable(start) | memcomparable(end), where empty is unbounded | timestamp (8, BE)
//! ```

use bytes::Bytes;
use drover_types::{End, Interval, Timestamp, memcomparable};

/// Intervals of route keys, each with the oldest snapshot that it keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptHistory {
    /// Ascending and disjoint. Adjacent intervals have different timestamps.
    spans: Vec<(Interval, Timestamp)>,
}

impl KeptHistory {
    /// Whether no interval keeps history.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The parts that lie in `interval`, in ascending order.
    pub fn within(&self, interval: &Interval) -> impl Iterator<Item = (Interval, Timestamp)> {
        let first = self.spans.partition_point(|(span, _)| !span.end().is_above(interval.start()));
        self.spans[first..].iter().map_while(|(span, from)| Some((span.intersection(interval)?, *from)))
    }

    /// Cuts an interval that has this safe point into ascending pieces, each with its oldest readable snapshot.
    pub fn pieces(&self, interval: &Interval, safe_point: Timestamp) -> Vec<(Interval, Timestamp)> {
        let mut pieces = Self { spans: vec![(interval.clone(), safe_point)] };
        pieces.extend(self.within(interval).filter(|(_, from)| *from < safe_point));
        pieces.spans
    }

    /// Stops keeping the history of `interval`.
    pub fn remove(&mut self, interval: &Interval) {
        let first = self.spans.partition_point(|(span, _)| !span.end().is_above(interval.start()));
        let end = self.spans.partition_point(|(span, _)| interval.end().is_above(span.start()));
        let outside = |(span, from): &(Interval, Timestamp)| {
            let before = Interval::new(span.start().clone(), End::Key(interval.start().clone())).ok();
            let after = interval.end().as_key().and_then(|end| Interval::new(end.clone(), span.end().clone()).ok());
            [before, after].map(|part| Some((part?, *from)))
        };
        let rest: Vec<_> = self.spans[first..end].iter().flat_map(outside).flatten().collect();
        self.spans.splice(first..end, rest);
    }

    /// Encodes the list.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for (interval, from) in &self.spans {
            memcomparable::encode_into(interval.start(), &mut out);
            memcomparable::encode_into(interval.end().as_key().map_or(&[][..], |end| end), &mut out);
            out.extend(from.raw().to_be_bytes());
        }
        out.into()
    }

    /// Decodes a list.
    ///
    /// # Errors
    /// If [`KeptHistory::encode`] did not produce the bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let mut rest = bytes;
        let kept = Self::from_iter(std::iter::from_fn(|| {
            let (start, first) = memcomparable::decode(rest).ok()?;
            let (end, second) = memcomparable::decode(&rest[first..]).ok()?;
            let (from, next) = rest[first + second..].split_first_chunk()?;
            rest = next;
            let end = if end.is_empty() { End::Unbounded } else { End::Key(end.into()) };
            Some((Interval::new(start, end).ok()?, Timestamp::from_raw(u64::from_be_bytes(*from))))
        }));
        if kept.encode() == bytes { Ok(kept) } else { Err("the list of kept history is malformed") }
    }
}

/// A later interval replaces what it overlaps.
impl Extend<(Interval, Timestamp)> for KeptHistory {
    fn extend<I: IntoIterator<Item = (Interval, Timestamp)>>(&mut self, spans: I) {
        for (interval, from) in spans {
            self.remove(&interval);
            let at = self.spans.partition_point(|(span, _)| span.start() < interval.start());
            self.spans.insert(at, (interval, from));
        }
        self.spans.dedup_by(|(right, right_from), (left, left_from)| {
            let continues = left_from == right_from && left.end().as_key() == Some(right.start());
            if continues {
                *left = left.hull(right);
            }
            continues
        });
    }
}

impl FromIterator<(Interval, Timestamp)> for KeptHistory {
    fn from_iter<I: IntoIterator<Item = (Interval, Timestamp)>>(spans: I) -> Self {
        let mut kept = Self::default();
        kept.extend(spans);
        kept
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// An interval of one-byte keys, which is unbounded if it passes 7.
    fn span((start, len, from): (u8, u8, u64)) -> (Interval, Timestamp) {
        let end = if start + len > 7 { End::Unbounded } else { End::Key(vec![start + len].into()) };
        (Interval::new(vec![start], end).unwrap(), Timestamp::from_raw(from))
    }

    #[test]
    fn golden_bytes() {
        let golden = b"\x02\0\x01\x04\0\x01\0\0\0\0\0\0\0\x09\x05\0\x01\0\x01\0\0\0\0\0\0\0\x03";
        assert_eq!(KeptHistory::from_iter([(5, 9, 3), (2, 1, 9), (3, 1, 9)].map(span)).encode(), golden[..]);
        assert!(KeptHistory::decode(&golden[..20]).is_err() && KeptHistory::decode(&golden.repeat(2)).is_err());
    }

    proptest! {
        #[test]
        fn each_key_gets_the_lower_of_its_safe_point_and_its_last_timestamp(
            spans in proptest::collection::vec((0u8..8, 1u8..6, 0u64..4).prop_map(span), 1..7),
        ) {
            let ((asked, safe_point), spans) = spans.split_first().unwrap();
            let kept = KeptHistory::from_iter(spans.iter().cloned());
            prop_assert_eq!(&KeptHistory::decode(&kept.encode()).unwrap(), &kept);
            let pieces = kept.pieces(asked, *safe_point);
            for key in 0..9 {
                let of = |spans: &[(Interval, Timestamp)]| -> Vec<Timestamp> {
                    spans.iter().filter(|(span, _)| span.contains(&[key])).map(|(_, from)| *from).collect()
                };
                let oldest = of(spans).pop().map_or(*safe_point, |from| from.min(*safe_point));
                prop_assert_eq!(of(&pieces), Vec::from_iter(asked.contains(&[key]).then_some(oldest)));
            }
        }
    }
}
