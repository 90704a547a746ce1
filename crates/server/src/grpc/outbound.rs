//! Response bodies whose bytes stay charged until HTTP/2 has written them to the socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BufMut, Bytes};
use drover_front::budget::Charge;
use futures::stream::{self, BoxStream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::connection::Connection;

/// The header of a gRPC message: a compression flag and a length.
pub(super) const HEADER_BYTES: usize = 5;
/// A client is slow if it transfers less than this per `server.slow_client_timeout_ms`.
pub(super) const MIN_PROGRESS_BYTES: usize = 256 << 10;

pub(super) type Outbound = UnsyncBoxBody<Chunk, Status>;

/// Counts the response bytes of a connection.
#[derive(Default)]
pub(super) struct Progress {
    queued: AtomicU64,
    sent: AtomicU64,
}

impl Progress {
    /// Bytes written or discarded so far.
    pub(super) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// What [`Progress::sent`] reaches within the timeout unless the client is slow.
    pub(super) fn due(&self) -> u64 {
        self.queued.load(Ordering::Relaxed).min(self.sent() + MIN_PROGRESS_BYTES as u64)
    }
}

/// Encoded messages with their charges. HTTP/2 drops a chunk once it is written.
pub(super) struct Chunk {
    bytes: Bytes,
    progress: Option<Arc<Progress>>,
    _charges: Vec<Charge>,
}

impl Chunk {
    fn new(connection: &Connection, bytes: Bytes, charges: Vec<Charge>) -> Self {
        connection.progress.queued.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Self { bytes, progress: Some(Arc::clone(&connection.progress)), _charges: charges }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        self.bytes.advance(bytes);
        if let Some(progress) = &self.progress {
            progress.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.advance(self.remaining());
    }
}

pub(super) fn uncharged(body: Body) -> Outbound {
    body.map_frame(|frame| frame.map_data(|bytes| Chunk { bytes, progress: None, _charges: Vec::new() })).boxed_unsync()
}

/// The body of a generated service. `reserved` covers its first message, if the service has charged that.
pub(super) fn charged(connection: &Arc<Connection>, body: Body, mut reserved: Option<Charge>) -> Outbound {
    let connection = Arc::clone(connection);
    let mut chunk = move |bytes: Bytes| {
        let charge = reserved.take().unwrap_or_else(|| connection.memory.charge_response(bytes.len()));
        Chunk::new(&connection, bytes, vec![charge])
    };
    body.map_frame(move |frame| frame.map_data(&mut chunk)).boxed_unsync()
}

/// Encodes the messages of a session or a watch, followed by its final status.
pub(super) fn streamed<M: Message + 'static>(
    connection: &Arc<Connection>,
    responses: BoxStream<'static, Result<(M, Vec<Charge>), Status>>,
) -> Response<Outbound> {
    let connection = Arc::clone(connection);
    // The body ends with the first trailers.
    let frames = responses.chain(stream::iter([Err(Status::ok(""))])).map(move |next| match next {
        Ok((message, charges)) => Ok(Frame::data(Chunk::new(&connection, encode(&message), charges))),
        Err(status) => {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }
    });
    response(StreamBody::new(frames).boxed_unsync())
}

/// Encodes the response of a successful unary call. `reserved` covers it, if the service has charged it.
pub(super) fn unary(connection: &Connection, message: &impl Message, reserved: Option<Charge>) -> Response<Outbound> {
    let bytes = encode(message);
    let charge = reserved.unwrap_or_else(|| connection.memory.charge_response(bytes.len()));
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let frames = [Frame::data(Chunk::new(connection, bytes, vec![charge])), Frame::trailers(trailers)];
    response(StreamBody::new(stream::iter(frames.map(Ok))).boxed_unsync())
}

fn response(body: Outbound) -> Response<Outbound> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = Vec::with_capacity(HEADER_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("the request limits keep a response far below 4 GiB"));
    message.encode(&mut out).expect("a vector grows as needed");
    out.into()
}
