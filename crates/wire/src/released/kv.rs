//! Converts the released writes, reads and results of `drover-kv`. That crate cannot, because a released atomic
//! operation contains a protobuf message.

use bytes::Bytes;
use drover_kv::node::{self, KeyRole, TxnUpdate};
use drover_kv::watch::WatchReply;
use drover_kv::{
    Mutation, Outcome, ReadOp, ReadReply, ScanRequest, TxnCommit, TxnPrepare, TxnResolve, TxnRollback, TxnWrite,
    Update, WriteKind, WriteOp,
};

use super::atomic::{AtomicOp, AtomicOutcome, MARKER};
use super::convert::Unreleased;
use crate::atomics::{decode_atomic, decode_atomic_outcome, encode_atomic, encode_atomic_outcome};
use crate::mirror;

/// Whether the released [`Update`] would take this time to live for an absolute expiry or an atomic operation.
fn is_marked(ttl_ms: u64) -> bool {
    ttl_ms == MARKER || Update::Put { value: Bytes::new(), ttl_ms: Some(ttl_ms) }.as_until().is_some()
}

mirror! {
    enum Update => TxnUpdate { Put { value, ttl_ms }, Delete }
    into_node {
        ref update if let Some((value, expire_at)) = update.as_until() => {
            TxnUpdate::PutUntil { value: value.clone(), expire_at }
        }
        update if let Some(Ok((_, op))) = AtomicOp::from_update(&update).map(decode_atomic) => TxnUpdate::Atomic(op),
    }
    from_node {
        TxnUpdate::Put { ttl_ms: Some(ttl_ms), .. } if is_marked(ttl_ms) => return Err(Unreleased),
        TxnUpdate::PutUntil { value, expire_at } => Self::until(value, expire_at).ok_or(Unreleased)?,
        TxnUpdate::Atomic(op) => encode_atomic(Bytes::new(), &op).into_update(),
    }
}

mirror! {
    enum WriteKind => node::WriteKind {
        Put { key, value, ttl_ms }, Delete { key }, CompareAndSet { key, expect, update }, DeleteRange { interval, resume },
        Settle { key }, Txn(; step)
    }
    into_node {
        kind if let Some(Ok((key, op))) = AtomicOp::unpack(&kind).map(decode_atomic) => node::WriteKind::Atomic { key, op },
    }
    from_node {
        node::WriteKind::CompareAndSet { update: Update::Put { ttl_ms: Some(MARKER), .. }, .. } => return Err(Unreleased),
        node::WriteKind::Atomic { key, op } => encode_atomic(key, &op).pack(),
    }
}

mirror! { struct WriteOp => node::WriteOp { observed_version, idempotency; kind } }

mirror! {
    enum Outcome => node::Outcome {
        Written { commit_ts }, CompareFailed { current }, RangeDeleted { commit_ts, deleted, resume }, Settled,
        TxnCommitted { commit_ts }, TxnLocked { expire_at, changes_at }, TxnRolledBack, TxnResolved
    }
    into_node { outcome if let Some(Ok(atomic)) = AtomicOutcome::unpack(&outcome).map(decode_atomic_outcome) => atomic, }
    from_node { node::Outcome::Atomic { commit_ts, evaluation } => encode_atomic_outcome(commit_ts, evaluation).pack(), }
}

mirror! { struct Mutation => node::Mutation { key; update } }

mirror! { struct TxnCommit => node::TxnCommit { txn, start_ts, reads; mutations } }

mirror! { struct TxnPrepare => node::TxnPrepare { txn, start_ts, primary, fingerprint, ttl_ms, supersedes; mutations } }

mirror! { struct TxnResolve => node::TxnResolve { txn, start_ts, verdict, keys } adds { primary: None } }

mirror! { struct TxnRollback => node::TxnRollback { txn, start_ts, primary, cause } adds { role: KeyRole::Unchecked } }

mirror! {
    enum TxnWrite => node::TxnWrite {
        Commit(; step), Prepare(; step), Decide(step), Resolve(; step), Rollback(; step), Heartbeat(step), Finish(step)
    }
}

mirror! {
    struct ScanRequest => node::ScanRequest { interval, read_ts, reverse, keys_only, count_only, limits }
    adds { prefixes_only: false }
}

mirror! {
    enum ReadOp => node::ReadOp {
        Get { key, read_ts }, BatchGet { keys, read_ts }, Scan(; scan), Changes(query), Watch(op), LatestCommitTs { key },
        Locks { interval, limit }, PrimaryGet { keys, read_ts },
        PrimaryScan(; scan), HasOutcome { key, idempotency }, Export(query), Summarize { query, summary }
    }
    into_node {
        Self::Refresh(request) => node::ReadOp::Refresh { request, primary: None },
        Self::TxnStatus { id, primary } => node::ReadOp::TxnStatus { id, primary, role: KeyRole::Unchecked },
    }
    from_node {
        node::ReadOp::Refresh { request, primary: None } => Self::Refresh(request),
        node::ReadOp::TxnStatus { id, primary, role: KeyRole::Unchecked } => Self::TxnStatus { id, primary },
    }
}

mirror! {
    enum ReadReply => node::ReadReply {
        Get { version, read_ts }, BatchGet { versions }, Scan(page), Changes(page), LatestCommitTs(at),
        Refreshed, TxnStatus(status), Locks { locks, resume }, HasOutcome(found), Summary { value, cursor }
    }
    into_node {
        Self::Watch(WatchReply::Pages(pages)) => {
            node::ReadReply::WatchPages(pages.into_iter().map(|page| Ok(page?)).collect())
        }
        Self::Watch(WatchReply::Hints { term, hints }) => {
            node::ReadReply::WatchHints { term, hints, pages: Vec::new() }
        }
    }
    from_node {
        node::ReadReply::WatchPages(pages) => {
            Self::Watch(WatchReply::Pages(pages.into_iter().map(|page| Ok(page?)).collect()))
        }
        node::ReadReply::WatchHints { term, hints, pages } if pages.is_empty() => {
            Self::Watch(WatchReply::Hints { term, hints })
        }
    }
}
