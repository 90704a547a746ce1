//! Serves [`ObjectsService`] over gRPC.

use std::sync::Arc;

use drover_front::Session;
use drover_kit::objects::Result;
use drover_wire::proto::v1;
use drover_wire::proto::v1::objects_server::Objects;
use prost::Message;
use tonic::Request;

use super::ObjectsService;
use crate::services::call::{self, Call, Reply, respond};

/// Runs `method`, and charges its response until the socket has taken it.
async fn serve<M, R: Message, F>(request: Request<M>, method: impl FnOnce(Session, M) -> F) -> Reply<R>
where
    F: Future<Output = Result<R>>,
{
    let session = call::session_of(&request)?;
    let call = request.extensions().get::<Arc<Call>>().cloned();
    let result = method(session.clone(), request.into_inner()).await;
    if let (Ok(response), Some(call)) = (&result, call) {
        *call.response.lock() = Some(session.memory().charge_computed_response(response.encoded_len()));
    }
    respond(result)
}

#[tonic::async_trait]
impl Objects for ObjectsService {
    async fn list_objects(&self, request: Request<v1::ListObjectsRequest>) -> Reply<v1::ListObjectsResponse> {
        serve(request, |session, request| async move { self.list(&session, request).await }).await
    }

    async fn read_object(&self, request: Request<v1::ReadObjectRequest>) -> Reply<v1::ReadObjectResponse> {
        serve(request, |session, request| async move { self.read(&session, request).await }).await
    }

    async fn object_history(&self, request: Request<v1::ObjectHistoryRequest>) -> Reply<v1::ObjectHistoryResponse> {
        serve(request, |session, request| async move { self.history(&session, request).await }).await
    }

    async fn revert_objects(&self, request: Request<v1::RevertObjectsRequest>) -> Reply<v1::RevertObjectsResponse> {
        serve(request, |session, request| async move { self.revert(&session, request).await }).await
    }
}
