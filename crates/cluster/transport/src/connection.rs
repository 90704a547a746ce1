use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_seams::{is_simulated, net};
use drover_tls::{Dialer, Protocol, race};
use drover_types::{Error, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::internal_client::InternalClient;
use drover_wire::status_to_error;
use futures::future::try_join4;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::link::Link;
use crate::options::Tuning;
use crate::outbox::Frames;
use crate::peer::Connector;
use crate::promises::Promise;
use crate::{handshake, sessions};

/// A connection to one peer, with the handshake completed and the links open. A lost connection is replaced, never
/// repaired.
pub(crate) struct Connection {
    client: InternalClient<Channel>,
    session: Bytes,
    /// The peer's release.
    pub(crate) version: drover_catalog::Version,
    /// The id of the peer's process.
    pub(crate) process: Option<u64>,
    /// Votes, heartbeats, timestamps.
    pub(crate) control: Link,
    /// Group operations.
    pub(crate) operations: Link,
    /// Group operations of keyspaces that have a backlog, and of background work.
    pub(crate) overflow: Link,
    /// Streamed appends.
    pub(crate) bulk: Link,
    lost: CancellationToken,
    /// Why the connection was lost.
    cause: Arc<Mutex<String>>,
    _readers: [AbortOnDropHandle<()>; 4],
    _promise: Promise,
}

impl Connection {
    /// Connects to the first IP address of `address` at which the peer responds. The caller must apply a timeout.
    pub(crate) async fn open(connector: &Connector, address: &str) -> Result<Self, Error> {
        let endpoint = endpoint(address, &connector.me.tuning).map_err(|error| {
            let message = format!("{address:?} is not a valid address: {error}; nothing was changed");
            Error::definite(Reason::InvalidArgument, message)
        })?;
        let dialers = connector.dialer.resolve(address).await.map_err(|error| unavailable(address, &error))?;
        let attempt = |dialer: Dialer| {
            let endpoint = endpoint.clone();
            async move { Self::establish(connector, connect(&dialer, address, endpoint).await?).await }
        };
        let attempts = dialers.into_iter().map(attempt).collect();
        race(attempts, |error| error.reason != Reason::Unavailable).await
    }

    /// Performs the handshake and opens the links.
    async fn establish(connector: &Connector, channel: Channel) -> Result<Self, Error> {
        let &Connector { node: to, ref me, ref identities, ref promises, ref stats, .. } = connector;
        let mut client = InternalClient::new(channel)
            .max_decoding_message_size(me.tuning.max_message_bytes)
            .max_encoding_message_size(me.tuning.max_message_bytes);
        let stamps = identities.stamps.as_ref();
        let witness = stamps.map(|stamps| stamps.witness(to));
        let request = v1::HandshakeRequest { witness, ..handshake::request(me, to, identities.get(to)) };
        let response = client.handshake(request).await.map_err(|s| status_to_error(&s))?.into_inner();
        let peer = handshake::validate_response(me, to, &response)?;
        handshake::validate_store(identities, peer).await?;
        stamps.map_or(Ok(()), |stamps| stamps.check(to, response.witness.as_ref()))?;

        let promise = promises.record(to, Duration::from_millis(response.lease_promise_ms));
        let session = response.session;
        let version = crate::version::of_handshake(&response.version);
        let lost = CancellationToken::new();
        let cause = Arc::new(Mutex::new(String::new()));
        let open = || async {
            let (link, frames) = Link::new(to, &me.tuning, Arc::clone(stats));
            let incoming = open_link(client.clone(), &session, frames).await?;
            Ok::<_, Error>((link.clone(), spawn_reader(link, incoming, lost.clone(), Arc::clone(&cause))))
        };
        let ((control, first), (operations, second), (overflow, third), (bulk, fourth)) =
            Box::pin(try_join4(open(), open(), open(), open())).await?;
        Ok(Self {
            client,
            session,
            version,
            process: response.witness.map(|witness| witness.process),
            control,
            operations,
            overflow,
            bulk,
            lost,
            cause,
            _readers: [first, second, third, fourth],
            _promise: promise,
        })
    }

    /// Returns a client for calls that do not use a link.
    pub(crate) fn client(&self) -> InternalClient<Channel> {
        self.client.clone()
    }

    /// Builds a request that carries the session.
    pub(crate) fn request<T>(&self, message: T) -> tonic::Request<T> {
        with_session(message, &self.session)
    }

    /// Waits until the connection is lost, and returns the cause.
    pub(crate) async fn lost(&self) -> String {
        self.lost.cancelled().await;
        self.cause.lock().clone()
    }

    /// Ends all calls on all links.
    pub(crate) fn close(&self) {
        self.lost.cancel();
        self.control.close();
        self.operations.close();
        self.overflow.close();
        self.bulk.close();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

fn with_session<T>(message: T, session: &Bytes) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    sessions::attach(request.metadata_mut(), session);
    request
}

async fn open_link(
    mut client: InternalClient<Channel>,
    session: &Bytes,
    frames: Frames,
) -> Result<tonic::Streaming<v1::LinkFrame>, Error> {
    let response = client.link(with_session(frames, session)).await.map_err(|s| status_to_error(&s))?;
    Ok(response.into_inner())
}

fn spawn_reader(
    link: Link,
    frames: tonic::Streaming<v1::LinkFrame>,
    lost: CancellationToken,
    cause: Arc<Mutex<String>>,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let why = link.read(frames).await;
        link.close();
        let mut cause = cause.lock();
        if cause.is_empty() {
            *cause = why;
        }
        drop(cause);
        lost.cancel();
    }))
}

/// A channel over one TCP connection. It does not reconnect: each connection needs a handshake of its own.
async fn connect(dialer: &Dialer, address: &str, endpoint: Endpoint) -> Result<Channel, Error> {
    if is_simulated() {
        return net::connect(endpoint).await.map_err(|error| unavailable(address, &error));
    }
    let stream = dialer.open(address, Protocol::Grpc).await.map_err(|error| unavailable(address, &error))?;
    let once = Mutex::new(Some(stream));
    let connector = tower::service_fn(move |_: Uri| {
        let stream = once.lock().take();
        async move { stream.map(TokioIo::new).ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
    });
    endpoint.connect_with_connector(connector).await.map_err(|error| unavailable(address, &error))
}

fn unavailable(address: &str, error: &dyn std::fmt::Display) -> Error {
    Error::definite(Reason::Unavailable, format!("no connection to {address}: {error}; nothing was changed"))
}

fn endpoint(address: &str, tuning: &Tuning) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .initial_stream_window_size(tuning.stream_window_bytes)
        .initial_connection_window_size(tuning.stream_window_bytes.saturating_mul(4))
        // `h2` counts each late response to a cancelled call, and would close the connection after 1,024.
        .http2_max_local_error_reset_streams(None)
        .http2_keep_alive_interval(Duration::from_millis(tuning.keep_alive_interval_ms))
        .keep_alive_timeout(Duration::from_millis(tuning.keep_alive_timeout_ms))
        .keep_alive_while_idle(true))
}
