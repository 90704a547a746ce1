//! Serves a unary data call without tonic's generated service.

use std::sync::Arc;

use drover_coordinator::Answer;
use drover_kv::Error;
use drover_wire::{Request, WireError, error_to_status};
use hyper::{HeaderMap, Response};
use prost::Message;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::connection::Connection;
use super::inbound::Messages;
use super::outbound::{self, Outbound};
use crate::auth::Caller;
use crate::services::{CallMemory, grpc_timeout};

/// An admitted call whose request is still unread.
pub(super) struct DirectCall<'a> {
    pub connection: &'a Connection,
    pub caller: &'a Caller,
    pub headers: HeaderMap,
    pub memory: &'a Arc<CallMemory>,
}

impl DirectCall<'_> {
    /// Reads a request of type `M`, runs it, and encodes the result of `respond`.
    pub(super) async fn run<M: Message + Default, R: Message>(
        self,
        messages: Messages,
        respond: fn(Answer) -> Result<R, Error>,
    ) -> Result<Response<Outbound>, Status>
    where
        Request: TryFrom<M, Error = WireError>,
    {
        let request = Request::try_from(messages.into_unary::<M>(self.memory).await?);
        let timeout = grpc_timeout(&MetadataMap::from_headers(self.headers));
        let result = self.connection.server.front.run_within(self.caller, request, timeout, Some(self.memory)).await;
        result
            .and_then(|(answer, charge)| Ok(outbound::unary(self.connection, &respond(answer)?, charge)))
            .map_err(|error| error_to_status(&error))
    }
}
