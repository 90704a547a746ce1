//! Checks a request without reading anything, and finds the keys that any of its branches may touch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use drover_etcdtypes::row::{stored_key, stored_range};
use drover_types::Interval;

use crate::pb::compare::CompareTarget;
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::pb::request_op::Request;
use crate::{Error, Result, pb};

/// The limit on compares and operations across all nesting levels, since nesting multiplies `etcd.max_txn_ops`. It is
/// raised if a flat Txn could have more.
const MAX_NESTED_OPS: usize = 4_096;

/// The stored keys that any branch of a Txn may read or write.
#[derive(Debug, Default)]
pub(super) struct Access {
    /// The keys that the response can reveal.
    pub reads: Vec<Interval>,
    pub writes: Vec<Interval>,
    pub compared: Vec<Interval>,
    /// The leases that the puts name.
    pub leases: Vec<i64>,
    pub compares_values: bool,
    pub deletes_range: bool,
    /// Whether an attempt has recorded that deletion in the audit log.
    pub is_audited: AtomicBool,
    /// Whether anything names a range or a past revision.
    is_wide: bool,
    operations: usize,
}

pub(super) fn range(request: &pb::RangeRequest) -> Result<()> {
    let is_known = SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    require(!request.key.is_empty(), Error::EMPTY_KEY).and(require(is_known, Error::INVALID_SORT))
}

/// Validates a Txn. `max_ops` limits its compares and the operations of each branch. As in etcd, a nested Txn's limit
/// is its parent's limit less the parent's longest list.
pub(super) fn txn(request: &pb::TxnRequest, max_ops: usize) -> Result<Access> {
    let mut access = Access::default();
    access.add_txn(request, max_ops)?;
    require(access.operations <= MAX_NESTED_OPS.max(3 * max_ops), Error::TOO_MANY_OPS)?;
    if access.writes.len() > 1 {
        WriteSet::by_txn(request)?;
    }
    Ok(access)
}

impl Access {
    /// The request's key, if it may write, touches only that key, and reads no past revision.
    pub fn only_key(&self) -> Option<&Bytes> {
        let key = self.writes.first().filter(|_| !self.is_wide)?.start();
        self.reads.iter().chain(&self.writes).all(|other| other.start() == key).then_some(key)
    }

    /// Each key that may be written, or the start of its range.
    pub fn written_keys(&self) -> BTreeSet<&Bytes> {
        self.writes.iter().map(Interval::start).collect()
    }

    fn add_txn(&mut self, txn: &pb::TxnRequest, allowed: usize) -> Result<()> {
        let widest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
        self.operations += txn.compare.len() + txn.success.len() + txn.failure.len();
        require(widest <= allowed, Error::TOO_MANY_OPS)?;
        for compare in &txn.compare {
            let keys = self.keys(&compare.key, &compare.range_end)?;
            self.compares_values |= compare.target() == CompareTarget::Value;
            self.compared.extend(keys.clone());
            self.reads.extend(keys);
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|operation| self.add(operation, allowed - widest))
    }

    fn add(&mut self, operation: &pb::RequestOp, allowed: usize) -> Result<()> {
        // This is etcd's error for an empty operation.
        let (keys, reads, writes) = match operation.request.as_ref().ok_or(Error::KEY_NOT_FOUND)? {
            Request::RequestTxn(txn) => return self.add_txn(txn, allowed),
            Request::RequestRange(request) => {
                range(request)?;
                self.is_wide |= request.revision > 0;
                (self.keys(&request.key, &request.range_end)?, true, false)
            }
            Request::RequestPut(put) => {
                let keys = self.keys(&put.key, &Bytes::new())?;
                require(!put.ignore_value || put.value.is_empty(), Error::VALUE_PROVIDED)?;
                require(!put.ignore_lease || put.lease == 0, Error::LEASE_PROVIDED)?;
                self.leases.extend((put.lease != 0).then_some(put.lease));
                (keys, put.prev_kv, true)
            }
            Request::RequestDeleteRange(delete) => (self.keys(&delete.key, &delete.range_end)?, delete.prev_kv, true),
        };
        let is_range = keys.as_ref().is_some_and(|keys| *keys != Interval::point(keys.start().clone()));
        self.deletes_range |= writes && is_range;
        self.reads.extend(keys.iter().filter(|_| reads).cloned());
        self.writes.extend(keys.filter(|_| writes));
        Ok(())
    }

    fn keys(&mut self, key: &Bytes, range_end: &Bytes) -> Result<Option<Interval>> {
        self.is_wide |= !range_end.is_empty();
        require(!key.is_empty(), Error::EMPTY_KEY).map(|()| stored_range(key, range_end))
    }
}

/// The keys that some operations write, for etcd's `duplicate key` check: a key that one operation puts may not be
/// written by another that can run with it.
#[derive(Default)]
struct WriteSet {
    puts: BTreeSet<Bytes>,
    /// The deleted ranges, by start key. None covers another, so their ends ascend too.
    deletes: BTreeMap<Bytes, Interval>,
}

impl WriteSet {
    fn by_txn(txn: &pb::TxnRequest) -> Result<Self> {
        Ok(Self::by_branch(&txn.success)?.union(Self::by_branch(&txn.failure)?))
    }

    fn by_branch(operations: &[pb::RequestOp]) -> Result<Self> {
        operations.iter().try_fold(Self::default(), |earlier, operation| {
            let mut next = Self::default();
            match &operation.request {
                Some(Request::RequestTxn(txn)) => next = Self::by_txn(txn)?,
                Some(Request::RequestPut(put)) => next.puts = [stored_key(&put.key)].into(),
                // etcd's check overlooks a delete with an unbounded end, so a Txn may also put keys in that range.
                Some(Request::RequestDeleteRange(delete)) if delete.range_end != "\0" => {
                    stored_range(&delete.key, &delete.range_end).into_iter().for_each(|keys| next.add_delete(keys));
                }
                _ => {}
            }
            require(!earlier.overlaps(&next), Error::DUPLICATE_KEY).map(|()| earlier.union(next))
        })
    }

    /// Whether one side puts a key that the other writes. It iterates only over `next`, which keeps the whole check
    /// from being quadratic.
    fn overlaps(&self, next: &Self) -> bool {
        let has_put =
            |keys: &Interval| self.puts.range::<Bytes, _>(keys.start()..).next().is_some_and(|key| keys.contains(key));
        next.deletes.values().any(has_put)
            || next
                .puts
                .iter()
                .any(|key| self.puts.contains(key) || self.last_delete(key).is_some_and(|keys| keys.contains(key)))
    }

    /// The deleted range that reaches furthest, of those that start at or before `key`.
    fn last_delete(&self, key: &Bytes) -> Option<&Interval> {
        self.deletes.range::<Bytes, _>(..=key).next_back().map(|(_, keys)| keys)
    }

    fn add_delete(&mut self, keys: Interval) {
        if self.last_delete(keys.start()).is_some_and(|outer| outer.covers(&keys)) {
            return;
        }
        while let Some((start, inner)) = self.deletes.range::<Bytes, _>(keys.start()..).next()
            && keys.covers(inner)
        {
            let start = start.clone();
            self.deletes.remove(&start);
        }
        self.deletes.insert(keys.start().clone(), keys);
    }

    fn union(mut self, other: Self) -> Self {
        self.puts.extend(other.puts);
        other.deletes.into_values().for_each(|keys| self.add_delete(keys));
        self
    }
}

fn require(holds: bool, error: Error) -> Result<()> {
    if holds { Ok(()) } else { Err(error) }
}
