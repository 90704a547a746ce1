//! Decides whether to retry a failed attempt. The decision is a pure function of the call's history.

use std::time::Duration;

use drover_guards::{self as guards, Guard};
use drover_types::{Certainty, Error, Reason};

/// How a client retries.
#[derive(Debug, Clone, PartialEq)]
pub struct RetryPolicy {
    /// Maximum number of attempts. `None` retries until the deadline. With `Some(1)` writes carry no idempotency key.
    pub max_attempts: Option<u32>,
    /// Backoff before the second attempt. It doubles with each further attempt.
    pub first_backoff: Duration,
    /// Maximum backoff.
    pub max_backoff: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { max_attempts: None, first_backoff: Duration::from_millis(5), max_backoff: Duration::from_millis(500) }
    }
}

impl RetryPolicy {
    /// One attempt, no retries, no idempotency keys.
    pub fn never() -> Self {
        Self { max_attempts: Some(1), ..Self::default() }
    }

    /// Whether there can be a second attempt.
    pub fn retries(&self) -> bool {
        self.max_attempts != Some(1)
    }

    /// Exponential backoff with jitter: half is fixed, and `random` (in `0..1`) scales the other half, so that clients
    /// that failed together do not retry together.
    pub(crate) fn backoff(&self, attempts: u32, random: f64) -> Duration {
        let doublings = attempts.saturating_sub(1).min(20);
        let full = self.first_backoff.saturating_mul(1 << doublings).min(self.max_backoff);
        full.mul_f64(0.5 + 0.5 * random.clamp(0.0, 1.0))
    }
}

/// The retry class of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A read. It is always safe to resend.
    Read,
    /// A write with an idempotency key. It is safe to resend even if an earlier attempt may have applied.
    NamedWrite,
    /// A write without an idempotency key. It is safe to resend only if every earlier attempt definitely failed.
    BlindWrite,
}

/// A call's attempts so far. The attempt that just failed counts in `attempts` but not in `unknown`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct History {
    /// How many attempts were made.
    pub attempts: u32,
    /// Whether an attempt before the last had an unknown outcome.
    pub unknown: bool,
    /// Whether the next attempt goes to a node that has not failed this call, and so needs no backoff.
    pub fresh_target: bool,
    /// Whether the caller supplied the idempotency key, and so may have used it in an earlier call.
    pub foreign_key: bool,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Retry after this delay.
    Retry { after: Duration },
    /// Return this error to the caller.
    Fail(Error),
}

/// What one attempt's error implies for the whole call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorClass {
    /// The result comes from Raft apply: no attempt of the operation has applied or ever will.
    Final,
    /// The idempotency record may be gone, so the outcome of earlier attempts can no longer be determined.
    Expired,
    /// A retry may succeed.
    Transient,
    /// A retry will not help.
    Permanent,
}

fn classify(class: Class, error: &Error) -> ErrorClass {
    match error.reason {
        Reason::IdempotencySettled | Reason::IdempotencyReused => ErrorClass::Final,
        // A node that sees there were earlier attempts settles them before it returns these errors.
        Reason::TxnConflict | Reason::TxnAborted if !error.is_unknown() => ErrorClass::Final,
        Reason::IdempotencyExpired => ErrorClass::Expired,
        _ if error.is_transient() => ErrorClass::Transient,
        _ if error.is_unknown() && class != Class::BlindWrite => ErrorClass::Transient,
        _ => ErrorClass::Permanent,
    }
}

/// Decides what to do after an attempt fails with `error`. `remaining` is the time until the deadline, and `random` is
/// in `0..1`.
///
/// The error in [`Decision::Fail`] is definite only if every attempt definitely failed, or if it comes from Raft apply.
pub fn decide(
    policy: &RetryPolicy,
    class: Class,
    history: History,
    error: Error,
    remaining: Duration,
    random: f64,
) -> Decision {
    let before = history.unknown && guards::on(Guard::ClientUnknownSticks);
    let unknown = class != Class::Read && (before || error.is_unknown());
    let may_resend = class != Class::BlindWrite || !unknown || !guards::on(Guard::ClientBlindWriteOnce);
    let attempts_left = policy.max_attempts.is_none_or(|max| history.attempts < max);
    let pause = pause(policy, history, &error, random);
    match classify(class, &error) {
        ErrorClass::Final => Decision::Fail(error.with_certainty(Certainty::Definite)),
        // Backing off until the deadline would only waste the caller's time.
        ErrorClass::Transient if pause >= remaining => {
            Decision::Fail(deadline_passed(history.attempts, unknown, &error))
        }
        ErrorClass::Transient if may_resend && attempts_left => Decision::Retry { after: pause },
        ErrorClass::Transient | ErrorClass::Permanent => Decision::Fail(final_error(error, unknown)),
        // The server cannot rule out earlier attempts, but the client knows all attempts with a key it generated.
        ErrorClass::Expired => Decision::Fail(final_error(error, before || history.foreign_key)),
    }
}

/// Whether a caller without a deadline should try again after a call has failed.
pub(crate) fn is_temporary(error: &Error) -> bool {
    error.is_transient() || error.is_unknown() || error.reason == Reason::Timeout
}

fn pause(policy: &RetryPolicy, history: History, error: &Error, random: f64) -> Duration {
    let requested = error.retry_after_ms.map(Duration::from_millis);
    match requested {
        None if history.fresh_target => Duration::ZERO,
        None => policy.backoff(history.attempts, random),
        Some(requested) => requested.max(policy.backoff(history.attempts, random)),
    }
}

fn deadline_passed(attempts: u32, unknown: bool, last: &Error) -> Error {
    let (reason, certainty, effect) = if unknown {
        (Reason::TimeoutIndefinite, Certainty::Unknown, "it may have been applied or may still be: settle it")
    } else {
        (Reason::Timeout, Certainty::Definite, "nothing was changed; try again with a longer deadline")
    };
    let message = format!("ran out of time after {attempts} attempt(s); {effect}; last error: {last}");
    Error::definite(reason, message).with_certainty(certainty).caused_by(last)
}

/// Keeps a cluster request's outcome unknown if the previous attempt's was. The previous node may still forward that
/// attempt, so only a success from another node resolves it.
pub(crate) fn sticky(before: &Error, error: Error) -> Error {
    if !before.is_unknown() || error.is_unknown() || !guards::on(Guard::ClientUnknownSticks) {
        return error;
    }
    mark_unknown(error, "but an earlier attempt may have been applied or may still be: check the state, then retry")
}

fn mark_unknown(error: Error, why: &str) -> Error {
    let reason = if error.reason == Reason::Timeout { Reason::TimeoutIndefinite } else { error.reason };
    error.with_reason(reason).with_certainty(Certainty::Unknown).reworded(|message| format!("{message}; {why}"))
}

/// Builds the error that a failed call returns. `unknown` means that some attempt may have applied.
pub(crate) fn final_error(error: Error, unknown: bool) -> Error {
    match (unknown, error.is_unknown()) {
        (true, false) => mark_unknown(error, "but an earlier attempt may have been applied: settle it"),
        (true, true) => error,
        (false, _) => error.with_certainty(Certainty::Definite),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    enum Got {
        Again,
        Fail(Reason, Certainty),
    }
    use Certainty::{Definite, Unknown};
    use Class::{BlindWrite, NamedWrite, Read};
    use Got::{Again, Fail};

    const LEFT: Duration = Duration::from_secs(1);
    const NONE: Duration = Duration::ZERO;

    fn got(class: Class, unknown: bool, error: Error, left: Duration) -> Got {
        let history = History { attempts: 1, unknown, ..History::default() };
        match decide(&RetryPolicy::default(), class, history, error, left, 0.5) {
            Decision::Retry { .. } => Again,
            Decision::Fail(error) => Fail(error.reason, error.certainty),
        }
    }

    #[test]
    fn retry_decisions_match_the_table() {
        let lost = || Error::unknown(Reason::Unavailable, "connection lost");
        let not_sent = || Error::definite(Reason::Unavailable, "not connected");
        let definite = |reason| Error::definite(reason, "x");
        let table = [
            // class, an earlier attempt is unknown, this attempt's error, time left, decision
            (Read, false, not_sent(), LEFT, Again),
            (Read, false, lost(), LEFT, Again),
            (Read, false, lost(), NONE, Fail(Reason::Timeout, Definite)),
            (Read, false, definite(Reason::KeyEmpty), LEFT, Fail(Reason::KeyEmpty, Definite)),
            (Read, false, definite(Reason::SnapshotTooOld), LEFT, Fail(Reason::SnapshotTooOld, Definite)),
            (NamedWrite, false, not_sent(), LEFT, Again),
            (NamedWrite, false, lost(), LEFT, Again),
            (NamedWrite, true, lost(), LEFT, Again),
            (NamedWrite, true, not_sent(), LEFT, Again),
            (NamedWrite, false, not_sent(), NONE, Fail(Reason::Timeout, Definite)),
            (NamedWrite, false, lost(), NONE, Fail(Reason::TimeoutIndefinite, Unknown)),
            (NamedWrite, true, not_sent(), NONE, Fail(Reason::TimeoutIndefinite, Unknown)),
            (NamedWrite, false, definite(Reason::NotLeader), LEFT, Again),
            (NamedWrite, false, definite(Reason::DiskFull), LEFT, Fail(Reason::DiskFull, Definite)),
            (NamedWrite, true, definite(Reason::DiskFull), LEFT, Fail(Reason::DiskFull, Unknown)),
            (NamedWrite, true, definite(Reason::IdempotencySettled), LEFT, Fail(Reason::IdempotencySettled, Definite)),
            (NamedWrite, true, definite(Reason::IdempotencyReused), LEFT, Fail(Reason::IdempotencyReused, Definite)),
            (NamedWrite, true, definite(Reason::IdempotencyExpired), LEFT, Fail(Reason::IdempotencyExpired, Unknown)),
            (
                NamedWrite,
                false,
                Error::unknown(Reason::IdempotencyExpired, "x"),
                LEFT,
                Fail(Reason::IdempotencyExpired, Definite),
            ),
            (NamedWrite, true, definite(Reason::RouteMoved), LEFT, Again),
            (NamedWrite, false, Error::unknown(Reason::Internal, "x"), LEFT, Again),
            (NamedWrite, false, Error::unknown(Reason::TimeoutIndefinite, "x"), LEFT, Again),
            (NamedWrite, true, definite(Reason::Timeout), LEFT, Fail(Reason::TimeoutIndefinite, Unknown)),
            (BlindWrite, false, not_sent(), LEFT, Again),
            (BlindWrite, false, definite(Reason::NotLeader), LEFT, Again),
            (BlindWrite, false, lost(), LEFT, Fail(Reason::Unavailable, Unknown)),
            (BlindWrite, false, Error::unknown(Reason::Internal, "x"), LEFT, Fail(Reason::Internal, Unknown)),
            (BlindWrite, false, lost(), NONE, Fail(Reason::TimeoutIndefinite, Unknown)),
        ];
        for (class, unknown, error, left, expect) in table {
            let row = format!("{class:?} unknown before: {unknown}, {error:?}, left {left:?}");
            assert_eq!(got(class, unknown, error, left), expect, "{row}");
        }
    }

    #[test]
    fn only_an_apply_result_makes_an_unknown_write_definite() {
        for reason in Reason::ALL {
            let certain = matches!(
                reason,
                Reason::IdempotencySettled | Reason::IdempotencyReused | Reason::TxnConflict | Reason::TxnAborted
            );
            for left in [LEFT, NONE] {
                match got(NamedWrite, true, Error::definite(*reason, "x"), left) {
                    Again => assert!(!certain && !left.is_zero(), "{reason}"),
                    Fail(_, certainty) => assert_eq!(certainty == Definite, certain, "{reason}"),
                }
            }
        }
    }

    #[test]
    fn an_expired_caller_supplied_key_leaves_the_outcome_unknown() {
        let history = History { attempts: 1, foreign_key: true, ..History::default() };
        let error = Error::unknown(Reason::IdempotencyExpired, "x");
        let decision = decide(&RetryPolicy::default(), NamedWrite, history, error, LEFT, 0.0);
        std::assert_matches!(decision, Decision::Fail(error) if error.is_unknown());
    }

    #[test]
    fn a_failed_call_keeps_the_detail_of_its_last_attempt() {
        for (reason, detail, left) in [
            (Reason::DiskFull, crate::Detail::OverQuota, LEFT),
            (Reason::FailedPrecondition, crate::Detail::PermissionDenied, LEFT),
            (Reason::Unavailable, crate::Detail::RightsUnconfirmed, NONE),
        ] {
            for unknown in [false, true] {
                let history = History { attempts: 1, unknown, ..History::default() };
                let error = Error::definite(reason, "x").with_detail(detail.clone());
                let decision = decide(&RetryPolicy::default(), NamedWrite, history, error, left, 0.0);
                std::assert_matches!(&decision, Decision::Fail(error) if error.is(detail.clone()));
            }
        }
    }

    #[test]
    fn retries_stop_at_max_attempts() {
        let policy = RetryPolicy { max_attempts: Some(3), ..RetryPolicy::default() };
        let run = |attempts| {
            let history = History { attempts, ..History::default() };
            let error = Error::definite(Reason::NotLeader, "x");
            decide(&policy, NamedWrite, history, error, LEFT, 0.0)
        };
        std::assert_matches!(run(2), Decision::Retry { .. });
        std::assert_matches!(run(3), Decision::Fail(error) if error.reason == Reason::NotLeader);
    }

    #[test]
    fn a_backoff_that_reaches_the_deadline_fails_immediately() {
        let run = |left_ms| {
            let error = Error::definite(Reason::RouteFenced, "x").retry_after_ms(70);
            let history = History { attempts: 1, ..History::default() };
            decide(&RetryPolicy::default(), NamedWrite, history, error, Duration::from_millis(left_ms), 0.0)
        };
        assert_eq!(run(71), Decision::Retry { after: Duration::from_millis(70) });
        std::assert_matches!(run(70), Decision::Fail(error) if error.reason == Reason::Timeout);
    }

    #[test]
    fn backoff_doubles_up_to_the_maximum_with_half_jitter() {
        let policy = RetryPolicy {
            max_attempts: None,
            first_backoff: Duration::from_millis(10),
            max_backoff: Duration::from_millis(100),
        };
        let table = [(1, 0.0, 5), (1, 1.0, 10), (2, 1.0, 20), (4, 1.0, 80), (5, 1.0, 100), (900, 0.0, 50)];
        for (attempts, random, expect_ms) in table {
            assert_eq!(policy.backoff(attempts, random), Duration::from_millis(expect_ms), "{attempts} {random}");
        }
    }

    #[test]
    fn backoff_honours_retry_after_and_is_skipped_for_a_new_node() {
        let after = |error: Error, fresh_target, left| {
            let history = History { attempts: 1, fresh_target, ..History::default() };
            match decide(&RetryPolicy::default(), Read, history, error, left, 0.0) {
                Decision::Retry { after } => after,
                Decision::Fail(error) => panic!("{error}"),
            }
        };
        let fenced = || Error::definite(Reason::RouteFenced, "x").retry_after_ms(70);
        assert_eq!(after(fenced(), true, LEFT), Duration::from_millis(70));
        assert_eq!(after(Error::definite(Reason::NotLeader, "x"), true, LEFT), Duration::ZERO);
    }
}
