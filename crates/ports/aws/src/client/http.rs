//! Requests over a pool of connections to one node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_tls::{Dialer, HandshakeError, Protocol};
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};

use crate::client::Error;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// A batch returns at most 16 MB of items, which JSON's escapes can make six times as long.
const MAX_RESPONSE_BYTES: usize = 128 << 20;

type Connection = SendRequest<Full<Bytes>>;

/// An API of the port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// Tables.
    DynamoDb,
    /// Queues.
    Sqs,
}

/// A client of one node. Clones share idle connections, and each concurrent call has its own.
#[derive(Clone)]
pub struct Client {
    dialer: Dialer,
    address: String,
    token: Option<String>,
    timeout: Duration,
    idle: Arc<Mutex<Vec<Connection>>>,
}

impl Client {
    /// A client of `address` (`host:port`), which connects on first use. The dialer decides about TLS.
    pub fn new(dialer: Dialer, address: &str) -> Self {
        Self { dialer, address: address.to_owned(), token: None, timeout: DEFAULT_TIMEOUT, idle: Arc::default() }
    }

    /// Sends a Drover token as the session token.
    #[must_use]
    pub fn with_token(self, token: &str) -> Self {
        Self { token: Some(token.to_owned()), ..self }
    }

    /// Limits each call, including the time to connect. The default is one minute.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Calls a DynamoDB operation, such as `PutItem`.
    pub fn dynamodb<'a>(&'a self, operation: &'a str, input: Value) -> BoxFuture<'a, Result<Value, Error>> {
        self.call(Service::DynamoDb, operation, input.to_string().into())
    }

    /// Calls an SQS operation, such as `SendMessage`.
    pub fn sqs<'a>(&'a self, operation: &'a str, input: Value) -> BoxFuture<'a, Result<Value, Error>> {
        self.call(Service::Sqs, operation, input.to_string().into())
    }

    /// Sends `body` unchanged, and parses the response.
    pub fn call<'a>(
        &'a self,
        service: Service,
        operation: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Value, Error>> {
        Box::pin(async move {
            let request = self.request(service, operation, body)?;
            let started = Instant::now();
            let late = || format!("{} did not respond within {:?}", self.address, self.timeout);
            let left = || self.timeout.saturating_sub(started.elapsed());
            loop {
                let (connection, was_idle) =
                    timeout(left(), self.connect()).await.map_err(|_| Error::Unreachable(late()))??;
                match timeout(left(), self.exchange(connection, request.clone())).await {
                    // An idle connection can close after it reported that it is ready. Nothing was sent.
                    Ok(Err(Error::Unreachable(_))) if was_idle => {}
                    result => return result.map_err(|_| Error::Unknown(late()))?,
                }
            }
        })
    }

    fn request(&self, service: Service, operation: &str, body: Bytes) -> Result<Request<Full<Bytes>>, Error> {
        let prefix = match service {
            Service::DynamoDb => "DynamoDB_20120810",
            Service::Sqs => "AmazonSQS",
        };
        let mut request = Request::post("/")
            .header(header::HOST, &self.address)
            .header(header::CONTENT_TYPE, "application/x-amz-json-1.0")
            .header("x-amz-target", format!("{prefix}.{operation}"));
        if let Some(token) = &self.token {
            request = request.header("x-amz-security-token", token);
        }
        let invalid = |_| Error::Misconfigured("the address, operation or token has a control character".into());
        request.body(Full::new(body)).map_err(invalid)
    }

    /// Also returns whether the connection was idle.
    async fn connect(&self) -> Result<(Connection, bool), Error> {
        let take_idle = || self.idle.lock().pop();
        while let Some(mut connection) = take_idle() {
            if connection.ready().await.is_ok() {
                return Ok((connection, true));
            }
        }
        let stream = self.dialer.open(&self.address, Protocol::Http).await.map_err(|error| match error {
            HandshakeError::Io(_) => Error::Unreachable(self.describe(&error)),
            _ => Error::Misconfigured(self.describe(&error)),
        })?;
        Ok((handshake(stream).await.map_err(|error| Error::Unreachable(self.describe(&error)))?, false))
    }

    async fn exchange(&self, mut connection: Connection, request: Request<Full<Bytes>>) -> Result<Value, Error> {
        let response = connection.try_send_request(request).await.map_err(|mut error| {
            // hyper returns the request only if it has written none of it.
            let kind = if error.take_message().is_some() { Error::Unreachable } else { Error::Unknown };
            kind(self.describe(&error.into_error()))
        })?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| Error::Unknown(self.describe(&*error)))?.to_bytes();
        self.idle.lock().push(connection);
        if !status.is_success() {
            return Err(Error::from_response(status, &body));
        }
        serde_json::from_slice(&body).map_err(|error| Error::Unknown(format!("the response is not JSON: {error}")))
    }

    fn describe(&self, error: &dyn std::error::Error) -> String {
        let cause = error.source().map_or(String::new(), |cause| format!(": {cause}"));
        format!("{}: {error}{cause}", self.address)
    }
}

pub(crate) async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<Connection> {
    // With vectored writes, hyper may never become ready again if a response arrives before the request is sent.
    let (connection, driver) = http1::Builder::new().writev(false).handshake(TokioIo::new(stream)).await?;
    // The task ends with the connection, and its error reaches the request in flight.
    tokio::spawn(driver);
    Ok(connection)
}
