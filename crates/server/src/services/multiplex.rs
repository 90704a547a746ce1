//! `Kv/Session` multiplexes calls over one stream. Responses return in any order, in as few messages as possible.
//! Message size is bounded, because a client that cannot decode a message loses the stream and every call on it.
//!
//! A client may send calls faster than it reads responses. Responses count against the connection's memory, and the
//! number of unanswered calls is bounded. At that bound the session accepts no calls, and HTTP/2 flow control
//! eventually blocks the client.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_coordinator::Answer;
use drover_front::budget::Charge;
use drover_front::trace::{self, Command, NATIVE, RequestResult};
use drover_front::{Front, Operation, Received, Session, pause};
use drover_types::Error;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::{self, session_answer};
use drover_wire::{Request, error_to_status, error_to_status_bytes};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::Status;

use super::{kv, unread};

/// Maximum responses per message.
const RESPONSES_PER_MESSAGE: usize = 256;
/// Maximum size of a message with several responses.
const MESSAGE_BYTES: usize = 1 << 20;
/// Unanswered calls per session in addition to `limits.max_requests`, so that calls above that limit are refused.
const EXTRA_CALLS: usize = 1024;
/// The memory of a queued response besides its encoded bytes.
const QUEUED_BYTES: usize = 256;

/// One call of an incoming message.
pub enum ReceivedCall {
    /// The call, with its memory.
    Decoded(v1::SessionCall, Option<Received>),
    /// The port did not decode the call, and it must get this error.
    Refused { id: u64, error: Error },
}

/// The calls of one message. An error ends the session.
pub type Calls = Box<dyn Iterator<Item = Result<ReceivedCall, Status>> + Send>;
/// A session's incoming messages.
pub type Requests = BoxStream<'static, Result<Calls, Status>>;
/// A session's outgoing messages, each with the charges to keep until it is sent.
pub type Responses = BoxStream<'static, Result<(v1::SessionResponse, Vec<Charge>), Status>>;

/// Serves a session until the client closes it or the node has drained. A message that cannot be read also ends it,
/// and so do revoked credentials: earlier calls get their responses, and the final status reports that the remaining
/// calls did not run.
pub fn serve(front: Arc<Front>, session: Session, mut incoming: Requests) -> Responses {
    let (outbox, messages) = Outbox::new(front.max_requests() + EXTRA_CALLS);
    let (status_sender, final_status) = oneshot::channel();
    tokio::spawn(async move {
        let mut revoked = pin!(session.caller().until_revoked(Operation::AUTHENTICATED));
        let mut drained = pin!(session.drained());
        loop {
            let message = tokio::select! {
                message = incoming.next() => message,
                error = &mut revoked => Some(Err(error_to_status(&error))),
                () = &mut drained => return,
            };
            let run = |call, waited| execute(Arc::clone(&front), session.clone(), call, waited);
            let accepted = match message {
                Some(Ok(calls)) => outbox.accept(calls, run).await,
                Some(Err(status)) => Err(status),
                // The client closed its side. Calls in flight still run to completion.
                None => return,
            };
            if let Err(status) = accepted {
                let _ = status_sender.send(unread::refusal(&status).unwrap_or(status));
                return;
            }
        }
    });
    let final_status = stream::once(final_status).filter_map(|status| async { status.ok().map(Err) });
    messages.map(Ok).chain(final_status).boxed()
}

/// A response in the queue.
struct Queued {
    answer: v1::SessionAnswer,
    charge: Option<Charge>,
    _unanswered: OwnedSemaphorePermit,
}

/// A session's response queue.
struct Outbox {
    answers: mpsc::UnboundedSender<Queued>,
    unanswered: Arc<Semaphore>,
}

impl Outbox {
    fn new(max_calls: usize) -> (Self, Messages) {
        let (answers, outgoing) = mpsc::unbounded_channel();
        let unanswered = Arc::new(Semaphore::new(max_calls.min(Semaphore::MAX_PERMITS)));
        (Self { answers, unanswered }, Messages { answers: outgoing, carried: None, yielded: false })
    }

    /// Spawns a task that executes `run` for each call. Waits while too many calls are unanswered. `run` receives the
    /// time spent waiting, which counts against the call's timeout. Stops at a call that cannot be read.
    async fn accept<F>(&self, calls: Calls, run: impl Fn(ReceivedCall, Duration) -> F) -> Result<(), Status>
    where
        F: Future<Output = (v1::SessionAnswer, Option<Charge>)> + Send + 'static,
    {
        let since = Instant::now();
        for call in calls {
            let call = call?;
            let permit = Arc::clone(&self.unanswered).acquire_owned().await.expect("the semaphore is never closed");
            let running = Box::pin(run(call, since.elapsed()));
            let answers = self.answers.clone();
            tokio::spawn(running.map(move |(answer, charge)| {
                // The client may have disconnected. The request has run regardless.
                let _ = answers.send(Queued { answer, charge, _unanswered: permit });
            }));
        }
        Ok(())
    }
}

/// The outgoing stream. Each message batches the ready responses, up to the count and size limits.
struct Messages {
    answers: mpsc::UnboundedReceiver<Queued>,
    /// A response that did not fit into the previous message.
    carried: Option<Queued>,
    /// Whether the next message has already waited for more responses.
    yielded: bool,
}

impl Stream for Messages {
    type Item = (v1::SessionResponse, Vec<Charge>);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Calls that shared a proof or an entry finish together, so let the others run first. Each holds a sender.
        let may_gain = !self.yielded && !self.answers.is_empty() && self.answers.sender_strong_count() > 1;
        self.yielded = may_gain && pin!(tokio::task::yield_now()).poll(cx).is_pending();
        if self.yielded {
            return Poll::Pending;
        }
        let mut answers = Vec::new();
        let mut charges = Vec::new();
        let mut bytes = 0;
        while answers.len() < RESPONSES_PER_MESSAGE {
            let carried = self.carried.take();
            let next = match if carried.is_some() { Poll::Ready(carried) } else { self.answers.poll_recv(cx) } {
                Poll::Ready(Some(next)) => next,
                Poll::Ready(None) if answers.is_empty() => return Poll::Ready(None),
                Poll::Pending if answers.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            };
            bytes += next.answer.encoded_len();
            if bytes > MESSAGE_BYTES && !answers.is_empty() {
                self.carried = Some(next);
                break;
            }
            answers.push(next.answer);
            charges.extend(next.charge);
        }
        Poll::Ready(Some((v1::SessionResponse { answers }, charges)))
    }
}

/// Executes a call, deducting `waited` from its timeout.
async fn execute(
    front: Arc<Front>,
    session: Session,
    call: ReceivedCall,
    waited: Duration,
) -> (v1::SessionAnswer, Option<Charge>) {
    let (call, memory) = match call {
        ReceivedCall::Decoded(call, memory) => (call, memory),
        ReceivedCall::Refused { id, error } => return (refusal(id, &error), None),
    };
    let id = call.id;
    let Some(inner) = &call.call else {
        return (refusal(id, &drover_wire::WireError::Missing("call").into()), None);
    };
    let key = key_of(inner);
    let pack = packer(inner);
    let may_run_after_pause =
        matches!(inner, Call::Get(_) | Call::BatchGet(_) | Call::Scan(_) | Call::LatestCommitTs(_) | Call::Settle(_));
    let request = Request::try_from(call);
    let keyspace = request.as_ref().map(Request::keyspace).unwrap_or_default();
    let allowed = request.as_ref().ok().and_then(Request::timeout_ms);
    let left = allowed.map(|ms| Duration::from_millis(u64::from(ms)).saturating_sub(waited));
    let mut command = Command::start(session.memory(), NATIVE, "");
    let work = pin!(async {
        trace::identify(&session);
        if !may_run_after_pause {
            pause::check()?;
        }
        session.run_received(request?, left, memory).await
    });
    let result = command.run(work).await;
    command.finish(result.as_ref().map_or_else(trace::native_result, |_| RequestResult::Ok));
    // Hints for keys outside the grants would reveal where routes begin.
    let key = key.filter(|_| result.is_ok() || session.caller().sees_all_keys());
    let (answer, charge) = result
        .and_then(|reply| Ok((pack(reply.answer)?, reply.charge)))
        .unwrap_or_else(|error| (session_answer::Answer::Error(error_to_status_bytes(&error)), None));
    let charge = charge.or_else(|| Some(session.memory().charge_response(QUEUED_BYTES + answer.encoded_len())));
    let leader_hint = key.and_then(|key| front.leader_hint_in(keyspace, &key)).map_or(0, |node| node.0);
    (v1::SessionAnswer { id, leader_hint, answer: Some(answer) }, charge)
}

/// The response to a call that did not reach a session.
fn refusal(id: u64, error: &Error) -> v1::SessionAnswer {
    v1::SessionAnswer { id, leader_hint: 0, answer: Some(session_answer::Answer::Error(error_to_status_bytes(error))) }
}

/// The key by which clients route a call, if there is one. They take the hint as the leader of that key's group.
fn key_of(call: &Call) -> Option<Bytes> {
    match call {
        Call::Get(request) => Some(request.key.clone()),
        Call::Put(request) => Some(request.key.clone()),
        Call::Delete(request) => Some(request.key.clone()),
        Call::CompareAndSet(request) => Some(request.key.clone()),
        Call::Increment(request) => Some(request.key.clone()),
        Call::Append(request) => Some(request.key.clone()),
        Call::Swap(request) => Some(request.key.clone()),
        Call::LatestCommitTs(request) => Some(request.key.clone()),
        Call::Settle(request) if request.cursor.is_empty() => Some(request.key.clone()),
        Call::Commit(request) => request.mutations.first().map(|first| first.key.clone()),
        Call::BatchGet(request) => request.keys.first().cloned(),
        Call::Scan(request) => {
            let range = request.range.as_ref()?;
            Some(range.end.as_ref().filter(|_| request.reverse).unwrap_or(&range.start).clone())
        }
        Call::DeleteRange(request) if request.cursor.is_empty() => Some(request.range.as_ref()?.start.clone()),
        Call::DeleteRange(_) | Call::Settle(_) => None,
    }
}

/// The function that converts an answer to the response that `call` expects.
fn packer(call: &Call) -> fn(Answer) -> Result<session_answer::Answer, Error> {
    use session_answer::Answer as Packed;
    match call {
        Call::Get(_) => |answer| kv::get(answer).map(Packed::Get),
        Call::BatchGet(_) => |answer| kv::batch_get(answer).map(Packed::BatchGet),
        Call::Put(_) => |answer| kv::put(answer).map(Packed::Put),
        Call::Delete(_) => |answer| kv::delete(answer).map(Packed::Delete),
        Call::CompareAndSet(_) => |answer| kv::compare_and_set(answer).map(Packed::CompareAndSet),
        Call::Increment(_) => |answer| kv::atomic(answer).map(Packed::Increment),
        Call::Append(_) => |answer| kv::atomic(answer).map(Packed::Append),
        Call::Swap(_) => |answer| kv::atomic(answer).map(Packed::Swap),
        Call::Scan(_) => |answer| kv::scan(answer).map(Packed::Scan),
        Call::DeleteRange(_) => |answer| kv::delete_range(answer).map(Packed::DeleteRange),
        Call::LatestCommitTs(_) => |answer| kv::latest_commit_ts(answer).map(Packed::LatestCommitTs),
        Call::Settle(_) => |answer| kv::settle(answer).map(Packed::Settle),
        Call::Commit(_) => |answer| kv::commit(answer).map(Packed::Commit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(id: u64, value: Bytes) -> v1::SessionAnswer {
        let version = Some(v1::Version { value, ..Default::default() });
        let answer = session_answer::Answer::Get(v1::GetResponse { version, read_ts: 0 });
        v1::SessionAnswer { id, leader_hint: 0, answer: Some(answer) }
    }

    /// Queues a response without using capacity.
    fn send(outbox: &Outbox, answer: v1::SessionAnswer) {
        let permit = Arc::clone(&outbox.unanswered).try_acquire_many_owned(0).unwrap();
        outbox.answers.send(Queued { answer, charge: None, _unanswered: permit }).unwrap();
    }

    /// The number of responses in each message, given the response sizes.
    fn packed(sizes: &[usize]) -> Vec<usize> {
        let (outbox, messages) = Outbox::new(1);
        for (id, bytes) in sizes.iter().enumerate() {
            send(&outbox, answer(id as u64, vec![7; *bytes].into()));
        }
        drop(outbox);
        let messages: Vec<v1::SessionResponse> =
            futures::executor::block_on_stream(messages).map(|(message, _)| message).collect();
        let ids: Vec<u64> =
            messages.iter().flat_map(|message| message.answers.iter().map(|answer| answer.id)).collect();
        assert_eq!(ids, (0..sizes.len() as u64).collect::<Vec<_>>(), "every response once, in order");
        messages.iter().map(|message| message.answers.len()).collect()
    }

    #[test]
    fn messages_are_bounded_by_response_count_and_size() {
        let table = [
            (vec![], vec![]),
            (vec![10; 3], vec![3]),
            (vec![10; 600], vec![256, 256, 88]),
            (vec![8 << 20; 3], vec![1, 1, 1]),
            (vec![10, 8 << 20, 10, 10], vec![1, 1, 2]),
            (vec![300 << 10; 9], vec![3, 3, 3]),
        ];
        for (sizes, expect) in table {
            assert_eq!(packed(&sizes), expect, "{:?} ...", sizes.first());
        }
    }

    #[tokio::test]
    async fn ready_responses_are_sent_immediately() {
        let (outbox, mut messages) = Outbox::new(1);
        for id in 1..3 {
            send(&outbox, answer(id, Bytes::new()));
            assert_eq!(messages.next().await.unwrap().0.answers.len(), 1);
        }
    }

    #[tokio::test]
    async fn calls_wait_until_the_client_reads_and_the_wait_counts_against_their_timeout() {
        let (outbox, mut messages) = Outbox::new(1);
        let run = |_, waited: Duration| std::future::ready((answer(waited.as_millis() as u64, Bytes::new()), None));
        let calls = (0..2).map(|_| Ok(ReceivedCall::Decoded(v1::SessionCall::default(), None)));
        let mut accepting = Box::pin(outbox.accept(Box::new(calls), run));
        assert!(futures::poll!(&mut accepting).is_pending());
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(futures::poll!(&mut accepting).is_pending());
        messages.next().await.unwrap();
        accepting.await.unwrap();
        assert!(messages.next().await.unwrap().0.answers[0].id >= 20);
    }

    #[test]
    fn calls_on_several_keys_get_the_hint_for_the_key_that_routed_them() {
        let range = || Some(v1::KeyRange { start: "a".into(), end: Some("z".into()) });
        let scan = |reverse| Call::Scan(v1::ScanRequest { range: range(), reverse, ..Default::default() });
        let delete = |cursor| Call::DeleteRange(v1::DeleteRangeRequest { range: range(), cursor, options: None });
        let batch = Call::BatchGet(v1::BatchGetRequest { keys: vec!["k".into(), "b".into()], options: None });
        for (call, key) in [
            (scan(false), Some("a")),
            (scan(true), Some("z")),
            (delete(Bytes::new()), Some("a")),
            (delete("cursor".into()), None),
            (batch, Some("k")),
        ] {
            assert_eq!(key_of(&call), key.map(Bytes::from), "{call:?}");
        }
    }
}
