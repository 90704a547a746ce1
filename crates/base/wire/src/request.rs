use bytes::Bytes;
use drover_types::{
    ChangesQuery, Expectation, Interval, KeyspaceId, Mutation, ReadSet, ScanLimits, Timestamp, TxnId, TxnUpdate,
    Update, WriteKind,
};

use crate::WireError;
use crate::proto::v1;
use crate::range::decode_key_range;
use crate::txn::decode_txn_id;
use crate::version::optional_ts;

/// Options common to all reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// The snapshot timestamp, or `None` to read the latest value.
    pub read_ts: Option<Timestamp>,
    /// The caller's timeout in milliseconds, or `None` for the server's default.
    pub timeout_ms: Option<u32>,
}

/// An idempotency key as a client sends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// The non-empty key. Its length is not checked here.
    pub key: Bytes,
    /// The key's expiry. If `None`, the server sets it relative to when it receives the request.
    pub not_after: Option<Timestamp>,
}

/// Options common to all writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Set if the client may retry.
    pub idempotency: Option<IdempotencyKey>,
    /// The caller's timeout in milliseconds, or `None` for the server's default.
    pub timeout_ms: Option<u32>,
}

/// A client's request for one scan page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanPageRequest {
    /// The full range, even on later pages.
    pub interval: Interval,
    /// Scan in descending key order.
    pub reverse: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the start and the length of each value. Only a protocol can ask for this.
    pub prefixes_only: bool,
    /// Only count the rows.
    pub count_only: bool,
    /// Limits for this page.
    pub limits: ScanLimits,
    /// The unmodified resume token from the previous page.
    pub cursor: Option<Bytes>,
    /// Snapshot and timeout.
    pub options: ReadOptions,
}

/// A client request, from either a unary call or a session. Sizes are not checked here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// `Get`.
    Get { key: Bytes, options: ReadOptions },
    /// `BatchGet`.
    BatchGet { keys: Vec<Bytes>, options: ReadOptions },
    /// `Put`, `Delete`, `CompareAndSet` and the atomic operations: writes of one key.
    Write { kind: WriteKind, options: WriteOptions },
    /// `Scan`.
    Scan(ScanPageRequest),
    /// `History.Changes`.
    Changes { query: ChangesQuery, timeout_ms: Option<u32> },
    /// One `DeleteRange` batch. `cursor` is the resume token from the previous batch.
    DeleteRange { interval: Interval, cursor: Option<Bytes>, options: WriteOptions },
    /// `LatestCommitTs`.
    LatestCommitTs { key: Bytes, options: ReadOptions },
    /// `Settle`. The idempotency key and its `not_after` are both set. With a cursor there is no key.
    Settle {
        key: Bytes,
        cursor: Option<Bytes>,
        idempotency_key: Bytes,
        not_after: Timestamp,
        sent_here: bool,
        timeout_ms: Option<u32>,
    },
    /// `Commit` of a transaction.
    Commit(CommitRequest),
    /// Any other request, in a named keyspace. Build it with [`Request::in_keyspace`].
    InKeyspace { keyspace: KeyspaceId, request: Box<Request> },
}

/// A client's request to commit a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitRequest {
    /// The transaction.
    pub id: TxnId,
    /// The client's attempt counter, starting at 1.
    pub number: u32,
    /// The transaction's snapshot timestamp.
    pub start_ts: Timestamp,
    /// The writes. The first key is the primary, which holds the transaction's outcome.
    pub mutations: Vec<Mutation>,
    /// The read set.
    pub reads: ReadSet,
    /// The tokens of the feeds' batches that it acknowledges.
    pub feed_acks: Vec<Bytes>,
    /// The caller's timeout in milliseconds, or `None` for the server's default.
    pub timeout_ms: Option<u32>,
}

fn timeout(timeout_ms: u32) -> Option<u32> {
    (timeout_ms != 0).then_some(timeout_ms)
}

fn present(bytes: Bytes) -> Option<Bytes> {
    (!bytes.is_empty()).then_some(bytes)
}

pub(crate) fn keyspace_of(options: Option<&v1::Options>) -> KeyspaceId {
    KeyspaceId(options.map_or(0, |options| options.keyspace_id))
}

fn read_options(options: Option<v1::Options>) -> Result<ReadOptions, WireError> {
    let options = options.unwrap_or_default();
    if !options.idempotency_key.is_empty() || options.not_after != 0 {
        return Err(WireError::Contradiction("idempotency_key and not_after are valid only for writes"));
    }
    Ok(ReadOptions { read_ts: optional_ts(options.read_ts), timeout_ms: timeout(options.timeout_ms) })
}

pub(crate) fn write_options(options: Option<v1::Options>) -> Result<WriteOptions, WireError> {
    let options = options.unwrap_or_default();
    if options.read_ts != 0 {
        return Err(WireError::Contradiction("read_ts is valid only for reads"));
    }
    let not_after = optional_ts(options.not_after);
    let idempotency = match (present(options.idempotency_key), not_after) {
        (None, Some(_)) => return Err(WireError::Contradiction("not_after is given without idempotency_key")),
        (None, None) => None,
        (Some(key), not_after) => Some(IdempotencyKey { key, not_after }),
    };
    Ok(WriteOptions { idempotency, timeout_ms: timeout(options.timeout_ms) })
}

pub(crate) fn ttl(ttl_ms: u64) -> Option<u64> {
    (ttl_ms != 0).then_some(ttl_ms)
}

impl TryFrom<v1::GetRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::GetRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        Ok(Request::Get { key: request.key, options: read_options(request.options)? }.in_keyspace(keyspace))
    }
}

impl TryFrom<v1::BatchGetRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::BatchGetRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        Ok(Request::BatchGet { keys: request.keys, options: read_options(request.options)? }.in_keyspace(keyspace))
    }
}

impl TryFrom<v1::PutRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::PutRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        let kind = WriteKind::Put { key: request.key, value: request.value, ttl_ms: ttl(request.ttl_ms) };
        Ok(Request::Write { kind, options: write_options(request.options)? }.in_keyspace(keyspace))
    }
}

impl TryFrom<v1::DeleteRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::DeleteRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        Ok(Request::Write { kind: WriteKind::Delete { key: request.key }, options: write_options(request.options)? }
            .in_keyspace(keyspace))
    }
}

impl TryFrom<v1::CompareAndSetRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::CompareAndSetRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        let expect = match request.expect.and_then(|e| e.expect).ok_or(WireError::Missing("expect"))? {
            v1::expectation::Expect::Absent(_) => Expectation::Absent,
            v1::expectation::Expect::Present(_) => Expectation::Present,
            v1::expectation::Expect::Value(value) => Expectation::Value(value),
            v1::expectation::Expect::CommitTs(raw) => Expectation::Version(Timestamp::from_raw(raw)),
        };
        let update = match request.update.ok_or(WireError::Missing("update"))? {
            v1::compare_and_set_request::Update::Put(put) => Update::Put { value: put.value, ttl_ms: ttl(put.ttl_ms) },
            v1::compare_and_set_request::Update::Delete(_) => Update::Delete,
        };
        let kind = WriteKind::CompareAndSet { key: request.key, expect, update };
        Ok(Request::Write { kind, options: write_options(request.options)? }.in_keyspace(keyspace))
    }
}

impl TryFrom<v1::ScanRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::ScanRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        Ok(Request::Scan(ScanPageRequest {
            interval: decode_key_range(request.range)?,
            reverse: request.reverse,
            keys_only: request.keys_only,
            count_only: request.count_only,
            limits: ScanLimits { rows: request.limit_rows, bytes: request.limit_bytes },
            prefixes_only: false,
            cursor: present(request.cursor),
            options: read_options(request.options)?,
        })
        .in_keyspace(keyspace))
    }
}

impl TryFrom<v1::DeleteRangeRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::DeleteRangeRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        // An accidentally omitted range must not delete everything.
        let range = request.range.ok_or(WireError::Missing("range"))?;
        Ok(Request::DeleteRange {
            interval: decode_key_range(Some(range))?,
            cursor: present(request.cursor),
            options: write_options(request.options)?,
        }
        .in_keyspace(keyspace))
    }
}

impl TryFrom<v1::LatestCommitTsRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::LatestCommitTsRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        let options = read_options(request.options)?;
        if options.read_ts.is_some() {
            return Err(WireError::Contradiction("LatestCommitTs takes no read_ts"));
        }
        Ok(Request::LatestCommitTs { key: request.key, options }.in_keyspace(keyspace))
    }
}

impl TryFrom<v1::SettleRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::SettleRequest) -> Result<Self, WireError> {
        let keyspace = keyspace_of(request.options.as_ref());
        let options = write_options(request.options)?;
        let idempotency = options.idempotency.ok_or(WireError::Missing("idempotency_key"))?;
        let cursor = present(request.cursor);
        if cursor.is_some() && !request.key.is_empty() {
            return Err(WireError::Contradiction("Settle takes a key or a cursor, not both"));
        }
        Ok(Request::Settle {
            key: request.key,
            cursor,
            idempotency_key: idempotency.key,
            not_after: idempotency.not_after.ok_or(WireError::Missing("not_after"))?,
            sent_here: request.sent_here,
            timeout_ms: options.timeout_ms,
        }
        .in_keyspace(keyspace))
    }
}

/// Builds a transaction's put. `expire_at` takes the place of `ttl_ms`.
///
/// # Errors
/// If the expiry cannot be represented.
pub fn checked_put(value: Bytes, ttl_ms: Option<u64>, expire_at: Option<Timestamp>) -> Result<TxnUpdate, WireError> {
    match expire_at {
        None => Ok(TxnUpdate::Put { value, ttl_ms }),
        Some(expire_at) if TxnUpdate::EXPIRIES.contains(&expire_at.raw()) => {
            Ok(TxnUpdate::PutUntil { value, expire_at })
        }
        Some(_) => Err(WireError::Contradiction("expire_at must be above zero and below 2^62")),
    }
}

/// Decodes a transaction's write to one key.
///
/// # Errors
/// If the update is missing, or its expiry cannot be represented.
pub fn decode_mutation(mutation: v1::Mutation) -> Result<Mutation, WireError> {
    let update = match mutation.update.ok_or(WireError::Missing("update"))? {
        v1::mutation::Update::Put(put) => checked_put(put.value, ttl(put.ttl_ms), None)?,
        v1::mutation::Update::PutUntil(put) => checked_put(put.value, None, Some(Timestamp::from_raw(put.expire_at)))?,
        v1::mutation::Update::Delete(_) => TxnUpdate::Delete,
        v1::mutation::Update::Increment(by) => TxnUpdate::increment(by),
        v1::mutation::Update::IncrementTtl(update) => TxnUpdate::increment_ttl(update.by, ttl(update.ttl_ms)),
    };
    Ok(Mutation { key: mutation.key, update })
}

impl TryFrom<v1::TxnCommitRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::TxnCommitRequest) -> Result<Self, WireError> {
        let keyspace = KeyspaceId(request.keyspace_id);
        let intervals = request.read_ranges.into_iter().map(|range| decode_key_range(Some(range)));
        Ok(Request::Commit(CommitRequest {
            id: decode_txn_id(&request.txn_id)?,
            number: match request.attempt {
                0 => return Err(WireError::Missing("attempt")),
                number => number,
            },
            start_ts: optional_ts(request.start_ts).ok_or(WireError::Missing("start_ts"))?,
            mutations: request.mutations.into_iter().map(decode_mutation).collect::<Result<_, _>>()?,
            reads: ReadSet { keys: request.read_keys, intervals: intervals.collect::<Result<_, _>>()? },
            feed_acks: request.feed_acks,
            timeout_ms: timeout(request.timeout_ms),
        })
        .in_keyspace(keyspace))
    }
}

impl TryFrom<v1::SessionCall> for Request {
    type Error = WireError;

    fn try_from(call: v1::SessionCall) -> Result<Self, WireError> {
        match call.call.ok_or(WireError::Missing("call"))? {
            v1::session_call::Call::Get(request) => request.try_into(),
            v1::session_call::Call::BatchGet(request) => request.try_into(),
            v1::session_call::Call::Put(request) => request.try_into(),
            v1::session_call::Call::Delete(request) => request.try_into(),
            v1::session_call::Call::CompareAndSet(request) => request.try_into(),
            v1::session_call::Call::Increment(request) => request.try_into(),
            v1::session_call::Call::Append(request) => request.try_into(),
            v1::session_call::Call::Swap(request) => request.try_into(),
            v1::session_call::Call::Scan(request) => request.try_into(),
            v1::session_call::Call::DeleteRange(request) => request.try_into(),
            v1::session_call::Call::LatestCommitTs(request) => request.try_into(),
            v1::session_call::Call::Settle(request) => request.try_into(),
            v1::session_call::Call::Commit(request) => request.try_into(),
        }
    }
}

impl Request {
    /// The caller's timeout in milliseconds, or `None` for the server's default.
    pub fn timeout_ms(&self) -> Option<u32> {
        match self {
            Request::Get { options, .. }
            | Request::BatchGet { options, .. }
            | Request::LatestCommitTs { options, .. } => options.timeout_ms,
            Request::Scan(scan) => scan.options.timeout_ms,
            Request::Write { options, .. } | Request::DeleteRange { options, .. } => options.timeout_ms,
            Request::Settle { timeout_ms, .. } | Request::Changes { timeout_ms, .. } => *timeout_ms,
            Request::Commit(commit) => commit.timeout_ms,
            Request::InKeyspace { request, .. } => request.timeout_ms(),
        }
    }

    /// Sets the keyspace.
    #[must_use]
    pub fn in_keyspace(self, keyspace: KeyspaceId) -> Self {
        let (_, request) = self.into_parts();
        match keyspace {
            KeyspaceId::DEFAULT => request,
            _ => Request::InKeyspace { keyspace, request: Box::new(request) },
        }
    }

    /// The keyspace of the request's keys.
    pub fn keyspace(&self) -> KeyspaceId {
        if let Request::InKeyspace { keyspace, .. } = self { *keyspace } else { KeyspaceId::DEFAULT }
    }

    /// The request without its keyspace.
    pub fn inner(&self) -> &Self {
        if let Request::InKeyspace { request, .. } = self { request.inner() } else { self }
    }

    /// Splits the request into [`Request::keyspace`] and [`Request::inner`].
    pub fn into_parts(self) -> (KeyspaceId, Self) {
        match self {
            Request::InKeyspace { keyspace, request } => (keyspace, request.into_parts().1),
            request => (KeyspaceId::DEFAULT, request),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    fn options(read_ts: u64, key: &'static str, not_after: u64, timeout_ms: u32) -> Option<v1::Options> {
        Some(v1::Options { read_ts, idempotency_key: key.into(), not_after, timeout_ms, keyspace_id: 0 })
    }

    #[test]
    fn zero_and_empty_mean_absent() {
        let bare = Request::try_from(v1::GetRequest { key: "k".into(), options: None }).unwrap();
        assert_eq!(bare, Request::Get { key: "k".into(), options: ReadOptions::default() });
        let full = Request::try_from(v1::GetRequest { key: "k".into(), options: options(7, "", 0, 9) }).unwrap();
        let expect = ReadOptions { read_ts: Some(Timestamp::from_raw(7)), timeout_ms: Some(9) };
        assert_eq!(full, Request::Get { key: "k".into(), options: expect });
        assert_eq!(full.timeout_ms(), Some(9));
        let put = v1::PutRequest { key: "k".into(), value: "v".into(), ttl_ms: 0, options: options(0, "i", 0, 0) };
        let idempotency = Some(IdempotencyKey { key: "i".into(), not_after: None });
        assert_eq!(
            Request::try_from(put),
            Ok(Request::Write {
                kind: WriteKind::Put { key: "k".into(), value: "v".into(), ttl_ms: None },
                options: WriteOptions { idempotency, timeout_ms: None },
            })
        );
    }

    #[test]
    fn options_that_contradict_the_request_are_refused() {
        let put = |options| Request::try_from(v1::PutRequest { key: "k".into(), options, ..Default::default() });
        std::assert_matches!(put(options(1, "", 0, 0)), Err(WireError::Contradiction(_)));
        std::assert_matches!(put(options(0, "", 1, 0)), Err(WireError::Contradiction(_)));
        let get = |options| Request::try_from(v1::GetRequest { key: "k".into(), options });
        std::assert_matches!(get(options(0, "i", 0, 0)), Err(WireError::Contradiction(_)));
        let latest = |options| Request::try_from(v1::LatestCommitTsRequest { key: "k".into(), options });
        std::assert_matches!(latest(options(3, "", 0, 0)), Err(WireError::Contradiction(_)));
        let both =
            v1::SettleRequest { key: "k".into(), cursor: "c".into(), options: options(0, "i", 1, 0), sent_here: false };
        std::assert_matches!(Request::try_from(both), Err(WireError::Contradiction(_)));
    }

    #[test]
    fn missing_required_fields_are_reported() {
        assert_eq!(Request::try_from(v1::CompareAndSetRequest::default()), Err(WireError::Missing("expect")));
        let expect = Some(v1::Expectation { expect: Some(v1::expectation::Expect::Absent(v1::Unit {})) });
        let cas = v1::CompareAndSetRequest { expect, ..Default::default() };
        assert_eq!(Request::try_from(cas), Err(WireError::Missing("update")));
        assert_eq!(Request::try_from(v1::DeleteRangeRequest::default()), Err(WireError::Missing("range")));
        assert_eq!(Request::try_from(v1::SettleRequest::default()), Err(WireError::Missing("idempotency_key")));
        let settle = v1::SettleRequest { key: "k".into(), options: options(0, "i", 0, 0), ..Default::default() };
        assert_eq!(Request::try_from(settle), Err(WireError::Missing("not_after")));
        assert_eq!(Request::try_from(v1::SessionCall::default()), Err(WireError::Missing("call")));
    }

    #[test]
    fn a_commit_requires_id_attempt_snapshot_and_updates() {
        let put = v1::mutation::Update::Put(v1::PutUpdate { value: "v".into(), ttl_ms: 0 });
        let good = v1::TxnCommitRequest {
            feed_acks: Vec::new(),
            txn_id: vec![7; 16].into(),
            attempt: 2,
            start_ts: 5,
            mutations: vec![v1::Mutation { key: "k".into(), update: Some(put) }],
            read_keys: vec!["r".into()],
            read_ranges: vec![v1::KeyRange { start: "a".into(), end: None }],
            timeout_ms: 9,
            keyspace_id: 0,
        };
        let expect = CommitRequest {
            feed_acks: Vec::new(),
            id: TxnId([7; 16]),
            number: 2,
            start_ts: Timestamp::from_raw(5),
            mutations: vec![Mutation { key: "k".into(), update: TxnUpdate::Put { value: "v".into(), ttl_ms: None } }],
            reads: ReadSet {
                keys: vec!["r".into()],
                intervals: vec![Interval::new("a", drover_types::End::Unbounded).unwrap()],
            },
            timeout_ms: Some(9),
        };
        assert_eq!(Request::try_from(good.clone()), Ok(Request::Commit(expect)));
        let bad = [
            (v1::TxnCommitRequest { txn_id: "short".into(), ..good.clone() }, WireError::Malformed("txn_id")),
            (v1::TxnCommitRequest { attempt: 0, ..good.clone() }, WireError::Missing("attempt")),
            (v1::TxnCommitRequest { start_ts: 0, ..good.clone() }, WireError::Missing("start_ts")),
            (v1::TxnCommitRequest { mutations: vec![v1::Mutation::default()], ..good }, WireError::Missing("update")),
        ];
        for (request, error) in bad {
            assert_eq!(Request::try_from(request), Err(error));
        }
    }

    #[test]
    fn every_expectation_and_update_decodes() {
        use v1::compare_and_set_request::Update as U;
        use v1::expectation::Expect as E;
        let put = Update::Put { value: "n".into(), ttl_ms: Some(4) };
        let table = [
            (E::Absent(v1::Unit {}), Expectation::Absent),
            (E::Present(v1::Unit {}), Expectation::Present),
            (E::Value(Bytes::new()), Expectation::Value(Bytes::new())),
            (E::CommitTs(5), Expectation::Version(Timestamp::from_raw(5))),
        ];
        for (wire, expect) in table {
            for (wire_update, update) in [
                (U::Put(v1::PutUpdate { value: "n".into(), ttl_ms: 4 }), put.clone()),
                (U::Delete(v1::DeleteUpdate {}), Update::Delete),
            ] {
                let request = v1::CompareAndSetRequest {
                    key: "k".into(),
                    expect: Some(v1::Expectation { expect: Some(wire.clone()) }),
                    update: Some(wire_update),
                    options: None,
                };
                let kind = WriteKind::CompareAndSet { key: "k".into(), expect: expect.clone(), update };
                let options = WriteOptions::default();
                assert_eq!(Request::try_from(request), Ok(Request::Write { kind, options }));
            }
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            if let Ok(session) = v1::SessionRequest::decode(&bytes[..]) {
                for call in session.calls {
                    let _ = Request::try_from(call);
                }
            }
        }
    }

    #[test]
    fn every_call_keeps_its_keyspace() {
        use v1::session_call::Call;
        let read = || Some(v1::Options { keyspace_id: 7, timeout_ms: 8, ..Default::default() });
        let write = || read().map(|read| v1::Options { idempotency_key: "i".into(), not_after: 1, ..read });
        let expect = Some(v1::Expectation { expect: Some(v1::expectation::Expect::CommitTs(1)) });
        let update = Some(v1::compare_and_set_request::Update::Delete(Default::default()));
        let range = Some(v1::KeyRange::default());
        let txn_id = vec![1; 16].into();
        let calls = [
            Call::Get(v1::GetRequest { options: read(), ..Default::default() }),
            Call::BatchGet(v1::BatchGetRequest { options: read(), ..Default::default() }),
            Call::Scan(v1::ScanRequest { options: read(), ..Default::default() }),
            Call::LatestCommitTs(v1::LatestCommitTsRequest { options: read(), ..Default::default() }),
            Call::Put(v1::PutRequest { options: write(), ..Default::default() }),
            Call::Delete(v1::DeleteRequest { options: write(), ..Default::default() }),
            Call::CompareAndSet(v1::CompareAndSetRequest { expect, update, options: write(), ..Default::default() }),
            Call::Increment(v1::IncrementRequest { options: write(), ..Default::default() }),
            Call::Append(v1::AppendValueRequest { options: write(), ..Default::default() }),
            Call::Swap(v1::SwapRequest { options: write(), ..Default::default() }),
            Call::DeleteRange(v1::DeleteRangeRequest { range, options: write(), ..Default::default() }),
            Call::Settle(v1::SettleRequest { options: write(), ..Default::default() }),
            Call::Commit(v1::TxnCommitRequest {
                txn_id,
                attempt: 1,
                start_ts: 1,
                timeout_ms: 8,
                keyspace_id: 7,
                ..Default::default()
            }),
        ];
        let changes = v1::ChangesRequest { read_ts: 1, timeout_ms: 8, keyspace_id: 7, ..Default::default() };
        let requests = calls.map(|call| Request::try_from(v1::SessionCall { id: 1, call: Some(call) }));
        for request in requests.into_iter().chain([changes.try_into()]).map(Result::unwrap) {
            assert_eq!((request.keyspace(), request.timeout_ms()), (KeyspaceId(7), Some(8)), "{request:?}");
            assert_eq!(&request.clone().in_keyspace(KeyspaceId::DEFAULT), request.inner());
        }
    }
}
