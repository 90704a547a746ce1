//! Tells peers from clients. Peers are exempt from the client limit, and only they are pinged.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use hyper::Request;
use hyper::header::USER_AGENT;
use hyper::rt::{Sleep, Timer};
use tokio_util::sync::CancellationToken;

use crate::dial::NODE_AGENT;
use crate::tls::ConnectionInfo;

/// Whether a call belongs to the protocol between nodes.
pub(super) fn is_internal<B>(request: &Request<B>) -> bool {
    request.uri().path().starts_with("/drover.v1.Internal/")
}

/// Whether a call comes from a node. A node that does not enforce authentication takes the caller's word.
pub fn is_from_peer<B>(request: &Request<B>) -> bool {
    if let Some(info) = request.extensions().get::<Arc<ConnectionInfo>>().filter(|info| info.enforces) {
        return info.is_node();
    }
    let agent = request.headers().get(USER_AGENT);
    is_internal(request) || agent.is_some_and(|agent| agent.as_bytes().starts_with(NODE_AGENT.as_bytes()))
}

/// The timer for a connection's pings, which fires only once it is started. hyper fixes the keep-alive before the first
/// request shows who has connected, and uses the timer of an HTTP/2 server for nothing else.
#[derive(Clone, Default)]
pub(super) struct PingTimer {
    started: CancellationToken,
}

impl PingTimer {
    pub(super) fn start(&self) {
        self.started.cancel();
    }
}

impl Timer for PingTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let started = self.started.clone();
        Box::pin(PingSleep(Box::pin(async move {
            started.cancelled().await;
            tokio::time::sleep_until(deadline.into()).await;
        })))
    }

    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }
}

struct PingSleep(Pin<Box<dyn Future<Output = ()> + Send + Sync>>);

impl Future for PingSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        std::task::ready!(self.0.as_mut().poll(cx));
        // hyper may poll an elapsed sleep again.
        self.0 = Box::pin(std::future::ready(()));
        Poll::Ready(())
    }
}

impl Sleep for PingSleep {}
