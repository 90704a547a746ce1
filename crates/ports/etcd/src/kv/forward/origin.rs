//! Sends a Txn to the leader of its keys, and learns its outcome.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_etcdtypes::row::lease_key;
use drover_guards::{self as guards, Guard};
use drover_types::{NodeId, Reason, Timestamp, TxnId, TxnStatus};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{MAX_BYTES, Outcome, Reply, Request};
use crate::kv::commit::evaluate;
use crate::kv::respond::respond;
use crate::kv::validate::Access;
use crate::{Call, Error, Result, Store, pb};

/// After this many conflicts the origin runs the Txn itself, because a local transaction can reserve its keys against
/// other writers.
const ATTEMPTS: usize = 3;
/// A Txn with more writes is not forwarded, because [`settle`] needs a rollback for each key that it may write.
const MAX_WRITES: usize = 32;
/// How long to stop forwarding to a node that has declined a Txn, for example because it has no etcd port.
const PAUSE: Duration = Duration::from_secs(1);
const LEADER_POLL: Duration = Duration::from_millis(100);

/// What a node remembers for forwarding.
#[derive(Default)]
pub(crate) struct Origin {
    issued: AtomicU64,
    paused_until: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Origin {
    /// Records a recently issued timestamp for [`Request::since`]. The node's health probe supplies it.
    pub fn observe(&self, at: Timestamp) {
        self.issued.fetch_max(at.raw(), Ordering::Relaxed);
    }
}

/// Forwards a Txn to the leader of its keys. Returns `None`, having changed nothing, if the Txn must run on this node.
pub(in crate::kv) async fn run(
    call: &Call,
    request: &pb::TxnRequest,
    access: &Access,
) -> Result<Option<pb::TxnResponse>> {
    let store = &call.store;
    if access.deletes_range || access.writes.len() > MAX_WRITES || request.encoded_len() > MAX_BYTES {
        return Ok(None);
    }
    let is_paused = |node: &NodeId| store.origin.paused_until.lock().get(node).is_some_and(|at| Instant::now() < *at);
    for _ in 0..ATTEMPTS {
        let id = TxnId(rand::random());
        let since = Timestamp::from_raw(store.origin.issued.load(Ordering::Relaxed));
        let Some(node) = leader(store, access).filter(|node| since != Timestamp::ZERO && !is_paused(node)) else {
            break;
        };
        let deposed = async {
            while leader(store, access) == Some(node) {
                sleep(LEADER_POLL).await;
            }
        };
        let replied = tokio::select! {
            biased;
            outcome = send(call, node, id, since, request) => outcome,
            () = deposed => None,
        };
        let (outcome, label) = match replied {
            Some(outcome @ (Outcome::Response(_) | Outcome::Committed(_))) => (outcome, "ran"),
            Some(outcome) => (outcome, "returned"),
            None => (settle(call, id, since, access).await?, "settled"),
        };
        store.attachment.count_forwarded(label, 1);
        match outcome {
            Outcome::Response(response) => {
                call.hold(response.encoded_len()).map_err(Error::after_commit)?;
                let header = response.header.and_then(|header| store.header(header.revision));
                return Ok(Some(pb::TxnResponse { header, ..response }));
            }
            Outcome::Committed(at) => {
                let response = Box::pin(rebuild(call, request, access, Timestamp::from_raw(at))).await;
                return response.map(Some).map_err(Error::after_commit);
            }
            Outcome::Conflict(()) => drover_front::trace::conflict(),
            Outcome::Returned(()) => break,
        }
    }
    Ok(None)
}

/// The remote node that leads all keys and leases of a Txn, if there is one. For a range, only its first key is
/// considered.
fn leader(store: &Store, access: &Access) -> Option<NodeId> {
    let keys = access.writes.iter().chain(&access.reads).map(|keys| keys.start().clone());
    let mut leaders =
        keys.chain(access.leases.iter().copied().map(lease_key)).map(|key| store.attachment.remote_leader(&key));
    leaders.next()?.filter(|first| leaders.all(|other| other == Some(*first)))
}

/// Sends the Txn to `node`. Returns `None` if the outcome is unknown. It waits for at most half of the call's remaining
/// time, to leave the rest for [`settle`].
async fn send(call: &Call, node: NodeId, id: TxnId, since: Timestamp, txn: &pb::TxnRequest) -> Option<Outcome> {
    let timeout = call.timeout()?.min(call.store.attachment.default_timeout()) / 2;
    let timeout_ms = timeout.as_millis() as u64;
    let txn = txn.encode_to_vec().into();
    let request = Request { id: id.0.into(), since: since.raw(), timeout_ms, txn }.encode_to_vec().into();
    match call.store.attachment.forward(node, &[&call.session], request, timeout).await.ok()? {
        Some(reply) => Reply::decode(reply).ok()?.outcome,
        None => {
            call.store.origin.paused_until.lock().insert(node, Instant::now() + PAUSE);
            Some(Outcome::Returned(()))
        }
    }
}

/// Resolves an unknown outcome: rolls the transaction back, unless it has committed.
///
/// A transaction's outcome record is stored under its primary key, the lowest one that it writes. That depends
/// on the compares, so this tries every candidate.
async fn settle(call: &Call, id: TxnId, since: Timestamp, access: &Access) -> Result<Outcome> {
    for key in access.written_keys() {
        let why = match call.session.abort_txn(call.store.attachment.id(), id, key.clone(), since, call.timeout()).await
        {
            Ok(TxnStatus::RolledBack { .. }) => continue,
            Ok(_) if !guards::on(Guard::ForwardedOutcomeKept) => break,
            Ok(TxnStatus::Committed { commit_ts, .. }) => return Ok(Outcome::Committed(commit_ts.raw())),
            Ok(_) => Reason::TxnTooOld,
            Err(error) => error.reason,
        };
        let message = "the node that ran the request did not respond, and it may have been applied; read its keys";
        return Err(drover_types::Error::unknown(why, message).into());
    }
    Ok(Outcome::Returned(()))
}

/// Rebuilds the response of a Txn that committed at `at`, by evaluating it on the snapshot just before. The commit
/// validated all of the executor's reads, so the compares choose the same branches.
async fn rebuild(call: &Call, request: &pb::TxnRequest, access: &Access, at: Timestamp) -> Result<pb::TxnResponse> {
    let before = call.at(at.prev().ok_or_else(Error::unexpected)?);
    let evaluated = evaluate(before, request, access, 0).await?.map_err(|_| Error::unexpected())?;
    respond((evaluated.plan, call.at(at))).await
}
