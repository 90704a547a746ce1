//! Commits a transaction. If the response is lost, *settles* it: requests a rollback, whose answer gives the outcome.

use std::time::Duration;

use bytes::Bytes;
use drover_front::{Large, Session, pause};
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Mutation, ReadSet, Reason, Timestamp, TxnId, TxnStatus};
use drover_wire::CommitRequest;
use tokio::time::Instant;

use crate::adapter::{Result, Store};

const SETTLE_BACKOFF: Duration = Duration::from_millis(50);

/// The request for a transaction's only attempt to commit.
pub(crate) fn request(id: TxnId, start_ts: Timestamp, mutations: Vec<Mutation>, reads: ReadSet) -> CommitRequest {
    CommitRequest { id, number: 1, start_ts, mutations, reads, feed_acks: Vec::new(), timeout_ms: None }
}

/// Commits the request. A definite error means that the transaction will never commit. A read-only transaction sends
/// nothing, because it is serialized at its snapshot.
pub(crate) async fn commit(
    store: &Store,
    session: &Session,
    large: Option<&Large>,
    request: CommitRequest,
    not_after: Option<Timestamp>,
) -> Result<()> {
    let Some(primary) = request.mutations.first().map(|first| first.key.clone()) else { return Ok(()) };
    let CommitRequest { id, start_ts, .. } = request;
    let not_after = not_after.filter(|_| guards::on(Guard::LeaseBoundsCommit));
    let result = match large {
        Some(large) => Box::pin(large.commit(request, not_after)).await.map(drop),
        None => Box::pin(session.commit(store.attachment().id(), request, not_after, None)).await.map(drop),
    };
    outcome(store, session, id, start_ts, primary, result).await
}

/// Settles a commit whose `result` is unknown. `store` has its primary.
pub(crate) async fn outcome(
    store: &Store,
    session: &Session,
    id: TxnId,
    start_ts: Timestamp,
    primary: Bytes,
    result: Result<()>,
) -> Result<()> {
    match result {
        Err(error) if error.is_unknown() && !guards::on(Guard::LostCommitSettled) => Err(rolled_back()),
        Err(error) if error.is_unknown() => match Box::pin(settle(store, session, id, start_ts, primary)).await {
            Some(TxnStatus::Committed { .. }) => Ok(()),
            Some(TxnStatus::RolledBack { .. }) => Err(rolled_back()),
            _ => Err(error),
        },
        result => result,
    }
}

fn rolled_back() -> Error {
    Error::definite(Reason::TxnAborted, "the commit was interrupted and rolled back; nothing was changed; try again")
}

/// Rolls the transaction back unless it has committed. Returns `None` if its group does not answer in time.
async fn settle(store: &Store, session: &Session, id: TxnId, start_ts: Timestamp, primary: Bytes) -> Option<TxnStatus> {
    let timeout = store.attachment().default_timeout();
    let deadline = Instant::now() + timeout;
    loop {
        let started = Instant::now();
        let remaining = pause::extend(deadline, timeout).checked_duration_since(started)?;
        match session.abort_txn(store.attachment().id(), id, primary.clone(), start_ts, Some(remaining)).await {
            Ok(status) => return Some(status),
            Err(error) if error.is_unknown() || error.is_transient() || pause::explains(&error, started) => {
                tokio::time::sleep(SETTLE_BACKOFF).await
            }
            Err(_) => return None,
        }
    }
}
