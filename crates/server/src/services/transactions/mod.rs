//! `drover.v1.Transactions`: runs a client's transaction on the node, with the runner that sessions share.
//!
//! `dialog` is the runner's work: it performs the client's requests until one asks to commit. `token` names a run, so
//! that any node can settle it. `kept` accounts for a run's memory. The node keeps nothing once the stream has ended.

mod dialog;
mod kept;
pub(super) mod token;

use std::time::Duration;

use drover_front::Session;
use drover_front::budget::Charge;
use drover_types::{Error, KeyspaceId, TxnStatus};
use drover_wire::error_to_status;
use drover_wire::proto::v1;
use drover_wire::proto::v1::transactions_server::Transactions;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming};

use self::token::RunToken;
use super::call::{self, Reply, ReplyStream, grpc_timeout, respond, timeout_of};

type Requests = BoxStream<'static, Result<v1::RunRequest, Status>>;
/// An outgoing message with the charges to keep until it is sent, or the final status.
type Outgoing = Result<(v1::RunResponse, Vec<Charge>), Status>;

pub(crate) struct TransactionsService {
    pub slow_client_timeout: Duration,
}

/// Serves `Run` in a task of its own, which releases a reservation even if the client has gone.
pub(crate) fn run(
    session: Session,
    requests: Requests,
    timeout: Option<Duration>,
    slow_client_timeout: Duration,
) -> BoxStream<'static, Outgoing> {
    let (responses, mut outgoing) = mpsc::channel(1);
    tokio::spawn(async move {
        let last = dialog::serve(&session, requests, &responses, timeout, slow_client_timeout).await;
        let _ = responses.send(last.map(|last| (last, Vec::new())).map_err(|error| error_to_status(&error))).await;
    });
    stream::poll_fn(move |cx| outgoing.poll_recv(cx)).boxed()
}

async fn settle(session: &Session, token: &[u8], timeout: Option<Duration>) -> Result<v1::SettleRunResponse, Error> {
    let Some(RunToken { keyspace, id, start_ts, primary }) = RunToken::decode(token)? else {
        return Ok(v1::SettleRunResponse::default());
    };
    let status = match keyspace {
        KeyspaceId::FEEDS => session.abort_feed_acks(id, primary, start_ts, timeout).await?,
        _ => session.abort_txn(keyspace, id, primary, start_ts, timeout).await?,
    };
    Ok(match status {
        TxnStatus::Committed { commit_ts, .. } => v1::SettleRunResponse { committed: true, commit_ts: commit_ts.raw() },
        TxnStatus::RolledBack { .. } => v1::SettleRunResponse::default(),
        open @ (TxnStatus::Nothing | TxnStatus::Prepared { .. }) => {
            let message = format!("the abort left the transaction at {open:?}; it may still commit; settle it again");
            return Err(Error::unknown(drover_types::Reason::Internal, message));
        }
    })
}

#[tonic::async_trait]
impl Transactions for TransactionsService {
    type RunStream = ReplyStream<v1::RunResponse>;

    async fn run(&self, request: Request<Streaming<v1::RunRequest>>) -> Reply<Self::RunStream> {
        let session = call::session_of(&request)?;
        let timeout = grpc_timeout(request.metadata());
        let responses = run(session, request.into_inner().boxed(), timeout, self.slow_client_timeout);
        respond(Ok(responses.map_ok(|(response, _)| response).boxed()))
    }

    async fn settle(&self, request: Request<v1::SettleRunRequest>) -> Reply<v1::SettleRunResponse> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        respond(settle(&session, &request.get_ref().token, timeout).await)
    }
}
