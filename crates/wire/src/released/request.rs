//! Client requests, in the shapes of release 0.5. The types of the same names in [`crate::node`] explain them.

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::{Interval, KeyspaceId};
use drover_kv::{ChangesQuery, Mutation, ReadSet, ScanLimits, TxnId, WriteKind};

use super::convert::Released;
use crate::proto::v1;
use crate::{ReadOptions, WireError, WriteOptions, mirror, node};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanPageRequest {
    pub interval: Interval,
    pub reverse: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub limits: ScanLimits,
    pub cursor: Option<Bytes>,
    pub options: ReadOptions,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Get {
        key: Bytes,
        options: ReadOptions,
    },
    BatchGet {
        keys: Vec<Bytes>,
        options: ReadOptions,
    },
    Write {
        kind: WriteKind,
        options: WriteOptions,
    },
    Scan(ScanPageRequest),
    Changes {
        query: ChangesQuery,
        timeout_ms: Option<u32>,
    },
    DeleteRange {
        interval: Interval,
        cursor: Option<Bytes>,
        options: WriteOptions,
    },
    LatestCommitTs {
        key: Bytes,
        options: ReadOptions,
    },
    Settle {
        key: Bytes,
        cursor: Option<Bytes>,
        idempotency_key: Bytes,
        not_after: Timestamp,
        sent_here: bool,
        timeout_ms: Option<u32>,
    },
    Commit(CommitRequest),
    InKeyspace {
        keyspace: KeyspaceId,
        request: Box<Request>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitRequest {
    pub id: TxnId,
    pub number: u32,
    pub start_ts: Timestamp,
    pub mutations: Vec<Mutation>,
    pub reads: ReadSet,
    pub timeout_ms: Option<u32>,
}

impl Request {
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

    #[must_use]
    pub fn in_keyspace(self, keyspace: KeyspaceId) -> Self {
        let (_, request) = self.into_parts();
        match keyspace {
            KeyspaceId::DEFAULT => request,
            _ => Request::InKeyspace { keyspace, request: Box::new(request) },
        }
    }

    pub fn keyspace(&self) -> KeyspaceId {
        if let Request::InKeyspace { keyspace, .. } = self { *keyspace } else { KeyspaceId::DEFAULT }
    }

    pub fn inner(&self) -> &Self {
        if let Request::InKeyspace { request, .. } = self { request.inner() } else { self }
    }

    pub fn into_parts(self) -> (KeyspaceId, Self) {
        match self {
            Request::InKeyspace { keyspace, request } => (keyspace, request.into_parts().1),
            request => (KeyspaceId::DEFAULT, request),
        }
    }
}

mirror! {
    struct ScanPageRequest => node::ScanPageRequest { interval, reverse, keys_only, count_only, limits, cursor, options }
    adds { prefixes_only: false }
}

mirror! { struct CommitRequest => node::CommitRequest { id, number, start_ts, reads, timeout_ms; mutations } }

mirror! {
    enum Request => node::Request {
        Get { key, options }, BatchGet { keys, options }, Write { options; kind }, Scan(; scan),
        Changes { query, timeout_ms }, DeleteRange { interval, cursor, options }, LatestCommitTs { key, options },
        Settle { key, cursor, idempotency_key, not_after, sent_here, timeout_ms }, Commit(; commit),
        InKeyspace { keyspace; request }
    }
}

macro_rules! decode_requests {
    ($($message:ident)*) => {$(
        impl TryFrom<v1::$message> for Request {
            type Error = WireError;

            fn try_from(message: v1::$message) -> Result<Self, WireError> {
                Ok(Self::from_node(message.try_into()?)?)
            }
        }
    )*};
}

decode_requests! {
    GetRequest BatchGetRequest PutRequest DeleteRequest CompareAndSetRequest IncrementRequest AppendValueRequest SwapRequest
    ScanRequest ChangesRequest DeleteRangeRequest LatestCommitTsRequest SettleRequest TxnCommitRequest SessionCall
}
