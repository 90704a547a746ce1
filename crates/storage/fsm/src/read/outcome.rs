//! Lookups that belong to a write: its idempotency record, and the value that its comparison found.

use bytes::Bytes;
use drover_mvcc::{RecordKind, Stored};
use drover_types::{Idempotency, Interval, LogicalKey, Timestamp};

use crate::error::ReadError;
use crate::gate::owner;
use crate::handle::FsmHandle;

impl FsmHandle {
    /// Whether an outcome is recorded for the operation on `key` that carries `idempotency`.
    ///
    /// # Errors
    /// If the group does not own the key, or the store cannot be read.
    pub fn has_outcome(&self, key: &Bytes, idempotency: &Idempotency) -> Result<bool, ReadError> {
        let view = self.view();
        let shard = owner::check(&view.state, &Interval::point(key.clone()))?[0].shard;
        Ok(view.snapshot.record(shard, key, RecordKind::Idempotency, &idempotency.key)?.is_some())
    }

    /// The value committed at exactly `commit_ts`, or `None` if it was collected or has moved. Locks and snapshots do
    /// not matter, because a committed version never changes.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn compared_value(&self, key: &Bytes, commit_ts: Timestamp) -> Result<Option<Bytes>, ReadError> {
        let view = self.view();
        let Ok(owned) = owner::check(&view.state, &Interval::point(key.clone())) else { return Ok(None) };
        Ok(match view.snapshot.visible(owned[0].shard, &LogicalKey::plain(key.clone()), commit_ts)? {
            Some((at, Stored::Put { value, .. })) if at == commit_ts => Some(value),
            Some(_) | None => None,
        })
    }
}
