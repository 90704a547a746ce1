//! Limits the open HTTP/2 streams of a port, and the calls that one connection runs at once.
//!
//! At HTTP/2's own limit a client waits for a stream to end, which a watch never does. A connection's limit
//! therefore stays ahead of its long-lived streams (`advertise`), and those that the port cannot admit get an error.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_config::Server;
use drover_front::Memory;
use drover_types::{Error, Reason};
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::socket::Outbound;
use crate::socket::advertise::{Limit, LongLived};

/// The streams that a client may open beyond the limits, to receive their errors.
const REFUSED_STREAMS: usize = 1024;

/// The limits of a port.
pub(super) struct StreamLimits {
    per_connection: usize,
    shared: Arc<Semaphore>,
    /// The limit that `h2` enforces on each connection.
    pub(super) ceiling: u32,
}

/// The streams of one connection.
pub struct Streams {
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
    running: Arc<Semaphore>,
    memory: Memory,
    pub(super) limit: Arc<Limit>,
}

/// The response body of an admitted stream. The stream is long-lived once its body has had to wait.
struct OpenBody {
    body: Outbound,
    limit: Arc<Limit>,
    long_lived: Option<LongLived>,
    _permit: OwnedSemaphorePermit,
}

impl StreamLimits {
    pub(super) fn of(server: &Server) -> Self {
        let per_connection = server.http2_max_streams as usize;
        let shared = server.http2_shared_streams as usize;
        let ceiling = u32::try_from(per_connection + shared + REFUSED_STREAMS).unwrap_or(u32::MAX);
        Self { per_connection, shared: Arc::new(Semaphore::new(shared)), ceiling }
    }

    pub(super) fn connect(&self, memory: Memory) -> Streams {
        let permits = || Arc::new(Semaphore::new(self.per_connection));
        let limit = Limit::new(u32::try_from(self.per_connection).unwrap_or(u32::MAX), self.ceiling);
        Streams { own: permits(), shared: Arc::clone(&self.shared), running: permits(), memory, limit }
    }
}

impl Streams {
    /// Counts a request as open until the body of its `response` ends. Past the limits, `response` is dropped without
    /// being polled, and `refuse` responds to the `OVERLOADED` error.
    pub fn admit(
        &self,
        response: impl Future<Output = Response<Outbound>> + Send + 'static,
        refuse: impl FnOnce(Error) -> Response<Outbound>,
    ) -> BoxFuture<'static, Response<Outbound>> {
        let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        let Some(permit) = acquire(&self.own).or_else(|| acquire(&self.shared)) else {
            let message = "this connection has too many open streams (server.http2_max_streams, \
                           server.http2_shared_streams); nothing was changed; close some, or use another connection";
            return std::future::ready(refuse(Error::definite(Reason::Overloaded, message).retry_after_ms(100)))
                .boxed();
        };
        let limit = Arc::clone(&self.limit);
        let hold = move |body: Outbound| OpenBody { body, limit, long_lived: None, _permit: permit }.boxed_unsync();
        response.map(|response| response.map(hold)).boxed()
    }

    /// Lets the client open another stream while a call waits indefinitely for its response, as for a lock.
    pub fn long_lived(&self) -> LongLived {
        self.limit.raise()
    }

    /// Waits until the connection may run another unary call, since the advertised limit is only approximate.
    /// Read the request first: unread ones would fill the flow control window that the running calls need.
    ///
    /// # Errors
    /// `OVERLOADED` if the call would have to wait while memory is short.
    pub async fn turn(&self) -> Result<OwnedSemaphorePermit, Error> {
        if self.running.available_permits() == 0 {
            self.memory.admit_queued()?;
        }
        Ok(Arc::clone(&self.running).acquire_owned().await.expect("the semaphore is never closed"))
    }
}

impl Body for OpenBody {
    type Data = <Outbound as Body>::Data;
    type Error = <Outbound as Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if polled.is_pending() && self.long_lived.is_none() {
            self.long_lived = Some(self.limit.raise());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
