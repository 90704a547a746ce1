//! Advisory reservations, with which a transaction that keeps conflicting holds off writers for one run.

use std::time::Duration;

use crate::{Interval, TxnId};

/// A request to delay other writes to some keys. The keys are a bounded list of intervals, which may cover more than
/// was requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reservation {
    id: TxnId,
    /// Sorted and disjoint.
    intervals: Vec<Interval>,
    lease: Duration,
}

impl Reservation {
    /// The longest lease.
    pub const MAX_LEASE: Duration = Duration::from_secs(3);
    /// The maximum number of intervals.
    pub const MAX_INTERVALS: usize = 512;
    /// The maximum size of all bounds, unless there is only one interval.
    const MAX_BYTES: usize = 32 << 10;

    /// Creates a reservation for transaction `id`. Caps the lease, and joins neighbouring intervals until they fit the
    /// limits.
    pub fn new(id: TxnId, mut intervals: Vec<Interval>, lease: Duration) -> Self {
        Interval::join_overlapping(&mut intervals);
        while intervals.len() > Self::MAX_INTERVALS || (intervals.len() > 1 && bytes(&intervals) > Self::MAX_BYTES) {
            intervals = intervals.chunks(2).map(|pair| pair[0].hull(&pair[pair.len() - 1])).collect();
        }
        Self { id, intervals: intervals.iter().map(Interval::detached).collect(), lease: lease.min(Self::MAX_LEASE) }
    }

    /// The request that ends this reservation.
    #[must_use]
    pub fn release(self) -> Self {
        Self { lease: Duration::ZERO, ..self }
    }

    /// The transaction whose own writes pass.
    pub fn id(&self) -> TxnId {
        self.id
    }

    /// The reserved keys, sorted and disjoint.
    pub fn intervals(&self) -> &[Interval] {
        &self.intervals
    }

    /// How long the reservation lasts. Zero releases it.
    pub fn lease(&self) -> Duration {
        self.lease
    }

    /// Whether `key` is reserved.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.first_ending_above(key).is_some_and(|reserved| reserved.contains(key))
    }

    /// Whether any key of `interval` is reserved.
    pub fn overlaps(&self, interval: &Interval) -> bool {
        self.first_ending_above(interval.start()).is_some_and(|reserved| reserved.overlaps(interval))
    }

    fn first_ending_above(&self, key: &[u8]) -> Option<&Interval> {
        self.intervals.get(self.intervals.partition_point(|reserved| !reserved.end().is_above(key)))
    }
}

fn bytes(intervals: &[Interval]) -> usize {
    intervals.iter().map(Interval::bound_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::End;

    #[test]
    fn a_small_reservation_covers_exactly_its_keys() {
        let range = |start: &'static str, end: &'static str| Interval::new(start, End::Key(end.into())).unwrap();
        let intervals = vec![Interval::point("x"), range("c", "f"), range("b", "d"), Interval::point("c")];
        let reservation = Reservation::new(TxnId([1; 16]), intervals, Duration::from_secs(1));
        assert_eq!(reservation.intervals(), [range("b", "f"), Interval::point("x")]);
        let contained = ["a", "b", "f", "x", "xx"].map(|key| reservation.contains(key.as_bytes()));
        assert_eq!(contained, [false, true, false, true, false]);
        assert!(reservation.overlaps(&range("f", "z")) && !reservation.overlaps(&range("f", "x")));
    }

    #[test]
    fn a_large_reservation_is_bounded_and_still_covers_its_keys() {
        for (count, width) in [(5_001, 4), (101, 4_096)] {
            let keys: Vec<String> = (0..count).map(|n| format!("{n:0width$}")).collect();
            let intervals = keys.iter().cloned().map(Interval::point).collect();
            let reservation = Reservation::new(TxnId([1; 16]), intervals, Duration::MAX);
            assert!(reservation.intervals().len() <= Reservation::MAX_INTERVALS);
            assert!(bytes(reservation.intervals()) <= Reservation::MAX_BYTES);
            assert_eq!(reservation.lease(), Reservation::MAX_LEASE);
            assert!(keys.iter().all(|key| reservation.contains(key.as_bytes())));
        }
    }
}
