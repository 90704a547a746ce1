//! Applies puts and deletes to the rows that a Txn has read.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_etcdtypes::row::{Envelope, index_key, stored_key, stored_range};
use drover_types::{Interval, Update};

use super::path::{Operation, Path};
use crate::{Error, Result, pb};

/// Rows by stored key. `None` is a key that is known to be absent.
pub(super) type Rows = BTreeMap<Bytes, Option<pb::KeyValue>>;
pub(super) type Row<'a> = (&'a Bytes, &'a Option<pb::KeyValue>);

pub(super) fn within<'a>(rows: &'a Rows, keys: &'a Interval) -> impl Iterator<Item = Row<'a>> {
    rows.range::<Bytes, _>(keys.start()..).take_while(|(key, _)| keys.end().is_above(key))
}

/// The keyspace partway through a Txn.
pub(super) struct State<'a> {
    /// The rows before the Txn, including all keys that it writes.
    before: &'a Rows,
    pub changes: Rows,
    /// The revision of the Txn's writes. Before the commit it is zero, which an envelope reads as "this row's commit".
    revision: i64,
}

impl<'a> State<'a> {
    pub fn new(before: &'a Rows, revision: i64) -> Self {
        Self { before, changes: Rows::new(), revision }
    }

    /// `None` if the key was not read.
    pub fn get(&self, key: &Bytes) -> Option<&Option<pb::KeyValue>> {
        self.changes.get(key).or_else(|| self.before.get(key))
    }

    /// Returns the previous row.
    pub fn put(&mut self, put: &pb::PutRequest) -> Result<Option<pb::KeyValue>> {
        let key = stored_key(&put.key);
        let previous = self.get(&key).cloned().flatten();
        let old = || previous.as_ref().ok_or(Error::KEY_NOT_FOUND);
        let new = pb::KeyValue {
            key: put.key.clone(),
            create_revision: old().map_or(self.revision, |old| old.create_revision),
            mod_revision: self.revision,
            version: old().map_or(1, |old| old.version.saturating_add(1)),
            value: if put.ignore_value { &old()?.value } else { &put.value }.clone(),
            lease: if put.ignore_lease { old()?.lease } else { put.lease },
        };
        self.changes.insert(key, Some(new));
        Ok(previous)
    }

    /// Returns the number of deleted keys.
    pub fn delete(&mut self, delete: &pb::DeleteRangeRequest) -> i64 {
        let Some(keys) = stored_range(&delete.key, &delete.range_end) else { return 0 };
        let mut deleted = 0;
        for (key, _) in within(self.before, &keys) {
            if self.get(key).is_some_and(Option::is_some) {
                deleted += 1;
                self.changes.insert(key.clone(), None);
            }
        }
        deleted
    }
}

/// The mutations of the chosen branches, including those of the lease index, starting with the lowest user key. Fails
/// if a put names a lease that is not in `open_leases`.
pub(super) fn mutations(path: &Path<'_>, before: &Rows, open_leases: &[i64]) -> Result<Vec<(Bytes, Update)>> {
    let mut state = State::new(before, 0);
    for operation in &path.operations {
        match operation {
            Operation::Range(_) => {}
            Operation::Delete(delete) => _ = state.delete(delete),
            Operation::Put(put) => {
                state.put(put)?;
                if put.lease != 0 && !open_leases.contains(&put.lease) {
                    return Err(Error::LEASE_NOT_FOUND);
                }
            }
        }
    }
    let mut mutations = Vec::new();
    let put = |value| Update::Put { value, ttl_ms: None };
    for (key, new) in &state.changes {
        let old = before.get(key).and_then(Option::as_ref);
        let update = new.as_ref().map(|new| put(Envelope::of(new).encode())).or(old.map(|_| Update::Delete));
        mutations.extend(update.map(|update| (key.clone(), update)));
        let [from, to] = [old, new.as_ref()].map(|kv| kv.map(|kv| kv.lease).filter(|lease| *lease != 0));
        if from != to {
            mutations.extend(from.map(|lease| (index_key(lease, key), Update::Delete)));
            mutations.extend(to.map(|lease| (index_key(lease, key), put(Bytes::new()))));
        }
    }
    Ok(mutations)
}
