//! `drover.v1.Txn`: begins, commits, aborts, inspects and resolves transactions.

use std::sync::Arc;
use std::time::Instant;

use drover_catalog::RouteMap;
use drover_coordinator::txn::{Prepared, PreparedTxn};
use drover_hlc::Timestamp;
use drover_keys::KeyspaceId;
use drover_kv::{Attempt, Error, Reason, TxnId, TxnStatus};
use drover_wire::proto::v1;
use drover_wire::proto::v1::txn_server::Txn;
use drover_wire::proto::v1::txn_state::Kind;
use drover_wire::{decode_txn_id, encode_txn_id, error_to_status};
use tonic::{Request, Response, Status};

use super::front::{Front, grpc_timeout};
use super::kv;
use crate::auth::{Caller, Footprint};

/// Default number of locks per page.
const LOCKS_PER_PAGE: u32 = 1_000;

/// `drover.v1.Txn`.
pub struct TxnService {
    front: Arc<Front>,
}

impl TxnService {
    /// Creates the service.
    pub fn new(front: Arc<Front>) -> Self {
        Self { front }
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
    decode_txn_id(bytes).map_err(|_| {
        let message = format!("a transaction id has 16 bytes, not {}; nothing was changed", bytes.len());
        Error::definite(Reason::InvalidArgument, message)
    })
}

/// The stored id of one of the caller's own transactions.
async fn own_id(
    caller: &Caller,
    sent: &[u8],
    keyspace: u32,
    primary: &[u8],
    deadline: Instant,
) -> Result<TxnId, Error> {
    caller.authorize(Footprint::Transaction(KeyspaceId(keyspace), primary), deadline).await?;
    Ok(caller.owner().txn_id(id(sent)?))
}

fn respond<T>(result: Result<T, Error>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(|error| error_to_status(&error))
}

#[tonic::async_trait]
impl Txn for TxnService {
    async fn begin(&self, request: Request<v1::TxnBeginRequest>) -> Result<Response<v1::TxnBeginResponse>, Status> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let begun = self.front.coordinator().fresh(deadline).await.map(|start_ts| v1::TxnBeginResponse {
            txn_id: encode_txn_id(TxnId(rand::random())),
            start_ts: start_ts.raw(),
        });
        respond(begun.map_err(|error| Caller::of(&request).redact(error)))
    }

    async fn commit(&self, request: Request<v1::TxnCommitRequest>) -> Result<Response<v1::TxnCommitResponse>, Status> {
        let committed = self.front.run_unary(request).await;
        respond(committed.and_then(kv::commit))
    }

    async fn abort(&self, request: Request<v1::TxnAbortRequest>) -> Result<Response<v1::TxnState>, Status> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let caller = Caller::of(&request);
        let v1::TxnAbortRequest { txn_id, primary, start_ts, keyspace_id, .. } = request.into_inner();
        let aborted = async {
            let id = own_id(&caller, &txn_id, keyspace_id, &primary, deadline).await?;
            self.front.may_settle()?;
            let start_ts = Timestamp::from_raw(start_ts);
            self.front.coordinator().abort_in(KeyspaceId(keyspace_id), id, primary, start_ts, deadline).await
        };
        respond(aborted.await.map(|status| state(&status)).map_err(|error| caller.redact(error)))
    }

    async fn heartbeat(&self, request: Request<v1::TxnHeartbeatRequest>) -> Result<Response<v1::TxnState>, Status> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let caller = Caller::of(&request);
        let v1::TxnHeartbeatRequest { txn_id, primary, keyspace_id, .. } = request.into_inner();
        let kept = async {
            let id = own_id(&caller, &txn_id, keyspace_id, &primary, deadline).await?;
            self.front.may_settle()?;
            self.front.coordinator().keep_alive_in(KeyspaceId(keyspace_id), id, primary, deadline).await
        };
        respond(kept.await.map(|status| state(&status)).map_err(|error| caller.redact(error)))
    }

    async fn status(&self, request: Request<v1::TxnStatusRequest>) -> Result<Response<v1::TxnState>, Status> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let caller = Caller::of(&request);
        let v1::TxnStatusRequest { txn_id, primary, keyspace_id, .. } = request.into_inner();
        let known = async {
            let id = own_id(&caller, &txn_id, keyspace_id, &primary, deadline).await?;
            if primary.is_empty() {
                let message = "the key of the first mutation is missing: the outcome is recorded there";
                return Err(Error::definite(Reason::KeyEmpty, message));
            }
            self.front.coordinator().txn_status_in(KeyspaceId(keyspace_id), id, &primary, deadline).await
        };
        respond(known.await.map(|status| state(&status)).map_err(|error| caller.redact(error)))
    }

    async fn list_prepared(
        &self,
        request: Request<v1::ListPreparedRequest>,
    ) -> Result<Response<v1::ListPreparedResponse>, Status> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let v1::ListPreparedRequest { limit_locks, cursor, .. } = request.into_inner();
        let limit = if limit_locks == 0 { LOCKS_PER_PAGE } else { limit_locks };
        let Prepared { transactions, rest, away } = self.front.coordinator().prepared(cursor, limit, deadline).await;
        let routes = self.front.coordinator().routes().current();
        Ok(Response::new(v1::ListPreparedResponse {
            transactions: transactions.into_iter().map(|txn| prepared(txn, &routes)).collect(),
            cursor: rest.unwrap_or_default(),
            away: away.into_iter().map(|group| group.0).collect(),
        }))
    }

    async fn resolve(&self, request: Request<v1::TxnResolveRequest>) -> Result<Response<v1::TxnState>, Status> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let v1::TxnResolveRequest { txn_id, force, .. } = request.into_inner();
        let resolved = async {
            self.front.may_settle()?;
            self.front.coordinator().resolve_txn(id(&txn_id)?, force, deadline).await
        };
        respond(resolved.await.map(|status| state(&status)))
    }
}
