//! A node's calls to one group's leader: batches of reads, and one poll for hints.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_raftgroup::{WATCH_LEASE, WATCH_POLL_WAIT};
use drover_types::watch::{SpanPage, SpanRead};
use drover_types::{Error, GroupId, NodeId, ReadOp};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::hub::Hub;
use crate::dispatch::{Attempts, CallError};
use crate::op::read::Hints;
use crate::op::{self, Op};
use crate::retry::Repeat;
use crate::routing::Backoff;

/// How long one attempt of a round may take.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(8);
/// Batches in flight. Further reads queue, so batches grow with the load.
const MAX_BATCHES: usize = 4;
/// Limits the keys of a batch's request plus the events of its response, unless it has only one span.
const BATCH_BYTES: usize = 2 << 20;
/// What a span costs in a batch besides those. It covers an error.
const SPAN_BYTES: usize = 1 << 10;

// A round that waits for one part keeps the others subscribed.
const _: () = assert!(READ_TIMEOUT.as_secs() * 2 < WATCH_LEASE.as_secs());

type Queued = (SpanRead, oneshot::Sender<Result<SpanPage, Error>>);

/// Runs until it is dropped.
pub(super) struct Link {
    queue: mpsc::UnboundedSender<Queued>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Link {
    pub(super) fn open(hub: &Arc<Hub>, group: GroupId) -> Self {
        let node = hub.coordinator.dispatcher().peers().options().node_id;
        let calls = Calls { hub: Arc::clone(hub), node, group };
        let (queue, queued) = mpsc::unbounded_channel();
        let tasks = [tokio::spawn(calls.clone().poll_hints()), tokio::spawn(calls.send_batches(queued))];
        Self { queue, _tasks: tasks.map(AbortOnDropHandle::new) }
    }

    pub(super) fn read(&self, span: SpanRead) -> oneshot::Receiver<Result<SpanPage, Error>> {
        let (reply, page) = oneshot::channel();
        // If the runtime is stopping, the receiver reports it.
        let _ = self.queue.send((span, reply));
        page
    }
}

fn batch_bytes(span: &SpanRead) -> usize {
    let bounds = span.interval.start().len() + span.interval.end().as_key().map_or(0, Bytes::len);
    SPAN_BYTES + bounds + span.from.key.len() + span.max_bytes
}

#[derive(Clone)]
struct Calls {
    hub: Arc<Hub>,
    node: NodeId,
    group: GroupId,
}

impl Calls {
    async fn send_batches(self, mut queue: mpsc::UnboundedReceiver<Queued>) {
        let mut in_flight = FuturesUnordered::new();
        let mut next = None::<Queued>;
        loop {
            while next.is_some() && in_flight.len() < MAX_BATCHES {
                let mut batch = Vec::new();
                let mut bytes = 0;
                while let Some(read) = next.take_if(|(span, _)| bytes == 0 || bytes + batch_bytes(span) <= BATCH_BYTES)
                {
                    if !read.1.is_closed() {
                        bytes += batch_bytes(&read.0);
                        batch.push(read);
                    }
                    next = queue.try_recv().ok();
                }
                in_flight.extend((!batch.is_empty()).then(|| self.read(batch)));
            }
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => {}
                Some(read) = queue.recv(), if next.is_none() => next = Some(read),
                else => return,
            }
        }
    }

    async fn read(&self, batch: Vec<Queued>) {
        let (spans, replies): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        // The short attempts of `Repeat::Read` might never suffice for a large event. The round retries anyway.
        let repeat = if spans.iter().any(|span| span.max_bytes > BATCH_BYTES) { Repeat::Never } else { Repeat::Read };
        let pages = match self.call(op::read::watch_spans(self.node, spans), repeat, READ_TIMEOUT).await {
            Ok(pages) => pages,
            Err(error) => vec![Err(error.for_read()); replies.len()],
        };
        for (reply, page) in replies.into_iter().zip(pages) {
            // The round may have given up.
            let _ = reply.send(page);
        }
    }

    async fn poll_hints(self) {
        let mut last_term = 0;
        let mut backoff = Backoff::default();
        loop {
            // With `Repeat::Read`, a lost response would go unnoticed, and the wait would count as latency.
            let polled = self.call(self.poll(last_term), Repeat::Never, WATCH_POLL_WAIT * 2).await;
            let Hints { term, hints, pages } = match polled {
                Ok(hints) => hints,
                Err(error) => {
                    tracing::debug!(group = %self.group, %error, "a poll for hints failed");
                    last_term = 0;
                    tokio::time::sleep(backoff.next()).await;
                    continue;
                }
            };
            self.hub.hint(hints, pages);
            if std::mem::replace(&mut last_term, term) != term {
                self.hub.refresh_all();
            }
            backoff = Backoff::default();
            // A local leader that always has hints would otherwise keep the worker.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// A local leader does not read ahead, since that would save no round trip.
    fn poll(&self, term: u64) -> Op<ReadOp, Hints> {
        let coordinator = &self.hub.coordinator;
        let node = self.node;
        let is_remote = coordinator.dispatcher().believed_leader(self.group) != Some(node);
        if is_remote { op::read::watch_ahead(node, term) } else { op::read::watch_poll(node, term) }
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets the deadline of a call")]
    async fn call<R>(&self, op: Op<ReadOp, R>, repeat: Repeat, timeout: Duration) -> Result<R, Error> {
        let dispatcher = self.hub.coordinator.dispatcher();
        let mut attempts = Attempts::default();
        let reply = dispatcher.send_routed(self.group, op.unrouted(), repeat, &mut attempts, Instant::now() + timeout);
        reply.await.map_err(CallError::into_error)
    }
}
