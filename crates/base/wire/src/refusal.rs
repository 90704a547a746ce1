use drover_types::{Error, Reason, Refusal, RouteHint};

/// Converts a gate's refusal to a caller-facing error. The refused proposal had no effect and never will. Only
/// [`Refusal::IdempotencyExpired`] has an unknown outcome: an earlier attempt with the same key may have applied, and
/// its record may have been removed.
pub fn refusal_to_error(refusal: &Refusal) -> Error {
    const REROUTE: &str = "nothing was changed; refresh the routes and retry";
    match refusal {
        Refusal::RouteMoved { hint: Some(RouteHint { group, version }) } => Error::definite(
            Reason::RouteMoved,
            format!("the range moved to group {group} at catalog version {version}; {REROUTE}"),
        ),
        Refusal::RouteMoved { hint: None } => {
            Error::definite(Reason::RouteMoved, format!("this group does not own the whole range; {REROUTE}"))
        }
        Refusal::CutoverPending => {
            Error::definite(Reason::CutoverPending, format!("the range is in cutover to another group; {REROUTE}"))
        }
        Refusal::StaleRoute { acquired_version } => Error::definite(
            Reason::StaleRoute,
            format!(
                "the request was routed by a map older than catalog version {acquired_version}, or has no map \
                 version; {REROUTE}"
            ),
        ),
        Refusal::RouteFenced { retry_after_ms } => Error::definite(
            Reason::RouteFenced,
            format!("writes to the range are fenced; nothing was changed; retry in {retry_after_ms} ms"),
        )
        .retry_after_ms(*retry_after_ms),
        Refusal::TimestampTooLow { floor } => Error::definite(
            Reason::TimestampTooLow,
            format!("the commit timestamp is not above {floor}; nothing was changed; retry with a new timestamp"),
        ),
        Refusal::Locked { lock } => {
            let before = format!("transaction {} holds a lock on ", lock.txn.id);
            Error::naming_key(Reason::Locked, &before, &lock.key, "; nothing was changed; retry")
                .with_lock(Some(lock.clone()))
        }
        Refusal::Conflict { key, changed_at } => {
            let after = format!(
                " changed at {changed_at}, after the snapshot that the transaction reads; nothing was changed; run the \
                 transaction again"
            );
            Error::naming_key(Reason::TxnConflict, "", key, &after)
        }
        Refusal::Counter { key, error } => error.naming(key),
        Refusal::TxnTooOld { start_ts, oldest } => Error::definite(
            Reason::TxnTooOld,
            format!(
                "the transaction reads the snapshot at {start_ts}, but only snapshots above {oldest} can still \
                 commit; this attempt changed nothing; run the transaction again"
            ),
        ),
        Refusal::TxnAborted { through } => Error::definite(
            Reason::TxnAborted,
            format!(
                "the transaction was rolled back up to attempt {through}; nothing was changed and these attempts will \
                 never commit; run the transaction again"
            ),
        ),
        Refusal::TxnReused => Error::definite(
            Reason::TxnReused,
            "the transaction's id was used for other mutations; nothing was changed; begin a new transaction",
        ),
        Refusal::NotExpired { expire_at } => Error::definite(
            Reason::FailedPrecondition,
            format!(
                "the transaction's locks are valid until at least {expire_at}; nothing was changed; wait, or abort it"
            ),
        ),
        Refusal::IdempotencyExpired { not_after } => Error::unknown(
            Reason::IdempotencyExpired,
            format!(
                "the idempotency key expired at {not_after}; this attempt changed nothing, but an earlier one may \
                 have applied; read the data to check, and use a new idempotency key"
            ),
        ),
        Refusal::IdempotencySettled => Error::definite(
            Reason::IdempotencySettled,
            "the operation was settled before it applied; nothing was changed and nothing will be; use a new key",
        ),
        Refusal::IdempotencyReused => Error::definite(
            Reason::IdempotencyReused,
            "the idempotency key was used for a different operation; nothing was changed; use a new key",
        ),
        Refusal::TermMismatch { admitted_term, entry_term } => Error::definite(
            Reason::NotLeader,
            format!(
                "leadership changed while the request was in flight (admitted in term {admitted_term}, appended in \
                 term {entry_term}); nothing was changed; retry"
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Attempt, CatalogVersion, GroupId, LockInfo, Timestamp, TxnId, TxnRef};

    use super::*;

    fn lock() -> LockInfo {
        LockInfo {
            key: "k".into(),
            txn: TxnRef { id: TxnId([1; 16]), attempt: Attempt::default() },
            primary: "p".into(),
            start_ts: Timestamp::from_raw(1),
            expire_at: Timestamp::from_raw(2),
        }
    }

    #[test]
    fn each_refusal_maps_to_a_reason_and_certainty() {
        let hint = RouteHint { group: GroupId(7), version: CatalogVersion(9) };
        let ts = Timestamp::from_raw(5);
        let table = [
            (Refusal::RouteMoved { hint: Some(hint) }, Reason::RouteMoved, false),
            (Refusal::RouteMoved { hint: None }, Reason::RouteMoved, false),
            (Refusal::CutoverPending, Reason::CutoverPending, false),
            (Refusal::StaleRoute { acquired_version: CatalogVersion(3) }, Reason::StaleRoute, false),
            (Refusal::RouteFenced { retry_after_ms: 20 }, Reason::RouteFenced, false),
            (Refusal::TimestampTooLow { floor: ts }, Reason::TimestampTooLow, false),
            (Refusal::Locked { lock: Box::new(lock()) }, Reason::Locked, false),
            (Refusal::Conflict { key: "k".into(), changed_at: ts }, Reason::TxnConflict, false),
            (Refusal::TxnTooOld { start_ts: ts, oldest: ts }, Reason::TxnTooOld, false),
            (Refusal::TxnAborted { through: Attempt::MAX }, Reason::TxnAborted, false),
            (Refusal::TxnReused, Reason::TxnReused, false),
            (Refusal::NotExpired { expire_at: ts }, Reason::FailedPrecondition, false),
            (Refusal::IdempotencyExpired { not_after: ts }, Reason::IdempotencyExpired, true),
            (Refusal::IdempotencySettled, Reason::IdempotencySettled, false),
            (Refusal::IdempotencyReused, Reason::IdempotencyReused, false),
            (Refusal::TermMismatch { admitted_term: 1, entry_term: 2 }, Reason::NotLeader, false),
        ];
        for (refusal, reason, unknown) in table {
            let error = refusal_to_error(&refusal);
            assert_eq!((error.reason, error.is_unknown()), (reason, unknown), "{refusal:?}");
            assert!(error.message.contains("changed nothing") || error.message.contains("nothing was changed"));
        }
        assert_eq!(refusal_to_error(&Refusal::RouteFenced { retry_after_ms: 20 }).retry_after_ms, Some(20));
    }
}
