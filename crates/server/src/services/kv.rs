//! `drover.v1.Kv`: reads and writes.

use std::sync::Arc;

use drover_coordinator::Answer;
use drover_front::Front;
use drover_front::op::request::{BATCH_GET, COMMIT, DELETE_RANGE, GET, LATEST_COMMIT_TS, SCAN, SETTLE, Scanned, WRITE};
use drover_front::op::{Got, RangeDeleted};
use drover_types::{Error, Outcome};
use drover_wire::proto::v1;
use drover_wire::proto::v1::kv_server::Kv;
use futures::{StreamExt, TryStreamExt};
use tonic::{Request, Response, Streaming};

use super::call::{self, Reply, ReplyStream};
use super::multiplex;

/// `drover.v1.Kv`.
pub struct KvService(pub(crate) Arc<Front>);

pub(crate) fn get(answer: Answer) -> Result<v1::GetResponse, Error> {
    let Got { version, read_ts } = GET.check(answer)?;
    Ok(drover_wire::get_response(version, read_ts))
}

pub(super) fn batch_get(answer: Answer) -> Result<v1::BatchGetResponse, Error> {
    let (versions, read_ts) = BATCH_GET.check(answer)?;
    Ok(drover_wire::batch_get_response(versions, read_ts))
}

pub(crate) fn put(answer: Answer) -> Result<v1::PutResponse, Error> {
    drover_wire::put_response(&WRITE.check(answer)?)
}

pub(super) fn delete(answer: Answer) -> Result<v1::DeleteResponse, Error> {
    drover_wire::delete_response(&WRITE.check(answer)?)
}

pub(super) fn compare_and_set(answer: Answer) -> Result<v1::CompareAndSetResponse, Error> {
    drover_wire::compare_and_set_response(WRITE.check(answer)?)
}

pub(super) fn atomic<T: TryFrom<Outcome, Error = Error>>(answer: Answer) -> Result<T, Error> {
    WRITE.check(answer)?.try_into()
}

pub(super) fn scan(answer: Answer) -> Result<v1::ScanResponse, Error> {
    let Scanned { entries, count, cursor, read_ts } = SCAN.check(answer)?;
    Ok(drover_wire::scan_response(entries, count, cursor, read_ts))
}

pub(super) fn delete_range(answer: Answer) -> Result<v1::DeleteRangeResponse, Error> {
    let RangeDeleted { deleted, next, commit_ts } = DELETE_RANGE.check(answer)?;
    Ok(drover_wire::delete_range_response(deleted, next, commit_ts))
}

pub(super) fn latest_commit_ts(answer: Answer) -> Result<v1::LatestCommitTsResponse, Error> {
    LATEST_COMMIT_TS.check(answer).map(drover_wire::latest_commit_ts_response)
}

pub(super) fn settle(answer: Answer) -> Result<v1::SettleResponse, Error> {
    drover_wire::settle_response(&SETTLE.check(answer)?)
}

pub(super) fn commit(answer: Answer) -> Result<v1::TxnCommitResponse, Error> {
    Ok(v1::TxnCommitResponse { commit_ts: COMMIT.check(answer)?.raw() })
}

#[tonic::async_trait]
impl Kv for KvService {
    async fn get(&self, request: Request<v1::GetRequest>) -> Reply<v1::GetResponse> {
        call::execute(request, get).await
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Reply<v1::BatchGetResponse> {
        call::execute(request, batch_get).await
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Reply<v1::PutResponse> {
        call::execute(request, put).await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Reply<v1::DeleteResponse> {
        call::execute(request, delete).await
    }

    async fn compare_and_set(&self, request: Request<v1::CompareAndSetRequest>) -> Reply<v1::CompareAndSetResponse> {
        call::execute(request, compare_and_set).await
    }

    async fn increment(&self, request: Request<v1::IncrementRequest>) -> Reply<v1::IncrementResponse> {
        call::execute(request, atomic).await
    }

    async fn append(&self, request: Request<v1::AppendValueRequest>) -> Reply<v1::AppendValueResponse> {
        call::execute(request, atomic).await
    }

    async fn swap(&self, request: Request<v1::SwapRequest>) -> Reply<v1::SwapResponse> {
        call::execute(request, atomic).await
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Reply<v1::ScanResponse> {
        call::execute(request, scan).await
    }

    async fn delete_range(&self, request: Request<v1::DeleteRangeRequest>) -> Reply<v1::DeleteRangeResponse> {
        call::execute(request, delete_range).await
    }

    async fn latest_commit_ts(&self, request: Request<v1::LatestCommitTsRequest>) -> Reply<v1::LatestCommitTsResponse> {
        call::execute(request, latest_commit_ts).await
    }

    async fn settle(&self, request: Request<v1::SettleRequest>) -> Reply<v1::SettleResponse> {
        call::execute(request, settle).await
    }

    type SessionStream = ReplyStream<v1::SessionResponse>;

    async fn session(&self, request: Request<Streaming<v1::SessionRequest>>) -> Reply<Self::SessionStream> {
        let session = call::session_of(&request)?;
        let calls = |request: v1::SessionRequest| -> multiplex::Calls {
            Box::new(request.calls.into_iter().map(|call| Ok(multiplex::ReceivedCall::Decoded(call, None))))
        };
        let requests = request.into_inner().map_ok(calls).boxed();
        Ok(Response::new(
            multiplex::serve(Arc::clone(&self.0), session, requests).map_ok(|(response, _)| response).boxed(),
        ))
    }
}
