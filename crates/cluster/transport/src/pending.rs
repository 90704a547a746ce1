//! The calls on one link that await a response.

use std::collections::HashMap;

use drover_wire::proto::v1;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::Sent;

/// The body of a request or response on a link.
pub(crate) type LinkBody = v1::link_message::Body;

/// A call's response or, if there is none, whether the request was sent.
pub(crate) type CallResult = Result<LinkBody, Sent>;

enum Slot {
    Call {
        response: oneshot::Sender<CallResult>,
        sent: bool,
    },
    /// A replication stream, with one response per request.
    Stream {
        responses: mpsc::UnboundedSender<v1::AppendResponse>,
        in_flight: usize,
    },
}

/// Matches responses to calls. A call's id is in the table from before it is queued until it gets a response, times
/// out, or the link closes.
#[derive(Default)]
pub(crate) struct Pending {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    slots: HashMap<u64, Slot>,
    next_id: u64,
    closed: bool,
}

impl Table {
    fn insert(&mut self, slot: Slot) -> Option<u64> {
        if self.closed {
            return None;
        }
        self.next_id += 1;
        self.slots.insert(self.next_id, slot);
        Some(self.next_id)
    }
}

impl Pending {
    /// Registers a call. Returns `None` if the link is closed.
    pub(crate) fn open_call(&self) -> Option<(u64, oneshot::Receiver<CallResult>)> {
        let (response, receiver) = oneshot::channel();
        let id = self.table.lock().insert(Slot::Call { response, sent: false })?;
        Some((id, receiver))
    }

    /// Registers a replication stream. Returns `None` if the link is closed.
    pub(crate) fn open_stream(&self) -> Option<(u64, mpsc::UnboundedReceiver<v1::AppendResponse>)> {
        let (responses, receiver) = mpsc::unbounded_channel();
        let id = self.table.lock().insert(Slot::Stream { responses, in_flight: 0 })?;
        Some((id, receiver))
    }

    /// Records that a stream expects one more response.
    pub(crate) fn expect_response(&self, id: u64) {
        if let Some(Slot::Stream { in_flight, .. }) = self.table.lock().slots.get_mut(&id) {
            *in_flight += 1;
        }
    }

    /// Decides whether to send a message as it leaves the queue. An admitted call counts as sent from then on.
    pub(crate) fn admit(&self, message: &v1::LinkMessage) -> bool {
        match self.table.lock().slots.get_mut(&message.id) {
            Some(Slot::Call { sent, .. }) => {
                *sent = true;
                true
            }
            Some(Slot::Stream { .. }) => true,
            // A stream's close message is sent after the stream has left the table.
            None => matches!(message.body, Some(v1::link_message::Body::AppendClose(_))),
        }
    }

    /// Cancels a call or stream. A call that is still queued will not be sent.
    pub(crate) fn forget(&self, id: u64) -> Sent {
        match self.table.lock().slots.remove(&id) {
            Some(Slot::Call { sent: false, .. }) => Sent::NotSent,
            Some(Slot::Call { sent: true, .. } | Slot::Stream { .. }) | None => Sent::Unknown,
        }
    }

    /// Delivers a response to its caller. Returns false if it matches no request, which is a protocol error. A late
    /// response to a cancelled call is valid.
    pub(crate) fn complete(&self, message: v1::LinkMessage) -> bool {
        let mut table = self.table.lock();
        let known = message.id <= table.next_id && message.id != 0;
        let Some(body) = message.body else { return false };
        match (table.slots.get_mut(&message.id), body) {
            (Some(Slot::Stream { responses, in_flight }), LinkBody::AppendResponse(response)) => {
                let failed = response.kind() == v1::append_response::Kind::Failed;
                if *in_flight == 0 && !failed {
                    return false;
                }
                *in_flight = in_flight.saturating_sub(1);
                // The stream may have been dropped a moment ago.
                let _ = responses.send(response);
                true
            }
            (Some(Slot::Stream { .. } | Slot::Call { sent: false, .. }), _) => false,
            (Some(Slot::Call { .. }), body) => {
                if let Some(Slot::Call { response, .. }) = table.slots.remove(&message.id) {
                    let _ = response.send(Ok(body));
                }
                true
            }
            (None, _) => known,
        }
    }

    /// Fails all calls and streams and refuses new ones, because the link has closed.
    pub(crate) fn close(&self) {
        let slots = {
            let mut table = self.table.lock();
            table.closed = true;
            std::mem::take(&mut table.slots)
        };
        for slot in slots.into_values() {
            if let Slot::Call { response, sent } = slot {
                let _ = response.send(Err(if sent { Sent::Unknown } else { Sent::NotSent }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(id: u64, body: LinkBody) -> v1::LinkMessage {
        v1::LinkMessage { id, body: Some(body) }
    }

    fn response() -> LinkBody {
        LinkBody::TimestampResponse(v1::TimestampResponse::default())
    }

    fn appended() -> LinkBody {
        let kind = v1::append_response::Kind::Success.into();
        LinkBody::AppendResponse(v1::AppendResponse { kind, ..Default::default() })
    }

    #[test]
    fn a_lost_link_distinguishes_sent_from_queued_calls() {
        let pending = Pending::default();
        let (sent, mut sent_result) = pending.open_call().unwrap();
        let (_, mut queued_result) = pending.open_call().unwrap();
        assert!(pending.admit(&message(sent, response())));
        pending.close();
        assert_eq!(sent_result.try_recv().unwrap(), Err(Sent::Unknown));
        assert_eq!(queued_result.try_recv().unwrap(), Err(Sent::NotSent));
        assert!(pending.open_call().is_none() && pending.open_stream().is_none());
    }

    #[test]
    fn a_call_cancelled_in_the_queue_is_never_sent() {
        let pending = Pending::default();
        let (queued, _keep) = pending.open_call().unwrap();
        assert_eq!(pending.forget(queued), Sent::NotSent);
        assert!(!pending.admit(&message(queued, response())));
        let (sent, _keep) = pending.open_call().unwrap();
        assert!(pending.admit(&message(sent, response())));
        assert_eq!(pending.forget(sent), Sent::Unknown);
        assert!(pending.complete(message(sent, response())), "a late response is valid");
    }

    #[test]
    fn unsolicited_responses_are_rejected() {
        let pending = Pending::default();
        let (call, mut result) = pending.open_call().unwrap();
        let (stream, mut responses) = pending.open_stream().unwrap();
        assert!(!pending.complete(message(call, response())), "before it was sent");
        assert!(!pending.complete(message(stream, appended())), "the stream has no request in flight");
        assert!(!pending.complete(message(99, response())), "an id that was never issued");
        assert!(!pending.complete(message(0, response())));
        assert!(!pending.complete(v1::LinkMessage { id: call, body: None }));
        pending.admit(&message(call, response()));
        assert!(pending.complete(message(call, response())));
        assert_eq!(result.try_recv().unwrap(), Ok(response()));
        pending.expect_response(stream);
        assert!(pending.complete(message(stream, appended())));
        assert!(responses.try_recv().is_ok());
        assert!(!pending.complete(message(stream, appended())), "more responses than requests");
    }
}
