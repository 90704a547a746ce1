//! A `Kv.Session` stream, which multiplexes concurrent calls over one HTTP/2 stream.
//!
//! Callers and the connection share one mutex with short critical sections. A caller locks it once per call, and each
//! half of the stream locks it once per message. A call is *queued* until the connection polls the sending half, and
//! *sent* from then on. That transition alone decides whether losing the stream leaves the call's outcome unknown.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use drover_types::{Error, Reason};
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::{SessionAnswer, SessionCall, SessionRequest, SessionResponse};
use drover_wire::{MAX_MESSAGE_BYTES, status_to_error};
use futures::Stream;
use parking_lot::Mutex;
use slab::Slab;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::node::Link;
use crate::request::payload_bytes;

/// Maximum number of calls in one message.
const MAX_BATCH_CALLS: usize = 512;
/// A message takes no more calls once it reaches this size. A single call may be larger.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// Why a call got no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoResponse {
    /// The call never reached the network.
    NotSent(Arc<str>),
    /// The call was sent, then the stream ended.
    Lost(Arc<str>),
    /// The server did not read the call's message, because it was too large or the server is overloaded.
    Refused(Box<Error>),
    /// The server belongs to another cluster or cannot verify the credentials, and did not read the call.
    Unusable(Box<Error>),
    /// Connecting took too long. The call was not sent and never will be.
    Unconnected,
    /// The deadline passed while the call was queued. It will never be sent.
    TimedOutUnsent,
    /// The call was sent, but the deadline passed without a response.
    TimedOutSent,
}

type Reply = Result<SessionAnswer, NoResponse>;

/// A call that is queued or awaiting its response.
#[derive(Debug)]
struct Waiting {
    /// Distinguishes successive users of one slot: the upper half of the call's id.
    generation: u32,
    /// Taken when the call is sent.
    call: Option<Call>,
    /// Size of the call's keys and values. Set when the call is sent.
    bytes: usize,
    reply: oneshot::Sender<Reply>,
}

#[derive(Debug, Default)]
struct State {
    waiting: Slab<Waiting>,
    /// Ids of calls that are not sent yet, oldest first. An id whose call was withdrawn is skipped.
    queue: VecDeque<u64>,
    generation: u32,
    /// Wakes the connection's task if it last found nothing to send.
    sender: Option<Waker>,
    /// Why the stream ended, once it has.
    closed: Option<Arc<str>>,
}

fn id_of(generation: u32, slot: usize) -> u64 {
    (u64::from(generation) << 32) | slot as u64
}

fn slot_of(id: u64) -> usize {
    (id & u64::from(u32::MAX)) as usize
}

impl State {
    fn enqueue(&mut self, call: Call, reply: oneshot::Sender<Reply>) -> u64 {
        self.generation = self.generation.wrapping_add(1);
        let generation = self.generation;
        let slot = self.waiting.insert(Waiting { generation, call: Some(call), bytes: 0, reply });
        let id = id_of(generation, slot);
        self.queue.push_back(id);
        id
    }

    fn find(&mut self, id: u64) -> Option<&mut Waiting> {
        self.waiting.get_mut(slot_of(id)).filter(|waiting| u64::from(waiting.generation) == id >> 32)
    }

    fn take(&mut self, id: u64) -> Option<Waiting> {
        self.find(id)?;
        self.waiting.try_remove(slot_of(id))
    }

    /// Builds the next message, or returns `None` if no call is queued.
    fn next_batch(&mut self) -> Option<SessionRequest> {
        let mut calls = Vec::with_capacity(self.queue.len().min(MAX_BATCH_CALLS));
        let mut bytes = 0;
        while calls.len() < MAX_BATCH_CALLS && bytes < MAX_BATCH_BYTES {
            let Some(id) = self.queue.pop_front() else { break };
            let Some(waiting) = self.find(id) else { continue };
            if let Some(call) = waiting.call.take() {
                waiting.bytes = payload_bytes(&call);
                bytes += waiting.bytes;
                calls.push(SessionCall { id, call: Some(call) });
            }
        }
        (!calls.is_empty()).then_some(SessionRequest { calls })
    }

    /// Closes the stream, and tells each waiting caller whether its call may have applied.
    fn close(&mut self, end: End) {
        let why = match &end {
            End::Lost(why) => why.clone(),
            End::Refused(error) | End::Unread(error) | End::Unusable(error) => error.message.as_str().into(),
        };
        let sent = self.waiting.iter().filter(|(_, waiting)| waiting.call.is_none());
        let largest = sent.max_by_key(|(_, waiting)| waiting.bytes).map(|(slot, _)| slot);
        self.queue.clear();
        for (slot, waiting) in std::mem::take(&mut self.waiting) {
            let reply = match &end {
                End::Lost(_) if waiting.call.is_none() => NoResponse::Lost(why.clone()),
                // The largest sent call gets the error, because the rest of its message is small in comparison.
                End::Refused(error) if Some(slot) == largest => NoResponse::Refused(Box::new(error.clone())),
                End::Unread(error) => NoResponse::Refused(Box::new(error.clone())),
                End::Unusable(error) => NoResponse::Unusable(Box::new(error.clone())),
                End::Lost(_) | End::Refused(_) => NoResponse::NotSent(why.clone()),
            };
            // The caller may have stopped waiting.
            let _ = waiting.reply.send(Err(reply));
        }
        self.closed.get_or_insert(why);
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}

/// Why a stream has ended.
enum End {
    Lost(Arc<str>),
    /// A message was too large for the server. It responded to every earlier message and read no later one, so no
    /// waiting call has applied.
    Refused(Error),
    /// The server had no capacity for the connection or a message, or refused the credentials or plaintext. It
    /// responded to every call that it read.
    Unread(Error),
    /// The server belongs to another cluster or cannot verify the credentials, and read no waiting call.
    Unusable(Error),
}

impl From<&str> for End {
    fn from(why: &str) -> Self {
        End::Lost(why.into())
    }
}

impl From<&tonic::Status> for End {
    fn from(status: &tonic::Status) -> Self {
        let error = status_to_error(status);
        match error.reason {
            Reason::BatchTooLarge if !error.is_unknown() => End::Refused(error),
            Reason::Overloaded | Reason::FailedPrecondition if !error.is_unknown() => End::Unread(error),
            Reason::WrongCluster | Reason::Unavailable if !error.is_unknown() => End::Unusable(error),
            _ => End::Lost(describe(status).into()),
        }
    }
}

/// State shared by the callers and both halves of the stream.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Whether the stream has ended. Mirrors `state.closed` for lock-free reads.
    ended: AtomicBool,
    /// Whether the server has accepted the stream.
    established: AtomicBool,
}

impl Shared {
    fn close(&self, end: End) {
        self.ended.store(true, Ordering::Relaxed);
        self.state.lock().close(end);
    }
}

/// A handle to a running stream.
#[derive(Debug)]
pub(crate) struct Session {
    shared: Arc<Shared>,
}

impl Session {
    /// Opens a stream over `link` in the background. Calls can be made immediately and queue until it connects.
    pub(crate) fn open(link: Link) -> Session {
        let shared = Arc::new(Shared::default());
        tokio::spawn(run(link, shared.clone()));
        Session { shared }
    }

    /// Returns true until the stream is known to have ended.
    pub(crate) fn is_open(&self) -> bool {
        !self.shared.ended.load(Ordering::Relaxed)
    }

    /// Sends a call and waits for the response until `deadline`. Withdraws the call if there is no connection by
    /// `connected_by`.
    pub(crate) async fn call(&self, call: Call, connected_by: Instant, deadline: Instant) -> Reply {
        let (reply, mut answer) = oneshot::channel();
        let (id, sender) = {
            let mut state = self.shared.state.lock();
            if let Some(why) = &state.closed {
                return Err(NoResponse::NotSent(why.clone()));
            }
            (state.enqueue(call, reply), state.sender.take())
        };
        if let Some(sender) = sender {
            sender.wake();
        }
        let mut slot_guard = SlotGuard { state: &self.shared.state, id, held: true };
        let mut responded = tokio::time::timeout_at(connected_by.min(deadline), &mut answer).await;
        if responded.is_err() && connected_by < deadline {
            // On an established stream a queued call is only waiting for the server to read, so keep waiting.
            if !self.shared.established.load(Ordering::Relaxed) && slot_guard.withdraw() {
                return Err(NoResponse::Unconnected);
            }
            responded = tokio::time::timeout_at(deadline, answer).await;
        }
        match responded {
            Ok(Ok(reply)) => {
                slot_guard.held = false;
                reply
            }
            // Only a runtime shutdown drops a slot without a reply.
            Ok(Err(_)) => Err(NoResponse::Lost("the client's runtime is shutting down".into())),
            Err(_) => Err(slot_guard.give_up()),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.shared.close("the client was closed".into());
    }
}

/// Releases a call's slot when the caller stops waiting for any reason.
struct SlotGuard<'a> {
    state: &'a Mutex<State>,
    id: u64,
    held: bool,
}

impl SlotGuard<'_> {
    /// Withdraws the call if it is still queued, and returns whether it was.
    fn withdraw(&mut self) -> bool {
        let mut state = self.state.lock();
        let unsent = state.find(self.id).is_some_and(|waiting| waiting.call.is_some());
        if unsent {
            state.take(self.id);
            self.held = false;
        }
        unsent
    }

    fn give_up(&mut self) -> NoResponse {
        self.held = false;
        match self.state.lock().take(self.id) {
            Some(Waiting { call: Some(_), .. }) => NoResponse::TimedOutUnsent,
            Some(_) | None => NoResponse::TimedOutSent,
        }
    }
}

impl Drop for SlotGuard<'_> {
    fn drop(&mut self) {
        if self.held {
            self.state.lock().take(self.id);
        }
    }
}

/// The sending half of the stream. The connection polls it whenever it can send.
struct Outbound {
    shared: Arc<Shared>,
}

impl Stream for Outbound {
    type Item = SessionRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<SessionRequest>> {
        let mut state = self.shared.state.lock();
        if state.closed.is_some() {
            return Poll::Ready(None);
        }
        match state.next_batch() {
            Some(request) => Poll::Ready(Some(request)),
            None => {
                state.sender = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

/// Runs the stream until it ends, then fails the waiting calls.
async fn run(link: Link, shared: Arc<Shared>) {
    let mut client = KvClient::new(link).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let outbound = Outbound { shared: shared.clone() };
    let end = match client.session(outbound).await {
        Ok(response) => {
            shared.established.store(true, Ordering::Relaxed);
            receive(response.into_inner(), &shared.state).await
        }
        Err(status) => End::from(&status),
    };
    shared.close(end);
}

async fn receive(mut inbound: tonic::Streaming<SessionResponse>, state: &Mutex<State>) -> End {
    let mut ready = Vec::new();
    loop {
        match inbound.message().await {
            Ok(Some(response)) => {
                {
                    let mut state = state.lock();
                    ready.extend(response.answers.into_iter().filter_map(|answer| {
                        let waiting = state.take(answer.id)?;
                        Some((waiting.reply, answer))
                    }));
                }
                for (reply, answer) in ready.drain(..) {
                    // The caller may have stopped waiting.
                    let _ = reply.send(Ok(answer));
                }
            }
            Ok(None) => return "the server closed the stream".into(),
            Err(status) => return End::from(&status),
        }
    }
}

/// Formats a transport status on one line, including the root cause.
pub(crate) fn describe(status: &tonic::Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    if text.is_empty() { format!("{:?}", status.code()) } else { text }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use drover_wire::proto::v1::GetRequest;

    use super::*;

    fn get(key: usize) -> Call {
        Call::Get(GetRequest { key: Bytes::from(vec![0; key]), options: None })
    }

    fn queued(state: &mut State, call: Call) -> (u64, oneshot::Receiver<Reply>) {
        let (reply, answer) = oneshot::channel();
        (state.enqueue(call, reply), answer)
    }

    #[test]
    fn a_message_ends_at_its_limits_and_the_rest_follows_in_order() {
        let mut state = State::default();
        let mut ids: Vec<u64> = (0..MAX_BATCH_CALLS + 3).map(|_| queued(&mut state, get(1)).0).collect();
        ids.push(queued(&mut state, get(MAX_BATCH_BYTES)).0);
        ids.push(queued(&mut state, get(1)).0);
        let batches: Vec<Vec<u64>> =
            std::iter::from_fn(|| state.next_batch()).map(|r| r.calls.iter().map(|c| c.id).collect()).collect();
        assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [MAX_BATCH_CALLS, 4, 1]);
        assert_eq!(batches.concat(), ids);
    }

    #[test]
    fn an_oversized_message_fails_the_largest_call_and_leaves_the_rest_retryable() {
        let mut state = State::default();
        let (_, mut small) = queued(&mut state, get(1));
        let (_, mut large) = queued(&mut state, get(MAX_BATCH_BYTES));
        state.next_batch().unwrap();
        let (_, mut behind) = queued(&mut state, get(10));
        state.next_batch().unwrap();
        let (_, mut unsent) = queued(&mut state, get(2 * MAX_BATCH_BYTES));
        let error = Error::definite(Reason::BatchTooLarge, "too large");
        state.close(End::Refused(error.clone()));
        assert_eq!(large.try_recv().unwrap(), Err(NoResponse::Refused(Box::new(error))));
        for answer in [&mut small, &mut behind, &mut unsent] {
            assert_eq!(answer.try_recv().unwrap(), Err(NoResponse::NotSent("too large".into())));
        }
        assert!(state.closed.is_some() && state.next_batch().is_none());
    }

    #[test]
    fn closing_the_stream_distinguishes_sent_from_unsent_calls() {
        let mut state = State::default();
        let (_, mut sent) = queued(&mut state, get(1));
        state.next_batch().unwrap();
        let (_, mut unsent) = queued(&mut state, get(1));
        state.close("gone".into());
        assert_eq!(sent.try_recv().unwrap(), Err(NoResponse::Lost("gone".into())));
        assert_eq!(unsent.try_recv().unwrap(), Err(NoResponse::NotSent("gone".into())));
        assert!(state.next_batch().is_none());
    }

    #[test]
    fn calls_to_the_wrong_cluster_count_as_unsent() {
        let mut state = State::default();
        let (_, mut sent) = queued(&mut state, get(1));
        state.next_batch().unwrap();
        let (_, mut unsent) = queued(&mut state, get(1));
        let refusal = Error::definite(Reason::WrongCluster, "another one");
        state.close(End::from(&drover_wire::error_to_status(&refusal)));
        for answer in [&mut sent, &mut unsent] {
            assert_eq!(answer.try_recv().unwrap(), Err(NoResponse::Unusable(Box::new(refusal.clone()))));
        }
        assert!(state.closed.is_some());
    }

    #[test]
    fn a_withdrawn_call_is_never_sent_and_its_slot_is_safe_to_reuse() {
        let mut state = State::default();
        let (withdrawn, _answer) = queued(&mut state, get(1));
        assert!(state.take(withdrawn).unwrap().call.is_some());
        let (next, _answer) = queued(&mut state, get(1));
        assert_eq!(slot_of(withdrawn), slot_of(next));
        assert!(state.take(withdrawn).is_none());
        let batch = state.next_batch().unwrap();
        assert_eq!(batch.calls.iter().map(|c| c.id).collect::<Vec<_>>(), [next]);
    }
}
