//! The keys of a lock or an election, and the requests on them.

use bytes::Bytes;
use drover_etcdtypes::row::stored_range;
use drover_front::{WatchRequest, WatchUpdates};

use crate::pb::compare::{CompareTarget, TargetUnion};
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::{Call, Error, Result, pb};

/// The key `NAME/LEASE` with which the holder of `lease` joins the queue. As in Go's `%x`, a negative id has a minus
/// sign.
pub(crate) fn key_of(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// A Range for the oldest key under `name`, which belongs to the lock's holder or the election's leader.
pub(super) fn oldest(name: &[u8]) -> pb::RangeRequest {
    let [key, range_end] = [b'/', b'/' + 1].map(|last| [name, &[last]].concat().into());
    let sort_target = SortTarget::Create.into();
    let sort_order = SortOrder::Ascend.into();
    pb::RangeRequest { key, range_end, sort_target, sort_order, limit: 1, ..Default::default() }
}

/// Reads the last key that was created before `revision`.
pub(super) fn predecessor(name: &[u8], revision: i64) -> pb::RangeRequest {
    let sort_order = SortOrder::Descend.into();
    pb::RangeRequest { sort_order, max_create_revision: revision - 1, keys_only: true, ..oldest(name) }
}

pub(super) fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key: key.clone(), keys_only: true, ..Default::default() }
}

pub(super) fn put(key: &Bytes, value: Bytes, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key.clone(), value, lease, ..Default::default() }
}

pub(super) fn delete(key: &Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }
}

pub(super) fn if_created_at(key: &Bytes, revision: i64, then: impl Into<pb::RequestOp>) -> pb::TxnRequest {
    if_equal(key, CompareTarget::Create, TargetUnion::CreateRevision(revision), then.into())
}

pub(super) fn if_modified_at(key: &Bytes, revision: i64, then: impl Into<pb::RequestOp>) -> pb::TxnRequest {
    if_equal(key, CompareTarget::Mod, TargetUnion::ModRevision(revision), then.into())
}

fn if_equal(key: &Bytes, target: CompareTarget, value: TargetUnion, then: pb::RequestOp) -> pb::TxnRequest {
    let compare =
        pb::Compare { key: key.clone(), target: target.into(), target_union: Some(value), ..Default::default() };
    pb::TxnRequest { compare: vec![compare], success: vec![then], failure: Vec::new() }
}

/// Watches the keys that `read` selected, starting after the revision in its response's `header`.
pub(super) async fn watch(
    call: &Call,
    read: &pb::RangeRequest,
    header: Option<pb::ResponseHeader>,
) -> Result<WatchUpdates> {
    let (keys, header) = stored_range(&read.key, &read.range_end).zip(header).ok_or_else(Error::unexpected)?;
    let mut request = WatchRequest::range(keys);
    request.keyspace = call.store.attachment.id();
    request.after = Some(call.store.revisions.timestamp(header.revision));
    Ok(Box::pin(call.session.open_watch(request, None)).await?)
}
