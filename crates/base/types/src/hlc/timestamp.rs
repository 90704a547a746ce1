use std::fmt;
use std::str::FromStr;

use drover_guards::{self as guards, Guard};

const LOGICAL_BITS: u32 = 16;
const PHYSICAL_BITS: u32 = 48;

/// Milliseconds since the Unix epoch, at most 48 bits: the physical part of a [`Timestamp`]. The two types cannot be
/// assigned to or compared with each other.
///
/// ```compile_fail,E0308
/// # use drover_types::{PhysicalMs, Timestamp};
/// let at: Timestamp = PhysicalMs::MAX;
/// ```
///
/// ```compile_fail,E0308
/// # use drover_types::{PhysicalMs, Timestamp};
/// let is_over = Timestamp::MAX > PhysicalMs::MAX;
/// ```
///
/// ```
/// # use drover_types::{PhysicalMs, Timestamp};
/// let at = Timestamp::new(PhysicalMs::MAX, 0);
/// assert_eq!(at.physical(), PhysicalMs::MAX);
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PhysicalMs(u64);

impl PhysicalMs {
    /// The largest value, in the year 10889.
    pub const MAX: PhysicalMs = PhysicalMs((1 << PHYSICAL_BITS) - 1);

    /// Milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// If the value needs more than 48 bits.
    pub fn new(unix_ms: u64) -> Result<Self, TimestampError> {
        if unix_ms > Self::MAX.0 { Err(TimestampError::PhysicalOverflow { unix_ms }) } else { Ok(Self(unix_ms)) }
    }

    /// Milliseconds since the Unix epoch.
    pub fn unix_ms(self) -> u64 {
        self.0
    }

    /// Adds `ms`, saturating at [`PhysicalMs::MAX`].
    #[must_use]
    pub fn saturating_add_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms).min(Self::MAX.0))
    }

    /// Subtracts `ms`, saturating at zero.
    #[must_use]
    pub fn saturating_sub_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }
}

/// An error constructing or parsing a timestamp.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimestampError {
    /// The physical part needs more than 48 bits.
    #[error("{unix_ms} ms does not fit into 48 bits")]
    PhysicalOverflow { unix_ms: u64 },
    /// The text is not `MILLISECONDS.LOGICAL` and not a plain number.
    #[error("{text:?} is not a timestamp: write MILLISECONDS.LOGICAL or one 64-bit number")]
    Text { text: String },
}

/// A point in cluster time: physical milliseconds, then a logical counter. Zero sorts before every issued timestamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(u64);

impl Timestamp {
    /// Below every issued timestamp.
    pub const ZERO: Timestamp = Timestamp(0);
    /// Above every issued timestamp.
    pub const MAX: Timestamp = Timestamp(u64::MAX);

    /// Creates a timestamp from its physical and logical parts.
    pub fn new(physical: PhysicalMs, logical: u16) -> Self {
        let shift = if guards::on(Guard::MillisecondsConverted) { LOGICAL_BITS } else { 0 };
        Self((physical.0 << shift) | u64::from(logical))
    }

    /// The timestamp whose 64-bit form is `raw`.
    pub fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// The 64-bit form, which sorts like the timestamp.
    pub fn raw(self) -> u64 {
        self.0
    }

    /// The physical part.
    pub fn physical(self) -> PhysicalMs {
        PhysicalMs(self.0 >> LOGICAL_BITS)
    }

    /// The logical counter.
    pub fn logical(self) -> u16 {
        self.0 as u16
    }

    /// Returns the next timestamp, or `None` at [`Timestamp::MAX`]. Counter overflow carries into the physical part.
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Returns the previous timestamp, or `None` at zero.
    pub fn prev(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }

    /// Adds `n` logical ticks. Returns `None` on overflow.
    pub fn checked_add(self, n: u64) -> Option<Self> {
        self.0.checked_add(n).map(Self)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.physical().0, self.logical())
    }
}

impl FromStr for Timestamp {
    type Err = TimestampError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || TimestampError::Text { text: text.to_owned() };
        match text.split_once('.') {
            Some((physical, logical)) => {
                let physical = PhysicalMs::new(physical.parse().map_err(|_| bad())?)?;
                Ok(Self::new(physical, logical.parse().map_err(|_| bad())?))
            }
            None => text.parse().map(Self).map_err(|_| bad()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Detects whether `T` implements a trait. Each inherent method exists only if it does, and then takes precedence
    /// over the fallback in `Lacks`.
    struct Has<T>(std::marker::PhantomData<T>);

    trait Lacks {
        fn becomes_a_timestamp(&self) -> bool {
            false
        }

        fn becomes_milliseconds(&self) -> bool {
            false
        }

        fn is_compared_with_a_timestamp(&self) -> bool {
            false
        }
    }

    impl<T> Lacks for Has<T> {}

    impl<T: Into<Timestamp>> Has<T> {
        fn becomes_a_timestamp(&self) -> bool {
            true
        }
    }

    impl<T: Into<PhysicalMs>> Has<T> {
        fn becomes_milliseconds(&self) -> bool {
            true
        }
    }

    impl<T: PartialEq<Timestamp>> Has<T> {
        fn is_compared_with_a_timestamp(&self) -> bool {
            true
        }
    }

    /// Hazard H4.
    #[test]
    fn milliseconds_and_timestamps_are_distinct_types() {
        let ms = Has::<PhysicalMs>(Default::default());
        let timestamp = Has::<Timestamp>(Default::default());
        let raw = Has::<u64>(Default::default());
        assert!(timestamp.becomes_a_timestamp() && timestamp.is_compared_with_a_timestamp());
        assert!(!ms.becomes_a_timestamp() && !ms.is_compared_with_a_timestamp());
        assert!(ms.becomes_milliseconds() && !timestamp.becomes_milliseconds());
        assert!(!raw.becomes_a_timestamp() && !raw.becomes_milliseconds(), "a bare u64 converts to neither type");
        // `Timestamp::new` is the only conversion. Its result sorts after all timestamps of the previous millisecond.
        let at = |ms, logical| Timestamp::new(PhysicalMs::new(ms).unwrap(), logical);
        assert!(at(6, 0) > at(5, u16::MAX));
    }

    #[test]
    fn the_counter_carries_into_the_milliseconds() {
        let full = Timestamp::new(PhysicalMs::new(5).unwrap(), u16::MAX);
        assert_eq!(full.next().unwrap(), Timestamp::new(PhysicalMs::new(6).unwrap(), 0));
        assert_eq!(Timestamp::MAX.next(), None);
    }

    #[test]
    fn milliseconds_that_do_not_fit_are_refused() {
        assert!(PhysicalMs::new(1 << 48).is_err());
        assert!("281474976710656.0".parse::<Timestamp>().is_err());
        assert!("1.70000".parse::<Timestamp>().is_err());
    }

    proptest! {
        #[test]
        fn timestamps_round_trip_and_sort_by_their_parts(a: u64, b: u64) {
            let x = Timestamp::from_raw(a);
            let y = Timestamp::from_raw(b);
            prop_assert_eq!(Timestamp::new(x.physical(), x.logical()), x);
            prop_assert_eq!(x.to_string().parse::<Timestamp>().unwrap(), x);
            prop_assert_eq!((x.physical(), x.logical()).cmp(&(y.physical(), y.logical())), a.cmp(&b));
        }
    }
}
