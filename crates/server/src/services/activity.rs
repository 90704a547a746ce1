//! `drover.v1.Activity`: the slow log and the load of clients.

use drover_wire::proto::v1;
use drover_wire::proto::v1::activity_server::Activity;
use tonic::Request;

use super::call::{self, Reply, respond, timeout_of};

pub(crate) struct ActivityService;

#[tonic::async_trait]
impl Activity for ActivityService {
    async fn list_slow(&self, request: Request<v1::ListSlowRequest>) -> Reply<v1::ListSlowResponse> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        respond(session.list_slow(request.into_inner(), timeout).await)
    }

    async fn list_clients(&self, request: Request<v1::ListClientsRequest>) -> Reply<v1::ListClientsResponse> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        respond(session.list_clients(timeout).await)
    }
}
