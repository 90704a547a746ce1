//! Commits a Txn on one key with a compare-and-set, which is one log entry and needs no snapshot.

use bytes::Bytes;
use drover_front::op;
use drover_front::op::request::Stored;
use drover_types::{Expectation, Update, WriteKind};

use super::path::Path;
use super::respond::{Applied, Plan};
use super::state::{Rows, mutations};
use crate::{Call, Error, Result, pb};

/// After this many failed compare-and-sets, the Txn runs as a transaction, which can reserve the key against other
/// writers.
const ATTEMPTS: usize = 3;

/// Returns `None`, having changed nothing, if the request needs a transaction: it changes a lease's index, or it writes
/// nothing and so must answer from a snapshot.
pub(super) async fn commit<'a>(
    call: &'a Call,
    request: &'a pb::TxnRequest,
    key: &Bytes,
) -> Result<Option<Applied<'a>>> {
    let mut current = if creates(request, key) { None } else { call.reader().get(key.clone()).await? };
    for _ in 0..ATTEMPTS {
        let expect = current.as_ref().map_or(Expectation::Absent, |version| Expectation::Version(version.commit_ts));
        call.hold(current.as_ref().map_or(0, |version| version.value.len()))?;
        let old = current.map(|version| call.store.key_value(key, version)).transpose()?;
        let Some((plan, update)) = plan(request, key, old) else { break };
        let deletes = update == Update::Delete;
        let kind = WriteKind::CompareAndSet { key: key.clone(), expect, update };
        current = match call.execute(op::request::store(kind)).await {
            Ok(Stored::At(commit_ts)) => return Ok(Some((plan, call.at(commit_ts)))),
            Ok(Stored::CompareFailed(current)) => current,
            // A full disk still admits a transaction that only deletes.
            Err(error) if deletes && error == Error::NO_SPACE => break,
            Err(error) => return Err(error),
        };
    }
    Ok(None)
}

/// Whether the request has compares and would write the key if it were absent. The key usually is absent then, so the
/// first compare-and-set assumes that and saves a read.
pub(super) fn creates(request: &pb::TxnRequest, key: &Bytes) -> bool {
    !request.compare.is_empty() && plan(request, key, None).is_some()
}

/// Plans the Txn, or returns `None` unless it writes exactly this one row.
///
/// A put may keep the key's present lease without checking the lease's row. If the lease is being revoked, that takes
/// effect only when the revocation deletes the key.
fn plan<'a>(request: &'a pb::TxnRequest, key: &Bytes, old: Option<pb::KeyValue>) -> Option<(Plan<'a>, Update)> {
    let lease = old.as_ref().map(|old| old.lease);
    let rows = Rows::from([(key.clone(), old)]);
    let path = Path::choose(request, &rows);
    let [(_, update)] = mutations(&path, &rows, lease.as_slice()).ok()?.try_into().ok()?;
    Some((Plan { path, rows, past: Vec::new(), writes: true }, update))
}
