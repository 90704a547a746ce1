//! Atomic operations: writes whose value apply computes from the current one. See
//! `docs/internals/design/0028-atomic.md`.

use bytes::Bytes;

use crate::{Error, Reason, Timestamp, Versioned};

/// An atomic operation on one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AtomicOp {
    /// How the start of the new value is derived.
    pub change: Change,
    /// The rest of the new value.
    pub value: Bytes,
    /// The time to live. If the key has a value, an increment or an append keeps its expiry instead.
    pub ttl_ms: Option<u64>,
    /// The coordinator's limit on the new value.
    pub max_value_bytes: u64,
    /// How many bytes of the current value apply may copy, into the new one or into the outcome.
    pub reserved_bytes: u32,
}

/// What an [`AtomicOp`] does with the current value.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Change {
    /// Adds to a decimal integer.
    Increment(i64),
    /// Keeps it.
    Append,
    /// See [`Replace`].
    Replace(Replace),
}

/// Writes a header of varints, each derived from the one in its place in the current value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Replace {
    /// One rule for each number.
    pub header: Vec<Rule>,
    /// If set, the key must have a value that was committed at this timestamp.
    pub version: Option<Timestamp>,
    /// Whether the outcome includes the replaced value.
    pub returns_previous: bool,
    /// Whether the key must have no value. Only in a transaction.
    pub requires_absence: bool,
}

/// How one number of a header is derived. The number is below 2^63.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// It must be this number.
    Constant(u64),
    /// It is one in a new key, and one more with each write.
    Counter,
    /// It is zero in a new key. The next write stores `base + (timestamp - origin) / step` for the first write's
    /// timestamp, and later ones keep that.
    Created { base: u64, origin: u64, step: u64 },
}

/// What apply found when it evaluated an [`AtomicOp`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evaluation {
    /// The counter after an increment.
    Count(i64),
    /// The value's length after an append.
    Length(u64),
    /// The value was replaced. Has the previous version, if there was one and it was requested.
    Replaced(Option<Versioned>),
    /// The value is not a counter, or does not have the required header or version.
    Mismatch,
    /// The increment would overflow this counter.
    Overflow(i64),
    /// The new value would exceed `max_value_bytes`.
    TooLarge { bytes: u64, limit: u64 },
    /// `reserved_bytes` is below this. The only result that is not final, and is never recorded.
    NeedsBytes(u32),
}

/// Why an increment fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CounterError {
    /// The value is not a counter.
    #[error("the value is not a decimal 64-bit integer without whitespace")]
    NotACounter,
    /// The sum does not fit.
    #[error("adding {by} to {count} overflows 64 bits")]
    Overflow { count: i64, by: i64 },
}

/// Adds `by` to a counter, which is a decimal 64-bit integer. An absent value counts as zero. Logs replay through this
/// rule, so it must never change.
///
/// # Errors
/// If the value is not a counter, or the sum overflows.
pub fn add_to_counter(value: Option<&[u8]>, by: i64) -> Result<i64, CounterError> {
    let count = value.map_or(Some(0), |value| str::from_utf8(value).ok()?.parse::<i64>().ok());
    let count = count.ok_or(CounterError::NotACounter)?;
    count.checked_add(by).ok_or(CounterError::Overflow { count, by })
}

impl CounterError {
    /// The error of a transaction that increments `key`.
    pub fn naming(self, key: &Bytes) -> Error {
        let after = format!(": {self}; nothing was changed");
        Error::naming_key(Reason::FailedPrecondition, "cannot increment ", key, &after)
    }
}

impl AtomicOp {
    /// Creates an operation without a time to live, whose limits are yet to be set.
    pub fn new(change: Change, value: Bytes) -> Self {
        Self { change, value, ttl_ms: None, max_value_bytes: 0, reserved_bytes: 0 }
    }

    /// Whether the outcome includes the replaced value.
    pub fn returns_previous(&self) -> bool {
        matches!(&self.change, Change::Replace(replace) if replace.returns_previous)
    }

    /// Whether apply copies the current value, for which the operation must reserve bytes.
    pub fn copies_value(&self) -> bool {
        self.returns_previous() || self.change == Change::Append
    }
}
