//! Sends any bytes to the etcd port, over one connection.

use bytes::Bytes;
use drover_testkit::cluster::TIMEOUT;
use drover_tls::{Dialer, Protocol};
use futures::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tonic::Status;
use tonic::body::Body;

pub struct Raw {
    sender: Sender,
    /// Sent with every request.
    pub headers: Vec<(&'static str, String)>,
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Raw {
    pub async fn http1(dialer: &Dialer, address: &str) -> Self {
        let io = TokioIo::new(dialer.open(address, Protocol::Http).await.unwrap());
        // With vectored writes, hyper may never become ready again if a response arrives before the request is sent.
        let (sender, connection) = http1::Builder::new().writev(false).handshake(io).await.unwrap();
        tokio::spawn(connection);
        Self { sender: Sender::Http1(sender), headers: vec![("host", address.to_owned())] }
    }

    pub async fn http2(dialer: &Dialer, address: &str) -> Self {
        let io = TokioIo::new(dialer.open(address, Protocol::Grpc).await.unwrap());
        let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        Self { sender: Sender::Http2(sender), headers: Vec::new() }
    }

    pub async fn send(&mut self, method: &str, path: &str, body: Body) -> Response<Incoming> {
        let request = self
            .headers
            .iter()
            .fold(Request::builder().method(method), |request, (name, value)| request.header(*name, value));
        let sending = async {
            match &mut self.sender {
                Sender::Http1(sender) => {
                    sender.ready().await?;
                    sender.send_request(request.uri(path).body(body).unwrap()).await
                }
                Sender::Http2(sender) => {
                    sender.send_request(request.uri(format!("http://localhost{path}")).body(body).unwrap()).await
                }
            }
        };
        tokio::time::timeout(TIMEOUT, sending).await.expect(path).expect(path)
    }

    /// Sends `METHOD PATH`, or `METHOD PATH BODY`. A response that is not JSON becomes a string.
    pub async fn json(&mut self, line: &str) -> (u16, Value) {
        let mut parts = line.splitn(3, ' ');
        let response = self.send(parts.next().unwrap(), parts.next().unwrap(), whole(parts.collect::<String>())).await;
        let status = response.status().as_u16();
        let body = response.collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).unwrap_or_else(|_| String::from_utf8_lossy(&body).into()))
    }

    /// Starts a gRPC call.
    pub async fn open(&mut self, path: &str, body: Body) -> Response<Incoming> {
        self.headers.push(("content-type", "application/grpc".to_owned()));
        let response = self.send("POST", path, body).await;
        self.headers.pop();
        response
    }

    /// The final status of a gRPC call.
    pub async fn grpc(&mut self, path: &str, body: Body) -> Status {
        status(self.open(path, body).await).await
    }
}

/// Waits for the end of a gRPC call.
pub async fn status(response: Response<Incoming>) -> Status {
    if let Some(status) = Status::from_header_map(response.headers()) {
        return status;
    }
    let mut body = response.into_body();
    loop {
        if let Ok(trailers) = next_frame(&mut body).await.into_trailers() {
            return Status::from_header_map(&trailers).unwrap();
        }
    }
}

/// The next chunk of a response, which must be one JSON value.
pub async fn next_json(response: &mut Response<Incoming>) -> Value {
    serde_json::from_slice(&next_frame(response.body_mut()).await.into_data().unwrap()).unwrap()
}

async fn next_frame(body: &mut Incoming) -> Frame<Bytes> {
    tokio::time::timeout(TIMEOUT, body.frame()).await.unwrap().unwrap().unwrap()
}

pub fn whole(bytes: impl Into<Bytes>) -> Body {
    Body::new(Full::new(bytes.into()))
}

pub fn streamed(parts: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    Body::new(StreamBody::new(parts.map(|part| Ok::<_, Status>(Frame::data(part)))))
}

/// A body that stalls after `start`.
pub fn stalled(start: impl Into<Bytes>) -> Body {
    streamed(stream::iter(Some(start.into()).filter(|start| !start.is_empty())).chain(stream::pending()))
}

/// The header of a gRPC message.
pub fn header(length: usize) -> Vec<u8> {
    [&[0][..], &u32::try_from(length).unwrap().to_be_bytes()].concat()
}

/// A body of one gRPC message.
pub fn framed(message: &[u8]) -> Body {
    whole([&header(message.len()), message].concat())
}
