//! Checks that depend on the rows: other transactions' locks, and compare-and-set expectations.

use drover_guards::{self as guards, Guard};
use drover_mvcc::Stored;
use drover_types::{Expectation, LockInfo, Refusal, Timestamp, Versioned};

/// Returns the value visible at `at`, given the newest version at or below `at`. A tombstone, an expired version and a
/// missing version are equivalent, because garbage collection may turn one into another.
pub fn live(version: Option<(Timestamp, Stored)>, at: Timestamp) -> Option<Versioned> {
    match version? {
        (_, Stored::Tombstone) => None,
        (_, Stored::Put { expire_at: Some(expire_at), .. }) if expire_at <= at => None,
        (commit_ts, Stored::Put { value, expire_at }) => Some(Versioned { value, commit_ts, expire_at }),
    }
}

/// Refuses if a key in the footprint is locked. `locked` is the first such lock.
///
/// # Errors
/// [`Refusal::Locked`].
pub fn unlocked(locked: Option<LockInfo>) -> Result<(), Refusal> {
    match locked {
        Some(lock) if guards::on(Guard::LockGate) => Err(Refusal::Locked { lock: Box::new(lock) }),
        Some(_) | None => Ok(()),
    }
}

/// Whether the live value `current` meets a compare-and-set expectation.
pub fn holds(expect: &Expectation, current: Option<&Versioned>) -> bool {
    match (expect, current) {
        (Expectation::Absent, current) => current.is_none(),
        (Expectation::Present, current) => current.is_some(),
        (Expectation::Value(value), Some(current)) => *value == current.value,
        (Expectation::Version(commit_ts), Some(current)) => *commit_ts == current.commit_ts,
        (Expectation::Value(_) | Expectation::Version(_), None) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::ts;

    #[test]
    fn only_a_live_value_is_compared_and_a_tombstone_or_an_expired_value_is_absent() {
        use Expectation::{Absent, Present, Value, Version};
        let put =
            |expire_at: Option<u64>| Some((ts(3), Stored::Put { value: "v".into(), expire_at: expire_at.map(ts) }));
        let dead = [None, Some((ts(3), Stored::Tombstone)), put(Some(10)), put(Some(9))].map(|dead| (dead, false));
        for (version, is_live) in dead.into_iter().chain([(put(None), true), (put(Some(11)), true)]) {
            let current = live(version.clone(), ts(10));
            assert_eq!(current.is_some(), is_live, "{version:?}");
            assert_eq!(holds(&Absent, current.as_ref()), !is_live, "{version:?}");
            for matching in [Present, Value("v".into()), Version(ts(3))] {
                assert_eq!(holds(&matching, current.as_ref()), is_live, "{version:?} {matching:?}");
            }
            for other in [Value("".into()), Value("vv".into()), Version(ts(4)), Version(Timestamp::ZERO)] {
                assert!(!holds(&other, current.as_ref()), "{version:?} {other:?}");
            }
        }
    }
}
