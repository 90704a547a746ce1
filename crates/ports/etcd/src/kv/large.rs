//! Runs a Txn whose range deletes exceed the limits of an ordinary transaction. It becomes a *large transaction*, which
//! commits in chunks. A node runs one of those at a time.

use std::time::Duration;

use drover_front::Large;
use drover_txn::{TransactionOptions, is_conflict};
use drover_types::{Mutation, Reservation, Timestamp, TxnId, TxnUpdate};
use tokio::time::{Instant, sleep, timeout_at};

use super::commit::{ClosedLease, Evaluated, evaluate, only_attempt};
use super::respond::{Plan, respond};
use super::validate::Access;
use crate::{Call, Error, Result, lease, pb};

/// The timeout for waiting behind other large transactions, together with the reads of all attempts.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The disk space of a row besides its key and value.
const ROW_BYTES: usize = 96;

/// Runs the Txn. The caller's rights on `access` must have been checked.
///
/// Once started, it runs to its end even if the client disconnects. Otherwise it might never finish: etcdctl gives up
/// after 5 s, and so would each retry.
pub(super) async fn txn(call: &Call, request: pb::TxnRequest, access: Access) -> Result<pb::TxnResponse> {
    let mut own = call.for_update();
    own.deadline = Instant::now() + TIMEOUT;
    let large = timeout_at(own.deadline, call.store.attachment.large()).await.map_err(|_| Error::TIMED_OUT)??;
    let task = tokio::spawn(async move {
        let (plan, at) = commit(&own, &large, &request, &access).await?;
        own.deadline = Instant::now() + TIMEOUT;
        let response = large.run(None, respond((plan, own.at(at)))).await?;
        Ok::<_, Error>((response, own))
    });
    let (response, own) = task.await.map_err(|_| Error::TIMED_OUT)??;
    call.adopt(own);
    Ok(response)
}

/// Commits the Txn, retrying after conflicts. Even the first attempt reserves the written keys against other writers,
/// because a retry is expensive.
async fn commit<'a>(
    call: &Call,
    large: &Large,
    request: &'a pb::TxnRequest,
    access: &Access,
) -> Result<(Plan<'a>, Timestamp)> {
    let keyspace = call.store.attachment.id();
    let node = call.store.attachment.background();
    let mut conflicts = 0;
    loop {
        let id = TxnId(rand::random());
        let run = call.for_update().with_own_memory(large.memory_bytes());
        let reservation = Reservation::new(id, access.writes.clone(), Duration::MAX);
        // A reservation only makes conflicts less likely, so its failure can be ignored.
        let _ = node.reserve_ranges(keyspace, reservation.clone(), None).await;
        let result = large.run(Some(reservation.clone()), Box::pin(attempt(&run, large, id, request, access))).await;
        let _ = node.reserve_ranges(keyspace, reservation.release(), None).await;
        match result {
            Ok(Ok(committed)) => {
                call.adopt(run);
                return Ok(committed);
            }
            Ok(Err(ClosedLease(id))) => Box::pin(lease::finish_revocation(call, id)).await?,
            Err(error) if error.refusal().is_some_and(is_conflict) => {
                conflicts += 1;
                sleep(TransactionOptions::default().backoff(conflicts, rand::random())).await;
            }
            Err(error) => return Err(error),
        }
    }
}

async fn attempt<'a>(
    call: &Call,
    large: &Large,
    id: TxnId,
    request: &'a pb::TxnRequest,
    access: &Access,
) -> Result<Result<(Plan<'a>, Timestamp), ClosedLease>> {
    let view = call.now().await?;
    let Evaluated { plan, reads, mutations } =
        match evaluate(view, request, access, large.limits().txn_mutations).await? {
            Ok(evaluated) => evaluated,
            Err(closed) => return Ok(Err(closed)),
        };
    let mutations: Vec<_> =
        mutations.into_iter().map(|(key, update)| Mutation { key, update: update.into() }).collect();
    check_space(call, &mutations)?;
    Ok(Ok((plan, large.commit(only_attempt(id, view.at, mutations, reads), None).await?)))
}

fn check_space(call: &Call, mutations: &[Mutation]) -> Result<()> {
    let only_deletes = mutations.iter().all(|mutation| mutation.update == TxnUpdate::Delete);
    let session = if only_deletes { &call.session.freeing() } else { &call.session };
    // Each row is written three times: to the Raft log, as a lock, and as a version.
    let bytes = mutations.iter().map(|mutation| 3 * (mutation.payload_bytes() + ROW_BYTES) as u64).sum();
    Ok(session.check_space(call.store.attachment.id(), mutations.iter().map(|mutation| &mutation.key), bytes)?)
}
