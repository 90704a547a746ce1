//! Limits the open HTTP/2 streams of a port, and the calls that one connection runs at once.
//!
//! At HTTP/2's own limit a client waits for a stream to end, which a watch never does. A port therefore advertises more
//! streams than it admits, and responds to the others with an error.

use std::sync::Arc;

use drover_config::node::Server;
use drover_front::Memory;
use drover_kv::{Error, Reason};
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::Response;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Outbound;

/// The streams that a client may open beyond the limits, to receive their errors.
const REFUSED_STREAMS: usize = 1024;

/// The limits of a port.
pub(super) struct StreamLimits {
    per_connection: usize,
    shared: Arc<Semaphore>,
    /// HTTP/2's own limit for each connection.
    pub(super) advertised: u32,
}

/// The streams of one connection.
pub struct Streams {
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
    running: Arc<Semaphore>,
    memory: Memory,
}

impl StreamLimits {
    pub(super) fn of(server: &Server) -> Self {
        let (per_connection, shared) = (server.http2_max_streams as usize, server.http2_shared_streams as usize);
        let advertised = u32::try_from(per_connection + shared + REFUSED_STREAMS).unwrap_or(u32::MAX);
        Self { per_connection, shared: Arc::new(Semaphore::new(shared)), advertised }
    }

    pub(super) fn connect(&self, memory: Memory) -> Streams {
        let permits = || Arc::new(Semaphore::new(self.per_connection));
        Streams { own: permits(), shared: Arc::clone(&self.shared), running: permits(), memory }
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
        // The body owns the permit through this function. Unlike `map_frame`, `map_err` keeps the body's length.
        let hold = move |error| {
            let _open = &permit;
            error
        };
        response.map(|response| response.map(|body| body.map_err(hold).boxed_unsync())).boxed()
    }

    /// Waits until the connection may run another unary call, so that a burst queues instead of overloading the node.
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
