//! `drover.v1.Txn`: begins, commits, aborts, inspects and resolves transactions.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_coordinator::txn::{Prepared, PreparedTxn};
use drover_front::Front;
use drover_types::{Attempt, Error, KeyspaceId, Timestamp, TxnId, TxnStatus};
use drover_wire::proto::v1;
use drover_wire::proto::v1::txn_server::Txn;
use drover_wire::proto::v1::txn_state::Kind;
use drover_wire::{decode_txn_id, encode_txn_id};
use tonic::Request;

use super::call::{self, Reply, grpc_timeout, respond, timeout_of};
use super::command::invalid;
use super::kv;

/// Default number of locks per page.
const LOCKS_PER_PAGE: u32 = 1_000;

/// `drover.v1.Txn`.
pub struct TxnService(pub(crate) Arc<Front>);

impl TxnService {
    /// A page of locks whose cursor is its number. The usual cursor is a key, and a chosen one would find any lock's.
    async fn numbered_page(&self, cursor: &[u8], limit: u32, deadline: Instant) -> Result<Prepared, Error> {
        let number = match cursor {
            [] => 0,
            number => u16::from_be_bytes(number.try_into().map_err(|_| invalid("the cursor is not that of a page"))?),
        };
        let coordinator = self.0.coordinator();
        let mut page = coordinator.prepared(Bytes::new(), limit, deadline).await;
        for _ in 0..number {
            let Some(rest) = page.rest.take() else {
                page.transactions.clear();
                break;
            };
            page = coordinator.prepared(rest, limit, deadline).await;
        }
        let next = number.checked_add(1).ok_or_else(|| invalid("there are too many pages: raise limit_locks"))?;
        page.rest = page.rest.map(|_| Bytes::copy_from_slice(&next.to_be_bytes()));
        Ok(page)
    }
}

fn state(status: &TxnStatus) -> v1::TxnState {
    let of = |kind: Kind| v1::TxnState { kind: kind.into(), ..v1::TxnState::default() };
    match status {
        TxnStatus::Nothing => of(Kind::Nothing),
        TxnStatus::Prepared { expire_at, .. } => v1::TxnState { expire_at: expire_at.raw(), ..of(Kind::Prepared) },
        TxnStatus::Committed { commit_ts, .. } => {
            v1::TxnState { commit_ts: commit_ts.raw(), settled: true, ..of(Kind::Committed) }
        }
        TxnStatus::RolledBack { through } => v1::TxnState { settled: *through == Attempt::MAX, ..of(Kind::RolledBack) },
    }
}

fn prepared(mut txn: PreparedTxn, routes: &RouteMap) -> v1::PreparedTxn {
    let keyspace = txn.translate(routes);
    v1::PreparedTxn {
        txn_id: encode_txn_id(txn.lock.txn.id),
        start_ts: txn.lock.start_ts.raw(),
        primary: txn.lock.primary,
        keys: txn.keys,
        state: txn.status.as_ref().map(state),
        keyspace_id: keyspace.0,
    }
}

/// Parses a transaction id.
pub(super) fn id(bytes: &[u8]) -> Result<TxnId, Error> {
    decode_txn_id(bytes).map_err(|_| invalid(format!("a transaction id has 16 bytes, not {}", bytes.len())))
}

async fn respond_with_state(status: impl Future<Output = Result<TxnStatus, Error>>) -> Reply<v1::TxnState> {
    respond(status.await.map(|status| state(&status)))
}

#[tonic::async_trait]
impl Txn for TxnService {
    async fn begin(&self, request: Request<v1::TxnBeginRequest>) -> Reply<v1::TxnBeginResponse> {
        let begun =
            call::session_of(&request)?.next_timestamp(timeout_of(&request, request.get_ref().timeout_ms)).await;
        respond(
            begun.map(|at| v1::TxnBeginResponse { txn_id: encode_txn_id(TxnId(rand::random())), start_ts: at.raw() }),
        )
    }

    async fn commit(&self, request: Request<v1::TxnCommitRequest>) -> Reply<v1::TxnCommitResponse> {
        call::execute(request, kv::commit).await
    }

    async fn abort(&self, request: Request<v1::TxnAbortRequest>) -> Reply<v1::TxnState> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        let v1::TxnAbortRequest { txn_id, primary, start_ts, keyspace_id, .. } = request.into_inner();
        let keyspace = KeyspaceId(keyspace_id);
        let start_ts = Timestamp::from_raw(start_ts);
        respond_with_state(async { session.abort_txn(keyspace, id(&txn_id)?, primary, start_ts, timeout).await }).await
    }

    async fn heartbeat(&self, request: Request<v1::TxnHeartbeatRequest>) -> Reply<v1::TxnState> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        let v1::TxnHeartbeatRequest { txn_id, primary, keyspace_id, .. } = request.into_inner();
        let keyspace = KeyspaceId(keyspace_id);
        respond_with_state(async { session.extend_txn(keyspace, id(&txn_id)?, primary, timeout).await }).await
    }

    async fn status(&self, request: Request<v1::TxnStatusRequest>) -> Reply<v1::TxnState> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        let v1::TxnStatusRequest { txn_id, primary, keyspace_id, .. } = request.into_inner();
        let keyspace = KeyspaceId(keyspace_id);
        respond_with_state(async { session.read_txn_status(keyspace, id(&txn_id)?, primary, timeout).await }).await
    }

    async fn list_prepared(&self, request: Request<v1::ListPreparedRequest>) -> Reply<v1::ListPreparedResponse> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let sees_all_keys = call::caller_of(&request)?.sees_all_keys();
        let list = |v1::ListPreparedRequest { limit_locks, cursor, .. }| async move {
            let limit = if limit_locks == 0 { LOCKS_PER_PAGE } else { limit_locks };
            let Prepared { transactions, rest, away } = match sees_all_keys {
                true => self.0.coordinator().prepared(cursor, limit, deadline).await,
                false => self.numbered_page(&cursor, limit, deadline).await?,
            };
            let routes = self.0.coordinator().routes().current();
            Ok(v1::ListPreparedResponse {
                transactions: transactions.into_iter().map(|txn| prepared(txn, &routes)).collect(),
                cursor: rest.unwrap_or_default(),
                away: away.into_iter().map(|group| group.0).collect(),
            })
        };
        call::masked(&self.0, request, list).await
    }

    async fn resolve(&self, request: Request<v1::TxnResolveRequest>) -> Reply<v1::TxnState> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let resolve = |v1::TxnResolveRequest { txn_id, force, .. }| async move {
            self.0.check_serving()?;
            Ok(state(&self.0.coordinator().resolve_by_id(id(&txn_id)?, force, deadline).await?))
        };
        call::masked(&self.0, request, resolve).await
    }
}
