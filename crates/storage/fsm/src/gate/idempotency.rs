//! Returns the recorded outcome to a retry, and refuses operations that were settled or whose record may have been
//! removed.

use drover_guards::{self as guards, Guard};
use drover_types::{Idempotency, OpResult, Outcome, Refusal, Timestamp};

use crate::codec::outcome::OutcomeRecord;

/// The kind of operation that carries an idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// A write, with its fingerprint and commit timestamp.
    Write { fingerprint: u64, commit_ts: Timestamp },
    /// A settle of the write that carries the key.
    Settle,
}

/// Checks an operation against `recorded`, the record stored under its idempotency key. Returns the result to
/// reply with, or `None` if the operation may proceed to the remaining gates.
///
/// A record outlives its `not_after` until an entry removes it, so the gate returns a recorded outcome regardless of
/// the horizon. If there is no record and `not_after` is at or below the horizon, the outcome can no longer be
/// determined.
pub fn known_result(
    attempt: Attempt,
    idempotency: &Idempotency,
    recorded: Option<&OutcomeRecord>,
    record_horizon: Timestamp,
) -> Option<OpResult> {
    let expired = Some(Err(Refusal::IdempotencyExpired { not_after: idempotency.not_after }));
    match (attempt, recorded) {
        (Attempt::Settle, Some(record)) => Some(Ok(record.outcome.clone())),
        (Attempt::Write { .. }, Some(OutcomeRecord { outcome: Outcome::Settled, .. })) => {
            Some(Err(Refusal::IdempotencySettled))
        }
        (Attempt::Write { fingerprint, .. }, Some(record)) if record.fingerprint != fingerprint => {
            Some(Err(Refusal::IdempotencyReused))
        }
        (Attempt::Write { .. }, Some(record)) => Some(Ok(record.outcome.clone())),
        (_, None) if idempotency.not_after <= record_horizon && guards::on(Guard::ForgottenRecords) => expired,
        (Attempt::Write { commit_ts, .. }, None)
            if commit_ts > idempotency.not_after && guards::on(Guard::NotAfter) =>
        {
            expired
        }
        (Attempt::Write { .. } | Attempt::Settle, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use drover_types::Outcome;

    use super::*;
    use crate::state::tests::ts;

    fn write(fingerprint: u64, commit_ts: u64) -> Attempt {
        Attempt::Write { fingerprint, commit_ts: ts(commit_ts) }
    }

    #[test]
    fn the_first_recorded_outcome_is_final() {
        use Attempt::Settle;
        let written = Outcome::Written { commit_ts: ts(3) };
        let failed = Outcome::CompareFailed { current: None };
        let record =
            |outcome: &Outcome| Some(OutcomeRecord { fingerprint: 7, not_after: ts(10), outcome: outcome.clone() });
        let replayed = |outcome: &Outcome| Some(Ok(outcome.clone()));
        let refused = |refusal| Some(Err(refusal));
        let expired = || refused(Refusal::IdempotencyExpired { not_after: ts(10) });
        let settled = Outcome::Settled;
        // attempt, record, horizon, result
        let table = [
            ("a first attempt", write(7, 5), None, 0, None),
            ("at not_after", write(7, 10), None, 9, None),
            ("past not_after", write(7, 11), None, 0, expired()),
            ("records may have been removed", write(7, 5), None, 10, expired()),
            ("a retry", write(7, 5), record(&written), 0, replayed(&written)),
            ("a retry of a failed compare", write(7, 5), record(&failed), 0, replayed(&failed)),
            ("a retry past not_after", write(7, 11), record(&written), 0, replayed(&written)),
            ("a retry with a removable record", write(7, 5), record(&written), 10, replayed(&written)),
            ("another operation", write(8, 5), record(&written), 0, refused(Refusal::IdempotencyReused)),
            ("a late attempt after a settle", write(7, 5), record(&settled), 0, refused(Refusal::IdempotencySettled)),
            ("any write after a settle", write(8, 99), record(&settled), 99, refused(Refusal::IdempotencySettled)),
            ("a settle without a record", Settle, None, 0, None),
            ("a settle at the horizon", Settle, None, 10, expired()),
            ("a settle of a write", Settle, record(&written), 0, replayed(&written)),
            ("a settle of a failed compare", Settle, record(&failed), 99, replayed(&failed)),
            ("a second settle", Settle, record(&settled), 0, replayed(&settled)),
        ];
        let idempotency = Idempotency { key: "k".into(), not_after: ts(10) };
        for (case, attempt, recorded, horizon, expect) in table {
            assert_eq!(known_result(attempt, &idempotency, recorded.as_ref(), ts(horizon)), expect, "{case}");
        }
    }
}
