//! What a request needs, for authorization, admission and metrics. A new kind of request does not compile without it.

use std::slice::from_ref;

use bytes::Bytes;
use drover_datadir::disk::DiskUse;
use drover_types::atomic::Change;
use drover_types::{
    Error, Expectation, Interval, KeyspaceId, Mutation, ReadSet, Reason, TxnId, TxnUpdate, Update, WriteKind,
};
use drover_wire::{CommitRequest, Request, WriteOptions, encode_changes_query};

use crate::budget::signature;

pub(crate) struct Description<'a> {
    /// The `method` label of the metrics.
    pub name: &'static str,
    pub keyspace: KeyspaceId,
    pub keys: Keys<'a>,
    /// The size of the values that the request carries.
    pub value_bytes: usize,
    pub disk: DiskUse,
    /// The [`signature`] of the response, if that can be large.
    pub response: Option<u64>,
    pub id: Option<RetryId<'a>>,
}

/// The keys that a request reads and writes, including through its response. The coordinator refuses a cursor that
/// points outside its request's range, so a range covers its cursor.
#[derive(Clone, Copy)]
pub(crate) enum Keys<'a> {
    Read(&'a [Bytes]),
    ReadRange(&'a Interval),
    Write(&'a [u8]),
    WriteRange(&'a Interval),
    ReadWrite(&'a [u8]),
    ReadWriteRange(&'a Interval),
    /// Writes the key that a cursor names. No range confines it.
    WriteAtCursor(&'a Bytes),
    /// A conflict names a key of the read set that has changed, so the caller must be allowed to read those.
    Commit(&'a [Mutation], &'a ReadSet),
}

/// The id by which the cluster recognizes a retry. The session replaces it with the one that is stored.
pub(crate) enum RetryId<'a> {
    IdempotencyKey(&'a mut Bytes),
    Transaction(&'a mut TxnId),
}

/// # Errors
/// If the request is one that only nodes create.
pub(crate) fn describe(request: &mut Request) -> Result<Description<'_>, Error> {
    Ok(match request {
        Request::Get { key, .. } => named("Get", Keys::Read(from_ref(key))).returning(signature(&*key)),
        Request::BatchGet { keys, .. } => named("BatchGet", Keys::Read(keys)).returning(signature(&*keys)),
        Request::LatestCommitTs { key, .. } => named("LatestCommitTs", Keys::Read(from_ref(key))),
        Request::Scan(scan) => {
            let shape = (scan.reverse, scan.keys_only, scan.count_only, scan.limits.rows, scan.limits.bytes);
            named("Scan", Keys::ReadRange(&scan.interval)).returning(signature((&scan.interval, &scan.cursor, shape)))
        }
        Request::Changes { query, .. } => {
            named("Changes", Keys::ReadRange(&query.interval)).returning(signature(encode_changes_query(query)))
        }
        Request::Write { kind, options } => {
            describe_write(kind)?.writing(kind.only_deletes(), idempotency_key(options))
        }
        // The response counts the keys, and its cursor names one.
        Request::DeleteRange { interval, options, .. } => {
            named("DeleteRange", Keys::ReadWriteRange(interval)).writing(true, idempotency_key(options))
        }
        // Settling writes a record under the key.
        Request::Settle { key, cursor, idempotency_key, .. } => {
            let keys = cursor.as_ref().map_or(Keys::Write(key), Keys::WriteAtCursor);
            named("Settle", keys).writing(true, Some(RetryId::IdempotencyKey(idempotency_key)))
        }
        Request::Commit(CommitRequest { id, mutations, reads, feed_acks, .. }) => {
            let only_deletes = mutations.iter().all(|one| one.update == TxnUpdate::Delete);
            let commit =
                named("Commit", Keys::Commit(mutations, reads)).writing(only_deletes, Some(RetryId::Transaction(id)));
            let without_writes = if feed_acks.is_empty() { DiskUse::Negligible } else { DiskUse::Finishing };
            let disk = if mutations.is_empty() { without_writes } else { commit.disk };
            Description { disk, value_bytes: mutations.iter().map(|one| one.update.value().len()).sum(), ..commit }
        }
        // As in the coordinator, the outermost keyspace counts.
        Request::InKeyspace { keyspace, request } => {
            let keyspace = *keyspace;
            let inner = describe(request)?;
            Description { keyspace, response: inner.response.map(|inner| signature((keyspace, inner))), ..inner }
        }
    })
}

fn describe_write(kind: &WriteKind) -> Result<Description<'_>, Error> {
    match kind {
        WriteKind::Put { key, value, .. } => {
            Ok(Description { value_bytes: value.len(), ..named("Put", Keys::Write(key)) })
        }
        WriteKind::Delete { key } => Ok(named("Delete", Keys::Write(key))),
        WriteKind::Atomic { key, op } => {
            let name = match op.change {
                Change::Increment(_) => "Increment",
                Change::Append => "Append",
                Change::Replace(_) => "Swap",
            };
            let response = op.returns_previous().then(|| signature((key, "swap")));
            Ok(Description { value_bytes: op.value.len(), response, ..named(name, Keys::ReadWrite(key)) })
        }
        // A failed comparison returns the value, and a successful one confirms it.
        WriteKind::CompareAndSet { key, expect, update } => Ok(Description {
            value_bytes: value_bytes(update) + if let Expectation::Value(value) = expect { value.len() } else { 0 },
            ..named("CompareAndSet", Keys::ReadWrite(key)).returning(signature((key, "compare")))
        }),
        WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } | WriteKind::Txn(_) => {
            Err(Error::definite(Reason::InvalidArgument, "a client cannot send an internal write; nothing was changed"))
        }
    }
}

fn idempotency_key(options: &mut WriteOptions) -> Option<RetryId<'_>> {
    options.idempotency.as_mut().map(|idempotency| RetryId::IdempotencyKey(&mut idempotency.key))
}

fn value_bytes(update: &Update) -> usize {
    if let Update::Put { value, .. } = update { value.len() } else { 0 }
}

/// A request that writes nothing and has a small response.
fn named<'a>(name: &'static str, keys: Keys<'a>) -> Description<'a> {
    let keyspace = KeyspaceId::DEFAULT;
    let disk = DiskUse::Negligible;
    Description { name, keyspace, keys, value_bytes: 0, disk, response: None, id: None }
}

impl<'a> Description<'a> {
    fn returning(self, signature: u64) -> Self {
        Self { response: Some(signature), ..self }
    }

    fn writing(self, only_deletes: bool, id: Option<RetryId<'a>>) -> Self {
        Self { disk: if only_deletes { DiskUse::Temporary } else { DiskUse::Permanent }, id, ..self }
    }
}

impl<'a> Keys<'a> {
    /// The first key, or the start of the range. Empty if there is none.
    pub fn first(self) -> &'a [u8] {
        match self {
            Keys::Read([key, ..]) | Keys::Commit([Mutation { key, .. }, ..], _) => key,
            Keys::Write(key) | Keys::ReadWrite(key) => key,
            Keys::ReadRange(range) | Keys::WriteRange(range) | Keys::ReadWriteRange(range) => range.start(),
            Keys::Read([]) | Keys::Commit([], _) | Keys::WriteAtCursor(_) => &[],
        }
    }

    /// The number of keys and ranges.
    pub fn count(self) -> usize {
        match self {
            Keys::Read(keys) => keys.len(),
            Keys::Commit(mutations, reads) => mutations.len() + reads.keys.len() + reads.intervals.len(),
            _ => 1,
        }
    }

    pub fn bytes(self) -> usize {
        match self {
            Keys::Read(keys) => keys.iter().map(Bytes::len).sum(),
            Keys::Write(key) | Keys::ReadWrite(key) => key.len(),
            Keys::WriteAtCursor(cursor) => cursor.len(),
            Keys::ReadRange(range) | Keys::WriteRange(range) | Keys::ReadWriteRange(range) => {
                range.start().len() + range.end().as_key().map_or(0, |end| end.len())
            }
            Keys::Commit(mutations, reads) => {
                mutations.iter().map(|one| one.key.len()).sum::<usize>() + reads.payload_bytes()
            }
        }
    }
}
