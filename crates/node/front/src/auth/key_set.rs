//! The keys that a list of prefixes covers.

use bytes::Bytes;
use drover_types::{End, Interval};

/// Sorted intervals with a gap between any two, so that a range is covered only if one interval covers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySet(Vec<Interval>);

impl KeySet {
    pub fn of_prefixes<'a>(prefixes: impl IntoIterator<Item = &'a Bytes>) -> Self {
        let mut intervals: Vec<_> = prefixes.into_iter().cloned().map(Interval::prefix).collect();
        intervals.sort_by(|a, b| a.start().cmp(b.start()));
        intervals.dedup_by(|next, kept| {
            let touches = kept.end().as_key().is_none_or(|end| next.start() <= end);
            if touches {
                *kept = kept.hull(next);
            }
            touches
        });
        Self(intervals)
    }

    /// Replaces the part of the set within `hole` with `inner`, which must lie strictly inside it.
    pub fn replace(&mut self, hole: &Interval, inner: Self) {
        let below = Interval::new("", End::Key(hole.start().clone())).ok();
        let above = hole.end().as_key().and_then(|end| Interval::new(end.clone(), End::Unbounded).ok());
        let [below, above] = [below, above].map(|side| side.map_or(Vec::new(), |side| self.clip(&side).collect()));
        self.0 = [below, inner.0, above].concat();
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.ending_above(key).first().is_some_and(|own| own.contains(key))
    }

    pub fn covers(&self, interval: &Interval) -> bool {
        self.ending_above(interval.start()).first().is_some_and(|own| own.covers(interval))
    }

    /// The parts of `interval` that are in the set, in key order.
    pub fn clip(&self, interval: &Interval) -> impl Iterator<Item = Interval> {
        self.ending_above(interval.start()).iter().map_while(|own| own.intersection(interval))
    }

    fn ending_above(&self, key: &[u8]) -> &[Interval] {
        &self.0[self.0.partition_point(|own| !own.end().is_above(key))..]
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn any_key() -> impl Strategy<Value = Bytes> {
        vec(prop::sample::select(vec![0, 1, 2, 254, 255]), 0..4).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn a_key_is_reachable_only_through_one_of_the_prefixes(
            prefixes in vec(any_key(), 0..4),
            (start, end) in (any_key(), prop::option::of(any_key())),
            keys in vec(any_key(), 16),
        ) {
            let set = KeySet::of_prefixes(&prefixes);
            let range = Interval::new(start, end.map_or(End::Unbounded, End::Key)).unwrap_or(Interval::all());
            prop_assert_eq!(set.covers(&range), set.clip(&range).eq([range.clone()]));
            for key in keys {
                let granted = prefixes.iter().any(|prefix| key.starts_with(prefix));
                prop_assert_eq!(set.contains(&key), granted);
                prop_assert_eq!(set.clip(&range).any(|part| part.contains(&key)), granted && range.contains(&key));
            }
        }
    }

    #[test]
    fn adjacent_prefixes_cover_a_range_together_but_a_gap_does_not() {
        let range = Interval::new("a", End::Key("c".into())).unwrap();
        assert!(KeySet::of_prefixes(&["b".into(), "a".into()]).covers(&range));
        assert!(!KeySet::of_prefixes(&["b\0".into(), "a".into()]).covers(&range));
    }
}
