use std::sync::Arc;

use drover_types::{NodeId, Reason};
use drover_wire::proto::v1;
use futures::StreamExt;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::options::Tuning;
use crate::outbox::{Closed, Frames, Outbox, outbox};
use crate::pending::{LinkBody, Pending};
use crate::stats::PeerStats;
use crate::{CallError, Sent};

/// The client side of one link.
#[derive(Clone)]
pub(crate) struct Link {
    node: NodeId,
    outbox: Outbox,
    pending: Arc<Pending>,
    stats: Arc<PeerStats>,
    max_message_bytes: usize,
}

/// Cancels a call when dropped.
struct Waiting<'a> {
    pending: &'a Pending,
    id: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.pending.forget(self.id);
    }
}

impl Link {
    pub(crate) fn new(node: NodeId, tuning: &Tuning, stats: Arc<PeerStats>) -> (Self, Frames) {
        let pending = Arc::new(Pending::default());
        let admitting = Arc::clone(&pending);
        let (outbox, frames) = outbox(tuning, Arc::clone(&stats), Box::new(move |message| admitting.admit(message)));
        let max_message_bytes = tuning.max_message_bytes;
        (Self { node, outbox, pending, stats, max_message_bytes }, frames)
    }

    /// Sends a request and waits for its response.
    pub(crate) async fn call(&self, body: LinkBody, deadline: Instant) -> Result<LinkBody, CallError> {
        let result = self.try_call(body, deadline).await;
        match result.as_ref().err().map(|error| error.sent) {
            None => {}
            Some(Sent::NotSent) => PeerStats::inc(&self.stats.calls_not_sent),
            Some(Sent::Unknown) => PeerStats::inc(&self.stats.calls_unknown),
        }
        result
    }

    async fn try_call(&self, body: LinkBody, deadline: Instant) -> Result<LinkBody, CallError> {
        let Some((id, response)) = self.pending.open_call() else { return Err(self.lost(Sent::NotSent)) };
        let waiting = Waiting { pending: &self.pending, id };
        let message = v1::LinkMessage { id, body: Some(body) };
        self.check_size(&message)?;
        let exchange = async {
            self.outbox.send(message).await.map_err(|Closed| Sent::NotSent)?;
            response.await.unwrap_or(Err(Sent::Unknown))
        };
        match timeout_at(deadline, exchange).await {
            Ok(result) => result.map_err(|sent| self.lost(sent)),
            Err(_) => Err(match waiting.pending.forget(id) {
                Sent::NotSent => {
                    CallError::not_sent(self.node, Reason::Timeout, "the deadline passed before the request was sent")
                }
                Sent::Unknown => CallError::unknown(
                    self.node,
                    Reason::TimeoutIndefinite,
                    "the deadline passed before a response arrived",
                ),
            }),
        }
    }

    fn check_size(&self, message: &v1::LinkMessage) -> Result<(), CallError> {
        let bytes = message.encoded_len();
        // A frame adds a tag and a length to its message.
        if bytes.saturating_add(16) > self.max_message_bytes {
            let why = format!("the message has {bytes} bytes, the limit is {} bytes", self.max_message_bytes);
            return Err(CallError::not_sent(self.node, Reason::BatchTooLarge, why));
        }
        Ok(())
    }

    fn lost(&self, sent: Sent) -> CallError {
        match sent {
            Sent::NotSent => CallError::not_sent(self.node, Reason::Unavailable, "the connection was lost"),
            Sent::Unknown => CallError::unknown(self.node, Reason::TimeoutIndefinite, "the connection was lost"),
        }
    }

    /// Opens a replication stream; `None` if the link is gone.
    pub(crate) fn open_stream(&self) -> Option<LinkStream> {
        let (id, responses) = self.pending.open_stream()?;
        Some(LinkStream { id, responses, link: self.clone() })
    }

    /// Dispatches the peer's responses to their callers until the stream ends. Returns why it ended.
    pub(crate) async fn read(&self, mut frames: tonic::Streaming<v1::LinkFrame>) -> String {
        while let Some(frame) = frames.next().await {
            let frame = match frame {
                Ok(frame) => frame,
                Err(status) => return format!("{:?}: {}", status.code(), status.message()),
            };
            self.stats.frame_received(&frame);
            for message in frame.messages {
                if !self.pending.complete(message) {
                    PeerStats::inc(&self.stats.protocol_errors);
                }
            }
        }
        "the peer closed the link".to_owned()
    }

    /// Fails all calls. Those already sent have an unknown outcome.
    pub(crate) fn close(&self) {
        self.pending.close();
    }
}

/// One replication stream on a link. Dropping it notifies the peer.
pub(crate) struct LinkStream {
    id: u64,
    responses: mpsc::UnboundedReceiver<v1::AppendResponse>,
    link: Link,
}

impl LinkStream {
    pub(crate) fn outbox(&self) -> Outbox {
        self.link.outbox.clone()
    }

    pub(crate) fn message(&self, body: LinkBody) -> v1::LinkMessage {
        v1::LinkMessage { id: self.id, body: Some(body) }
    }

    /// Refuses a message that is too large for a frame.
    pub(crate) fn check_size(&self, message: &v1::LinkMessage) -> Result<(), CallError> {
        self.link.check_size(message)
    }

    /// Records that one more response is expected. Call this before queuing the request.
    pub(crate) fn expect_response(&self) {
        self.link.pending.expect_response(self.id);
    }

    /// Returns the next response, or `None` if the link is closed.
    pub(crate) async fn response(&mut self) -> Option<v1::AppendResponse> {
        self.responses.recv().await
    }
}

impl Drop for LinkStream {
    fn drop(&mut self) {
        self.link.pending.forget(self.id);
        let close = self.message(LinkBody::AppendClose(v1::AppendClose {}));
        if let Some(slot) = self.link.outbox.try_reserve(close.encoded_len()) {
            slot.send(close);
        } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let outbox = self.outbox();
            runtime.spawn(async move {
                // If the link is closed, so are its streams.
                let _ = outbox.send(close).await;
            });
        }
    }
}
