//! Decides whether a retry is safe and which error a failed operation returns. Does no I/O.

use drover_guards::{self as guards, Guard};
use drover_types::{Certainty, Error, NodeId, Reason};

/// Precedes the message of an error that follows an attempt with an unknown outcome.
const EARLIER_ATTEMPT: &str = "an earlier attempt may have happened: ";

/// How an operation behaves when it is sent twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// The operation has no side effects.
    Read,
    /// Apply detects the duplicate by its idempotency key.
    Recognised,
    /// Like `Recognised`, for a transaction that holds locks. It never waits for a fence, because the fence may be
    /// waiting for one of those locks.
    Holder,
    /// Like `Recognised`, for the step that takes a transaction's first locks. It may wait for a fence unless an
    /// earlier attempt may have been logged, since that attempt's locks would be held during the wait.
    Locking,
    /// A duplicate would be applied twice.
    Never,
}

/// How one attempt failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The node returned an error.
    Answered(Error),
    /// The request did not leave this node.
    NotSent(String),
    /// The request was sent, but no response arrived.
    Lost(String),
}

/// Why the next attempt prefers a different node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspicion {
    /// The node is or was recently reachable, but does not appear to be the leader.
    NotLeading,
    /// The node is unreachable.
    Unreachable,
}

impl Failure {
    /// What this failure implies about the target node. `None` if the node is the leader or gave a leader hint.
    pub fn suspicion(&self) -> Option<Suspicion> {
        match self {
            Failure::NotSent(_) => Some(Suspicion::Unreachable),
            Failure::Lost(_) => Some(Suspicion::NotLeading),
            Failure::Answered(error) => match error.reason {
                Reason::NotLeader
                | Reason::Unavailable
                | Reason::ShuttingDown
                | Reason::ReplicaStopped
                | Reason::Timeout
                | Reason::TimeoutIndefinite => error.leader_hint.is_none().then_some(Suspicion::NotLeading),
                _ => None,
            },
        }
    }

    /// Converts the failure into an error for a caller that does not retry.
    pub fn into_error(self) -> Error {
        match self {
            Failure::Answered(error) => error,
            Failure::NotSent(why) => {
                Error::definite(Reason::Unavailable, format!("the request was not sent: {why}; nothing happened"))
            }
            Failure::Lost(why) => lost(&why),
        }
    }
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Return this error to the caller.
    GiveUp(Error),
    /// Retry, on the hinted leader if there is one.
    Again { leader: Option<NodeId>, unknown: bool },
    /// Route the operation again: it went to the wrong group or used a stale map.
    Reroute { error: Error, unknown: bool },
    /// Resolve the blocking lock first.
    Unblock(Error),
    /// The range is write-fenced: retry when its route changes.
    Park { error: Error, unknown: bool },
}

/// Decides how to handle a failed attempt. `unknown` is true if an earlier attempt may have been logged.
pub fn decide(repeat: Repeat, unknown: bool, failure: Failure) -> Next {
    match failure {
        Failure::NotSent(_) => Next::Again { leader: None, unknown },
        Failure::Lost(why) => after_unknown(repeat, lost(&why)),
        // The outcome of earlier attempts can no longer be determined, and a retry would get the same error.
        Failure::Answered(error) if error.reason == Reason::IdempotencyExpired => {
            Next::GiveUp(preserve_unknown(unknown, error))
        }
        Failure::Answered(error) if error.is_unknown() => after_unknown(repeat, error),
        Failure::Answered(error) if is_misrouted(error.reason) => Next::Reroute { error, unknown },
        Failure::Answered(error) if error.lock.is_some() => Next::Unblock(error),
        Failure::Answered(error)
            if error.reason == Reason::RouteFenced
                && may_hold_locks(repeat, unknown)
                && guards::on(Guard::HolderNeverParks) =>
        {
            Next::GiveUp(preserve_unknown(unknown, error))
        }
        Failure::Answered(error) if error.reason == Reason::RouteFenced => Next::Park { error, unknown },
        // Only this attempt timed out. The caller checks the request's deadline.
        Failure::Answered(error) if error.is_transient() || error.reason == Reason::Timeout => {
            Next::Again { leader: error.leader_hint, unknown }
        }
        Failure::Answered(error) => Next::GiveUp(preserve_unknown(unknown, error)),
    }
}

/// Whether the group rejected the operation because of range ownership, so that it must be routed again.
pub fn is_misrouted(reason: Reason) -> bool {
    matches!(reason, Reason::RouteMoved | Reason::StaleRoute | Reason::CutoverPending)
}

/// Whether the transaction might hold locks while this operation waits.
fn may_hold_locks(repeat: Repeat, unknown: bool) -> bool {
    match repeat {
        Repeat::Holder => true,
        Repeat::Locking => unknown,
        Repeat::Read | Repeat::Recognised | Repeat::Never => false,
    }
}

fn after_unknown(repeat: Repeat, error: Error) -> Next {
    match repeat {
        Repeat::Read => Next::Again { leader: error.leader_hint, unknown: false },
        Repeat::Recognised | Repeat::Holder | Repeat::Locking => {
            Next::Again { leader: error.leader_hint, unknown: true }
        }
        Repeat::Never if !guards::on(Guard::BlindWriteOnce) => Next::Again { leader: error.leader_hint, unknown: true },
        Repeat::Never => Next::GiveUp(error.with_certainty(Certainty::Unknown)),
    }
}

/// The error to return at the deadline. `last` is the most recent failure.
pub fn at_deadline(unknown: bool, last: Option<&Failure>) -> Error {
    let why = match last {
        None => "no attempt completed".to_owned(),
        Some(Failure::Answered(error)) => error.to_string(),
        Some(Failure::NotSent(why) | Failure::Lost(why)) => why.clone(),
    };
    let error = if unknown {
        Error::unknown(
            Reason::TimeoutIndefinite,
            format!(
                "the deadline passed after a response was lost ({why}); it may have happened: settle it by its \
                 idempotency key"
            ),
        )
    } else {
        Error::definite(Reason::Timeout, format!("the deadline passed and nothing happened; last error: {why}"))
    };
    if let Some(Failure::Answered(cause)) = last { error.caused_by(cause) } else { error }
}

/// After an attempt with an unknown outcome, only a result from apply is definite.
pub(crate) fn preserve_unknown(unknown: bool, error: Error) -> Error {
    let from_apply = matches!(error.reason, Reason::IdempotencySettled | Reason::IdempotencyReused);
    if !unknown || from_apply || !guards::on(Guard::UnknownSticks) {
        return error;
    }
    // A client on its first attempt treats an expired key as a definite rejection: it cannot see this node's retries.
    let reason = if error.reason == Reason::IdempotencyExpired { Reason::TimeoutIndefinite } else { error.reason };
    error
        .with_certainty(Certainty::Unknown)
        .with_reason(reason)
        .reworded(|message| format!("{EARLIER_ATTEMPT}{message}"))
}

fn lost(why: &str) -> Error {
    Error::unknown(
        Reason::TimeoutIndefinite,
        format!(
            "the response was lost ({why}); it may have happened: read the key, or send writes with an idempotency key"
        ),
    )
}

#[cfg(test)]
mod tests {
    use drover_types::{Attempt, LockInfo, Timestamp, TxnId, TxnRef};

    use super::*;

    fn definite(reason: Reason) -> Failure {
        Failure::Answered(Error::definite(reason, "x"))
    }

    fn unknown(reason: Reason) -> Failure {
        Failure::Answered(Error::unknown(reason, "x"))
    }

    /// Returns whether the operation is retried and whether its outcome is now unknown.
    fn verdict(next: &Next) -> (bool, bool) {
        match next {
            Next::Again { unknown, .. } | Next::Reroute { unknown, .. } | Next::Park { unknown, .. } => {
                (true, *unknown)
            }
            Next::GiveUp(error) => (false, error.is_unknown()),
            Next::Unblock(_) => panic!("no failure of these tables names a lock"),
        }
    }

    #[test]
    fn a_lock_error_leads_to_lock_resolution() {
        let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt::default() };
        let [start_ts, expire_at] = [1, 2].map(Timestamp::from_raw);
        let lock = LockInfo { key: "k".into(), txn, primary: "p".into(), start_ts, expire_at };
        let error = Error::definite(Reason::Locked, "x").with_lock(Some(Box::new(lock)));
        for repeat in [Repeat::Read, Repeat::Recognised, Repeat::Never] {
            let next = decide(repeat, false, Failure::Answered(error.clone()));
            assert_eq!(next, Next::Unblock(error.clone()));
        }
    }

    #[test]
    fn retries_depend_on_the_failure_and_the_operation_kind() {
        use Repeat::{Never, Read, Recognised};
        let gone = || Failure::Lost("reset".to_owned());
        let unsent = || Failure::NotSent("refused".to_owned());
        #[rustfmt::skip]
        let table = [
            // repeat, unknown before, failure, (again, unknown after)
            (Read, false, gone(), (true, false)),
            (Read, false, unknown(Reason::ReplicaStopped), (true, false)),
            (Never, false, gone(), (false, true)),
            (Never, false, unknown(Reason::TimeoutIndefinite), (false, true)),
            (Never, false, unsent(), (true, false)),
            (Never, false, definite(Reason::NotLeader), (true, false)),
            (Never, false, definite(Reason::StaleRoute), (true, false)),
            (Never, false, definite(Reason::KeyTooLarge), (false, false)),
            (Recognised, false, gone(), (true, true)),
            (Recognised, true, unsent(), (true, true)),
            (Recognised, true, definite(Reason::NotLeader), (true, true)),
            (Never, false, definite(Reason::Timeout), (true, false)),
            (Recognised, false, definite(Reason::Timeout), (true, false)),
            (Recognised, true, definite(Reason::Timeout), (true, true)),
            (Recognised, true, definite(Reason::DiskFull), (false, true)),
            (Recognised, true, definite(Reason::IdempotencyExpired), (false, true)),
            (Recognised, false, unknown(Reason::IdempotencyExpired), (false, true)),
            (Recognised, true, unknown(Reason::IdempotencyExpired), (false, true)),
            (Recognised, false, unknown(Reason::TimeoutIndefinite), (true, true)),
            (Recognised, true, definite(Reason::IdempotencySettled), (false, false)),
            (Recognised, true, definite(Reason::IdempotencyReused), (false, false)),
        ];
        for (repeat, before, failure, expect) in table {
            let next = decide(repeat, before, failure.clone());
            assert_eq!(verdict(&next), expect, "{repeat:?} {before} {failure:?} -> {next:?}");
        }
    }

    #[test]
    fn an_expired_key_is_reported_only_without_an_earlier_unknown_attempt() {
        for (before, reason) in [(false, Reason::IdempotencyExpired), (true, Reason::TimeoutIndefinite)] {
            let next = decide(Repeat::Recognised, before, unknown(Reason::IdempotencyExpired));
            std::assert_matches!(&next, Next::GiveUp(error) if error.reason == reason && error.is_unknown());
        }
    }

    #[test]
    fn ownership_errors_reroute_and_keep_an_unknown_outcome() {
        for reason in Reason::ALL {
            for before in [false, true] {
                let next = decide(Repeat::Recognised, before, definite(*reason));
                let rerouted = matches!(next, Next::Reroute { unknown, .. } if unknown == before);
                assert_eq!(rerouted, is_misrouted(*reason), "{reason}");
            }
        }
    }

    #[test]
    fn a_fence_parks_only_operations_that_hold_no_locks() {
        for before in [false, true] {
            for repeat in [Repeat::Read, Repeat::Recognised, Repeat::Never] {
                let next = decide(repeat, before, definite(Reason::RouteFenced));
                assert!(matches!(next, Next::Park { unknown, .. } if unknown == before), "{repeat:?}: {next:?}");
            }
            let next = decide(Repeat::Holder, before, definite(Reason::RouteFenced));
            std::assert_matches!(&next, Next::GiveUp(error) if error.is_unknown() == before);
        }
        let first = decide(Repeat::Locking, false, definite(Reason::RouteFenced));
        assert!(matches!(first, Next::Park { unknown: false, .. }), "it holds nothing yet: {first:?}");
        let again = decide(Repeat::Locking, true, definite(Reason::RouteFenced));
        assert!(matches!(&again, Next::GiveUp(error) if error.is_unknown()), "it may hold locks: {again:?}");
    }

    #[test]
    fn a_parking_rejection_is_definite_only_without_an_unknown_attempt() {
        for unknown in [false, true] {
            let error = preserve_unknown(unknown, Error::definite(Reason::Unavailable, "full").retry_after_ms(50));
            assert_eq!((error.reason, error.is_unknown()), (Reason::Unavailable, unknown));
            assert_eq!(error.retry_after_ms, Some(50));
        }
    }

    #[test]
    fn the_deadline_is_definite_only_if_no_attempt_was_unknown() {
        assert_eq!(at_deadline(false, None).reason, Reason::Timeout);
        let late = at_deadline(true, Some(&definite(Reason::NotLeader)));
        assert_eq!((late.reason, late.is_unknown()), (Reason::TimeoutIndefinite, true));
    }

    #[test]
    fn a_hint_is_followed() {
        let error = Error::definite(Reason::NotLeader, "x").leader_hint(Some(NodeId(3)));
        assert_eq!(
            decide(Repeat::Read, false, Failure::Answered(error)),
            Next::Again { leader: Some(NodeId(3)), unknown: false }
        );
    }
}
