//! Serves the busiest calls without tonic's generated services. Their router and codec cost about a tenth of a get or
//! a put, and the codec would keep buffers of a stream's largest messages for as long as the stream lasts.

use std::sync::Arc;
use std::time::Duration;

use drover_front::{Answer, Request, Session};
use drover_kit::socket::Outbound;
use drover_types::Error;
use drover_wire::{WireError, error_to_status};
use futures::TryStreamExt;
use hyper::Response;
use prost::Message;
use tonic::Status;

use super::connection::Connection;
use super::inbound::Messages;
use super::outbound;
use crate::services::{feeds, multiplex, transactions, unread, watch};

/// An admitted call whose messages are still unread.
pub(super) struct DirectCall<'a> {
    pub connection: &'a Arc<Connection>,
    pub session: &'a Session,
    pub timeout: Option<Duration>,
    pub messages: Messages,
}

impl DirectCall<'_> {
    /// Reads a request of type `M`, runs it, and converts its answer with `encode`.
    pub(super) async fn unary<M: Message + Default, R: Message>(
        self,
        encode: fn(Answer) -> Result<R, Error>,
    ) -> Result<Response<Outbound>, Status>
    where
        Request: TryFrom<M, Error = WireError>,
    {
        let (message, received) = self.messages.into_unary::<M>().await?;
        let request = Request::try_from(message).map_err(|error| error_to_status(&error.into()))?;
        let result = self.session.run_received(request, self.timeout, Some(received)).await;
        result
            .and_then(|reply| Ok(outbound::unary(self.connection, &encode(reply.answer)?, reply.charge)))
            .map_err(|error| error_to_status(&error))
    }

    pub(super) fn multiplex(self) -> Response<Outbound> {
        let front = Arc::clone(&self.connection.server.front);
        outbound::streamed(self.connection, multiplex::serve(front, self.session.clone(), self.messages.into_session()))
    }

    pub(super) fn transaction(self) -> Response<Outbound> {
        let slow_client_timeout = self.connection.server.http.slow_client_timeout;
        let responses =
            transactions::run(self.session.clone(), self.messages.into_stream(), self.timeout, slow_client_timeout);
        outbound::streamed(self.connection, responses)
    }

    pub(super) fn watch(self) -> Result<Response<Outbound>, Status> {
        Ok(outbound::streamed(self.connection, watch::watch(self.session, self.messages.into_stream())?))
    }

    pub(super) async fn read_feed(self) -> Result<Response<Outbound>, Status> {
        let request =
            self.messages.into_stream().try_next().await?.ok_or_else(|| unread::malformed("it is missing"))?;
        let batches = feeds::read(self.session, request, self.timeout).await;
        Ok(outbound::streamed(self.connection, batches.map_err(|error| error_to_status(&error))?))
    }

    pub(super) async fn watch_one(self) -> Result<Response<Outbound>, Status> {
        let request =
            self.messages.into_stream().try_next().await?.ok_or_else(|| unread::malformed("it is missing"))?;
        Ok(outbound::streamed(self.connection, watch::watch_one(self.session, request, self.timeout).await?))
    }
}
