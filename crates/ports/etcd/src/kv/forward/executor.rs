//! The executor's side of forwarding: runs the Txns that other nodes send to this one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::Session;
use drover_txn::is_conflict;
use drover_types::{Mutation, Timestamp, TxnId};
use futures::FutureExt;
use prost::Message;

use super::{MAX_BYTES, Outcome, Reply, Request};
use crate::kv::commit::{Evaluated, evaluate, only_attempt};
use crate::kv::respond::{Applied, respond};
use crate::kv::validate;
use crate::schema::Schema;
use crate::{Call, Store, pb};

/// How long after [`Request::since`] a Txn may commit, unless `txn.max_age_ms` is shorter.
const MAX_AGE: Duration = Duration::from_secs(10);

/// Accepts forwarded Txns. Never returns.
pub(crate) async fn serve(store: Arc<Store>) {
    let attachment = store.attachment.clone();
    let handler = move |users, request| {
        let reply = execute(Arc::clone(&store), users, request);
        reply
            .map(|reply| Ok(reply.unwrap_or(Reply { outcome: Some(Outcome::Returned(())) }).encode_to_vec().into()))
            .boxed()
    };
    attachment.accept_forwarded(handler).await;
}

/// Runs one forwarded Txn. Returns `None` if nothing was changed and the origin should run it instead.
async fn execute(store: Arc<Store>, users: Vec<Session>, request: Bytes) -> Option<Reply> {
    let Request { id, since, timeout_ms, txn } = Request::decode(request).ok()?;
    let id = TxnId(id.try_into().ok()?);
    let since = Timestamp::from_raw(since);
    let caller = Call::new(Arc::clone(&store), users.first()?, Some(Duration::from_millis(timeout_ms)));
    caller.hold(Schema::named("TxnRequest").measure(&txn).ok()?).ok()?;
    let request = pb::TxnRequest::decode(txn).ok()?;
    let access = validate::txn(&request, store.max_txn_ops).ok()?;
    caller.check(&access.reads, &access.writes).await.ok()?;

    let call = caller.deferring().for_update();
    let turns = store.queues.wait_all(access.written_keys(), call.deadline).await.ok()?;
    let view = call.now().await.ok()?;
    let Evaluated { plan, reads, mutations } = evaluate(view, &request, &access, 0).await.ok()?.ok()?;
    if mutations.is_empty() {
        drop(turns);
        return Some(Reply { outcome: Some(short_response((plan, view)).await?) });
    }
    let mutations = mutations.into_iter().map(|(key, update)| Mutation { key, update: update.into() }).collect();
    let commit = only_attempt(id, view.at, mutations, reads);
    // The origin fences this commit with a rollback record, which is kept only for a limited time. So the commit must
    // not happen later than this.
    let not_after =
        Timestamp::new(since.physical().saturating_add_ms(store.txn_max_age.min(MAX_AGE).as_millis() as u64), 0);
    let committed = call.session.commit(store.attachment.id(), commit, Some(not_after), call.timeout()).await;
    drop(turns);
    let outcome = match committed {
        Ok(at) => short_response((plan, call.at(at))).await.or(Some(Outcome::Committed(at.raw()))),
        Err(error) if !error.is_unknown() && is_conflict(error.reason) => Some(Outcome::Conflict(())),
        Err(error) if !error.is_unknown() => return None,
        Err(_) => None,
    };
    Some(Reply { outcome })
}

async fn short_response((plan, view): Applied<'_>) -> Option<Outcome> {
    let response = respond((plan, view)).await.ok()?;
    let is_whole = view.call.held.lock().deferred.as_ref().is_none_or(Vec::is_empty);
    (is_whole && response.encoded_len() <= MAX_BYTES).then_some(Outcome::Response(response))
}
