//! Sessions multiplex calls over one stream. Responses return in any order, batched into as few messages as possible.
//! Message size is bounded, because a client that cannot decode a message loses the stream and every call on it.
//!
//! A client may send calls faster than it reads responses, so the response queue is bounded in bytes too. While it is
//! full the session accepts no calls, and HTTP/2 flow control eventually blocks the client.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_coordinator::Answer;
use drover_kv::Error;
use drover_wire::proto::v1::{self, session_answer, session_call::Call};
use drover_wire::{Request, error_to_status_bytes};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::{Status, Streaming};

use super::front::Front;
use super::{kv, unread};

/// Maximum responses per message.
const RESPONSES_PER_MESSAGE: usize = 256;
/// A message is sent once it reaches this size. A single response may be larger.
const MESSAGE_BYTES: usize = 1 << 20;
/// Maximum total size of a session's queued responses. A single response may be larger.
const QUEUE_BYTES: u32 = 32 << 20;

/// Serves a session until the client closes it or the node has drained. An oversized or malformed message also ends it:
/// earlier calls get their responses, and the final status reports that the remaining calls did not run.
pub fn serve(
    front: Arc<Front>,
    mut incoming: Streaming<v1::SessionRequest>,
) -> BoxStream<'static, Result<v1::SessionResponse, Status>> {
    let (outbox, messages) = Outbox::new();
    let drained = front.drained();
    let (status_sender, final_status) = oneshot::channel();
    let run = move |call, waited| execute(Arc::clone(&front), call, waited);
    tokio::spawn(async move {
        loop {
            let message = tokio::select! {
                message = incoming.message() => message,
                () = drained.cancelled() => return,
            };
            match message {
                Ok(Some(request)) => outbox.accept(request.calls, &run).await,
                // The client closed its side. Calls in flight still run to completion.
                Ok(None) => return,
                Err(status) => {
                    if let Some(refusal) = unread::refusal(&status) {
                        let _ = status_sender.send(refusal);
                    }
                    return;
                }
            }
        }
    });
    let final_status = stream::once(final_status).filter_map(|status| async { status.ok().map(Err) });
    messages.map(Ok).chain(final_status).boxed()
}

/// A session's response queue. Each response holds permits for its size.
#[derive(Clone)]
struct Outbox {
    answers: mpsc::UnboundedSender<(v1::SessionAnswer, OwnedSemaphorePermit)>,
    /// Free capacity in bytes. The semaphore is fair: released permits go to waiters in order.
    capacity: Arc<Semaphore>,
}

impl Outbox {
    fn new() -> (Self, Messages) {
        let (answers, outgoing) = mpsc::unbounded_channel();
        let capacity = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
        (Self { answers, capacity }, Messages { answers: outgoing })
    }

    /// Spawns a task that executes `run` for each call. Waits while the queue is full.
    async fn accept<R, F>(&self, calls: Vec<v1::SessionCall>, run: &R)
    where
        R: Fn(v1::SessionCall, Duration) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = v1::SessionAnswer> + Send + 'static,
    {
        let since = Instant::now();
        for call in calls {
            if self.capacity.available_permits() == 0 {
                // Wait behind the blocked responses, then release the permit immediately.
                let _ = self.capacity.acquire().await;
            }
            tokio::spawn(self.clone().answer(call, since.elapsed(), run.clone()));
        }
    }

    /// Executes a call and queues its response. `run` receives the time spent waiting for queue capacity, which counts
    /// against the call's timeout.
    async fn answer<R, F>(self, call: v1::SessionCall, waited: Duration, run: R)
    where
        R: Fn(v1::SessionCall, Duration) -> F,
        F: Future<Output = v1::SessionAnswer>,
    {
        let again = call.call.as_ref().is_some_and(is_read_only).then(|| call.clone());
        let mut answer = run(call, waited).await;
        let bytes = u32::try_from(answer.encoded_len()).unwrap_or(u32::MAX).min(QUEUE_BYTES);
        let capacity = match Arc::clone(&self.capacity).try_acquire_many_owned(bytes) {
            Ok(capacity) => capacity,
            Err(_) => {
                let since = Instant::now();
                // All accepted calls may finish together. To bound memory, drop a read's result and repeat the read
                // later.
                if again.is_some() {
                    answer = v1::SessionAnswer::default();
                }
                let Ok(capacity) = Arc::clone(&self.capacity).acquire_many_owned(bytes).await else { return };
                if let Some(call) = again.filter(|_| !self.answers.is_closed()) {
                    answer = run(call, waited + since.elapsed()).await;
                }
                capacity
            }
        };
        // The client may have disconnected. The request has run regardless.
        let _ = self.answers.send((answer, capacity));
    }
}

/// The outgoing stream. Each message batches the ready responses, up to the count and size limits.
struct Messages {
    answers: mpsc::UnboundedReceiver<(v1::SessionAnswer, OwnedSemaphorePermit)>,
}

impl Stream for Messages {
    type Item = v1::SessionResponse;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (mut answers, mut bytes) = (Vec::new(), 0);
        while answers.len() < RESPONSES_PER_MESSAGE && bytes < MESSAGE_BYTES {
            match self.answers.poll_recv(cx) {
                Poll::Ready(Some((answer, _permit))) => {
                    bytes += answer.encoded_len();
                    answers.push(answer);
                }
                Poll::Ready(None) if answers.is_empty() => return Poll::Ready(None),
                Poll::Pending if answers.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        Poll::Ready(Some(v1::SessionResponse { answers }))
    }
}

/// Executes a call, deducting `waited` from its timeout.
async fn execute(front: Arc<Front>, call: v1::SessionCall, waited: Duration) -> v1::SessionAnswer {
    let id = call.id;
    let Some(kind) = call.call.as_ref().map(Kind::of) else {
        let error = Error::from(drover_wire::WireError::Missing("call"));
        let answer = Some(session_answer::Answer::Error(error_to_status_bytes(&error)));
        return v1::SessionAnswer { id, leader_hint: 0, answer };
    };
    let key = call.call.as_ref().and_then(key_of);
    let request = Request::try_from(call);
    let allowed = request.as_ref().ok().and_then(Request::timeout_ms);
    let left = allowed.map(|ms| Duration::from_millis(u64::from(ms)).saturating_sub(waited));
    let result = front.run(request, left).await.and_then(|answer| kind.pack(answer));
    let leader_hint = key.and_then(|key| front.leader_hint(&key)).map_or(0, |node| node.0);
    let answer = result.unwrap_or_else(|error| session_answer::Answer::Error(error_to_status_bytes(&error)));
    v1::SessionAnswer { id, leader_hint, answer: Some(answer) }
}

/// Whether a call is read-only, and so safe to execute twice.
fn is_read_only(call: &Call) -> bool {
    match call {
        Call::Get(_) | Call::BatchGet(_) | Call::Scan(_) | Call::LatestCommitTs(_) => true,
        Call::Put(_)
        | Call::Delete(_)
        | Call::CompareAndSet(_)
        | Call::DeleteRange(_)
        | Call::Settle(_)
        | Call::Commit(_) => false,
    }
}

/// The key that decides which group a call goes to, if there is one.
fn key_of(call: &Call) -> Option<Bytes> {
    match call {
        Call::Get(request) => Some(request.key.clone()),
        Call::Put(request) => Some(request.key.clone()),
        Call::Delete(request) => Some(request.key.clone()),
        Call::CompareAndSet(request) => Some(request.key.clone()),
        Call::LatestCommitTs(request) => Some(request.key.clone()),
        Call::Settle(request) if request.cursor.is_empty() => Some(request.key.clone()),
        Call::Commit(request) => request.mutations.first().map(|first| first.key.clone()),
        Call::BatchGet(_) | Call::Scan(_) | Call::DeleteRange(_) | Call::Settle(_) => None,
    }
}

/// The response type that a call expects.
#[derive(Clone, Copy)]
enum Kind {
    Get,
    BatchGet,
    Put,
    Delete,
    CompareAndSet,
    Scan,
    DeleteRange,
    LatestCommitTs,
    Settle,
    Commit,
}

impl Kind {
    fn of(call: &Call) -> Self {
        match call {
            Call::Get(_) => Kind::Get,
            Call::BatchGet(_) => Kind::BatchGet,
            Call::Put(_) => Kind::Put,
            Call::Delete(_) => Kind::Delete,
            Call::CompareAndSet(_) => Kind::CompareAndSet,
            Call::Scan(_) => Kind::Scan,
            Call::DeleteRange(_) => Kind::DeleteRange,
            Call::LatestCommitTs(_) => Kind::LatestCommitTs,
            Call::Settle(_) => Kind::Settle,
            Call::Commit(_) => Kind::Commit,
        }
    }

    fn pack(self, answer: Answer) -> Result<session_answer::Answer, Error> {
        use session_answer::Answer as Packed;
        match self {
            Kind::Get => kv::get(answer).map(Packed::Get),
            Kind::BatchGet => kv::batch_get(answer).map(Packed::BatchGet),
            Kind::Put => kv::put(answer).map(Packed::Put),
            Kind::Delete => kv::delete(answer).map(Packed::Delete),
            Kind::CompareAndSet => kv::compare_and_set(answer).map(Packed::CompareAndSet),
            Kind::Scan => kv::scan(answer).map(Packed::Scan),
            Kind::DeleteRange => kv::delete_range(answer).map(Packed::DeleteRange),
            Kind::LatestCommitTs => kv::latest_commit_ts(answer).map(Packed::LatestCommitTs),
            Kind::Settle => kv::settle(answer).map(Packed::Settle),
            Kind::Commit => kv::commit(answer).map(Packed::Commit),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn answer(id: u64, value: Bytes) -> v1::SessionAnswer {
        let version = Some(v1::Version { value, ..Default::default() });
        let answer = session_answer::Answer::Get(v1::GetResponse { version, read_ts: 0 });
        v1::SessionAnswer { id, leader_hint: 0, answer: Some(answer) }
    }

    /// Queues a response without using capacity.
    fn send(outbox: &Outbox, answer: v1::SessionAnswer) {
        let capacity = Arc::clone(&outbox.capacity).try_acquire_many_owned(0).unwrap();
        outbox.answers.send((answer, capacity)).unwrap();
    }

    /// The number of responses in each message, given the response sizes.
    fn packed(sizes: &[usize]) -> Vec<usize> {
        let (outbox, messages) = Outbox::new();
        for (id, bytes) in sizes.iter().enumerate() {
            send(&outbox, answer(id as u64, vec![7; *bytes].into()));
        }
        drop(outbox);
        let messages: Vec<v1::SessionResponse> = futures::executor::block_on_stream(messages).collect();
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
            (vec![10, 8 << 20, 10, 10], vec![2, 2]),
            (vec![300 << 10; 9], vec![4, 4, 1]),
        ];
        for (sizes, expect) in table {
            assert_eq!(packed(&sizes), expect, "{:?} ...", sizes.first());
        }
    }

    #[tokio::test]
    async fn ready_responses_are_sent_immediately() {
        let (outbox, mut messages) = Outbox::new();
        for id in 1..3 {
            send(&outbox, answer(id, Bytes::new()));
            assert_eq!(messages.next().await.unwrap().answers.len(), 1);
        }
    }

    #[tokio::test]
    async fn a_full_queue_blocks_new_calls_until_the_client_reads() {
        let (outbox, mut messages) = Outbox::new();
        let (value, runs) = (Bytes::from(vec![7; 1 << 20]), Arc::new(AtomicU64::new(0)));
        let counted = Arc::clone(&runs);
        let run = move |call: v1::SessionCall, _: Duration| {
            counted.fetch_add(1, Ordering::SeqCst);
            std::future::ready(answer(call.id, value.clone()))
        };
        let gets = |ids: std::ops::Range<u64>| -> Vec<v1::SessionCall> {
            ids.map(|id| v1::SessionCall { id, call: Some(Call::Get(v1::GetRequest::default())) }).collect()
        };
        outbox.accept(gets(0..100), &run).await;
        while runs.load(Ordering::SeqCst) < 100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(messages.answers.len(), 31, "each has a little more than 1 MiB");
        let mut more = Box::pin(outbox.accept(gets(100..200), &run));
        assert!(futures::poll!(&mut more).is_pending());
        tokio::task::yield_now().await;
        assert_eq!(runs.load(Ordering::SeqCst), 100, "no further call was accepted");
        let mut answered = Vec::new();
        let taking = async {
            while answered.len() < 200 {
                answered.extend(messages.next().await.unwrap().answers.iter().map(|answer| answer.id));
            }
        };
        tokio::join!(more, taking);
        answered.sort_unstable();
        assert_eq!(answered, (0..200).collect::<Vec<_>>());
        assert_eq!(outbox.capacity.available_permits(), QUEUE_BYTES as usize);
    }

    #[tokio::test]
    async fn queue_wait_counts_against_the_call_timeout() {
        let (outbox, mut messages) = Outbox::new();
        let full = Arc::clone(&outbox.capacity).try_acquire_many_owned(QUEUE_BYTES).unwrap();
        let run = |call: v1::SessionCall, waited: Duration| {
            std::future::ready(answer(waited.as_millis() as u64, call.id.to_string().into()))
        };
        let calls = vec![v1::SessionCall { id: 7, call: Some(Call::Put(v1::PutRequest::default())) }];
        let held = Duration::from_millis(20);
        tokio::join!(outbox.accept(calls, &run), async {
            tokio::time::sleep(held).await;
            drop(full);
        });
        assert!(u128::from(messages.next().await.unwrap().answers[0].id) >= held.as_millis());
    }

    #[tokio::test]
    async fn a_full_queue_repeats_reads_but_never_writes() {
        let table = [
            (Call::Get(v1::GetRequest::default()), 2),
            (Call::BatchGet(v1::BatchGetRequest::default()), 2),
            (Call::Scan(v1::ScanRequest::default()), 2),
            (Call::LatestCommitTs(v1::LatestCommitTsRequest::default()), 2),
            (Call::Put(v1::PutRequest::default()), 1),
            (Call::Delete(v1::DeleteRequest::default()), 1),
            (Call::CompareAndSet(v1::CompareAndSetRequest::default()), 1),
            (Call::DeleteRange(v1::DeleteRangeRequest::default()), 1),
            (Call::Settle(v1::SettleRequest::default()), 1),
            (Call::Commit(v1::TxnCommitRequest::default()), 1),
        ];
        for (call, expect) in table {
            let (outbox, mut messages) = Outbox::new();
            let full = Arc::clone(&outbox.capacity).try_acquire_many_owned(QUEUE_BYTES).unwrap();
            let (runs, what) = (AtomicU64::new(0), format!("{call:?}"));
            let run = |call: v1::SessionCall, _: Duration| {
                runs.fetch_add(1, Ordering::SeqCst);
                std::future::ready(answer(call.id, Bytes::new()))
            };
            let mut answering =
                Box::pin(outbox.answer(v1::SessionCall { id: 7, call: Some(call) }, Duration::ZERO, run));
            assert!(futures::poll!(&mut answering).is_pending(), "{what}");
            drop(full);
            answering.await;
            assert_eq!(messages.next().await.unwrap().answers, [answer(7, Bytes::new())], "{what}");
            assert_eq!(runs.load(Ordering::SeqCst), expect, "{what}");
        }
    }
}
