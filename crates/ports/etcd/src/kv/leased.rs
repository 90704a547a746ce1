//! Puts a key with a lease, such as a Kubernetes Event, in one commit and without a read.
//!
//! The transaction's start timestamp is one at which the lease is known to have been open (not revoked), and its read
//! set has the lease's row. If the lease was revoked since then, the commit conflicts, so a stale entry in
//! [`OpenLeases`] is safe.

use std::collections::HashMap;

use bytes::Bytes;
use drover_etcdtypes::row::{index_key, lease_key};
use drover_types::atomic::{AtomicOp, Change, Replace};
use drover_types::{Mutation, ReadSet, Timestamp, TxnUpdate};
use parking_lot::Mutex;

use super::atomic;
use crate::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::request_op::Request::RequestPut;
use crate::{Call, Result, pb};

const CAPACITY: usize = 4_096;

/// A timestamp at which each recently used lease was open.
#[derive(Default)]
pub(crate) struct OpenLeases(Mutex<HashMap<i64, Timestamp>>);

impl OpenLeases {
    pub(super) fn insert(&self, id: i64, open_at: Timestamp) {
        let mut leases = self.0.lock();
        if leases.len() == CAPACITY && !leases.contains_key(&id) {
            leases.clear();
        }
        leases.insert(id, open_at);
    }

    fn get(&self, id: i64) -> Option<Timestamp> {
        self.0.lock().get(&id).copied()
    }
}

/// The put of a Txn on one key, if it has a lease, and is unconditional or only creates the key.
pub(super) fn only_put(request: &pb::TxnRequest) -> Option<&pb::PutRequest> {
    let [pb::RequestOp { request: Some(RequestPut(put)) }] = &request.success[..] else { return None };
    let fits = match &request.compare[..] {
        // A commit returns no previous value.
        [] => !put.prev_kv,
        [compare] => requires_absence(compare),
        _ => false,
    };
    // The header fields of an atomic operation are unsigned, so a negative lease id needs the general path.
    (fits && put.lease > 0 && !put.ignore_value).then_some(put)
}

fn requires_absence(compare: &pb::Compare) -> bool {
    let target = match compare.target_union {
        Some(TargetUnion::ModRevision(0)) => CompareTarget::Mod,
        Some(TargetUnion::CreateRevision(0)) => CompareTarget::Create,
        _ => return false,
    };
    compare.target == target as i32 && compare.result == CompareResult::Equal as i32
}

/// Commits the put. Returns `None`, having changed nothing, if the general path must run it: the lease may not be open
/// or is in another Raft group, the compare is false, or the key exists without this lease or with an imported
/// revision.
pub(super) async fn put(
    call: &Call,
    request: &pb::TxnRequest,
    key: &Bytes,
    put: &pb::PutRequest,
) -> Result<Option<pb::TxnResponse>> {
    let store = &call.store;
    let limits = call.store.attachment.limits();
    let Some(open_at) = store.open_leases.get(put.lease) else { return Ok(None) };
    let header = atomic::envelope(store.revisions, put.lease);
    let requires_absence = !request.compare.is_empty();
    let change = Change::Replace(Replace { header, requires_absence, ..Default::default() });
    let op = AtomicOp { max_value_bytes: limits.value_bytes as u64, ..AtomicOp::new(change, put.value.clone()) };
    let mutations = vec![
        Mutation { key: key.clone(), update: TxnUpdate::Atomic(Box::new(op)) },
        Mutation { key: index_key(put.lease, key), update: TxnUpdate::Put { value: Bytes::new(), ttl_ms: None } },
    ];
    let reads = ReadSet { keys: vec![lease_key(put.lease)], intervals: Vec::new() };
    if limits.check_txn(&mutations, &reads).is_err() {
        return Ok(None);
    }
    let commit_ts = match atomic::commit(call, open_at, mutations, reads).await {
        Ok(Some(commit_ts)) => commit_ts,
        // Fall back to the general path after any definite refusal. The compare may be false, and a Txn that writes
        // nothing must succeed even on a full disk or over a quota.
        Err(error) if error.refusal().is_none() => return Err(error),
        Ok(None) | Err(_) => {
            store.open_leases.0.lock().remove(&put.lease);
            return Ok(None);
        }
    };
    store.open_leases.insert(put.lease, commit_ts);
    Ok(Some(atomic::respond(call, commit_ts, vec![None])))
}
