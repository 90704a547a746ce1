//! Charges the responses of the services.

use std::sync::Arc;

use drover_front::budget::Charge;
use drover_kit::socket::{Chunk, Outbound, grpc};
use futures::stream::{BoxStream, TryStreamExt};
use http_body_util::BodyExt;
use hyper::Response;
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::connection::Connection;

pub(crate) fn uncharged(body: Body) -> Outbound {
    body.map_frame(|frame| frame.map_data(Chunk::uncharged)).boxed_unsync()
}

/// The body of a generated service. `reserved` covers its first message, if the service has charged that.
pub(super) fn charged(connection: &Connection, body: Body, mut reserved: Option<Charge>) -> Outbound {
    let flow = Arc::clone(&connection.flow);
    body.map_frame(move |frame| frame.map_data(|bytes| flow.charge(bytes, reserved.take()))).boxed_unsync()
}

/// Encodes the messages of a session or a watch, followed by its final status.
pub(super) fn streamed<M: Message + 'static>(
    connection: &Connection,
    responses: BoxStream<'static, Result<(M, Vec<Charge>), Status>>,
) -> Response<Outbound> {
    let flow = Arc::clone(&connection.flow);
    grpc::streamed(responses.map_ok(move |(message, charges)| flow.chunk(grpc::encode(&message), charges)))
}

/// Encodes the response of a successful unary call. `reserved` covers it, if the service has charged it.
pub(super) fn unary(connection: &Connection, message: &impl Message, reserved: Option<Charge>) -> Response<Outbound> {
    grpc::unary(connection.flow.charge(grpc::encode(message), reserved))
}
