//! Group commit. One task has one PUT in flight, and the calls that queue meanwhile share the next segment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::format::{Segment, SegmentName, WriterId};
use crate::limits::{FULL_SEGMENT_BYTES, MAX_QUEUED_CALLS};
use crate::op::{Batch, Change};
use crate::retry::{retry, within};
use crate::sync::Replica;
use crate::{Error, Result};

type Reply = oneshot::Sender<Result<()>>;

struct Call {
    batch: Batch,
    claim: Claim,
    reply: Reply,
}

/// Decides the race between the task that accepts a call and the caller that cancels it.
#[derive(Clone, Default)]
struct Claim(Arc<AtomicBool>);

impl Claim {
    /// Succeeds only once.
    fn take(&self) -> bool {
        !self.0.swap(true, Ordering::SeqCst)
    }
}

/// The callers' side of the writer.
#[derive(Clone)]
pub(crate) struct Queue(mpsc::Sender<Call>);

impl Queue {
    pub async fn submit(&self, batch: Batch, cancel: impl Future<Output = ()>) -> Result<()> {
        let claim = Claim::default();
        let (reply, result) = oneshot::channel();
        let mut outcome = std::pin::pin!(async {
            self.0.send(Call { batch, claim: claim.clone(), reply }).await.map_err(|_| Error::Closed)?;
            // The task drops a call only if its runtime shuts down, possibly during the PUT.
            result.await.unwrap_or_else(|_| Err(Error::OutcomeUnknown(Box::new(Error::Closed))))
        });
        tokio::select! {
            biased;
            () = cancel => if claim.take() { Err(Error::Cancelled) } else { outcome.await },
            result = &mut outcome => result,
        }
    }
}

pub(crate) struct Writer {
    replica: Arc<Replica>,
    calls: mpsc::Receiver<Call>,
    /// The name before the next one.
    last: SegmentName,
}

impl Writer {
    pub fn new(replica: Arc<Replica>) -> (Self, Queue) {
        let (queue, calls) = mpsc::channel(MAX_QUEUED_CALLS);
        (Self { replica, calls, last: new_sequence(0) }, Queue(queue))
    }

    /// Runs until the journal is closing and the queue is empty.
    pub async fn run(mut self, closing: CancellationToken) {
        while let Some(Some(call)) = closing.run_until_cancelled(self.calls.recv()).await {
            self.serve(call).await;
        }
        self.calls.close();
        while let Some(call) = self.calls.recv().await {
            self.serve(call).await;
        }
    }

    async fn serve(&mut self, first: Call) {
        // No segment may precede the rollup, or a lost rollup would look like a new namespace.
        let seeded = match self.replica.latest() {
            Some(_) => Ok(()),
            None => self.replica.unless_stalled(self.replica.flush()).await,
        };
        let (ops, replies) = self.accept(first);
        if replies.is_empty() {
            return;
        }
        let result = if seeded.is_ok() { self.commit(ops).await } else { seeded };
        for reply in replies {
            if let Err(Err(error)) = reply.send(result.clone()) {
                tracing::warn!(namespace = self.replica.namespace.name, %error, "an abandoned journal write failed");
            }
        }
    }

    /// Takes the queued calls that are not cancelled, until the segment is full.
    fn accept(&mut self, first: Call) -> (Vec<Change>, Vec<Reply>) {
        let mut ops = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        for call in std::iter::once(first).chain(std::iter::from_fn(|| self.calls.try_recv().ok())) {
            if !call.reply.is_closed() && call.claim.take() {
                ops.extend(call.batch.ops);
                replies.push(call.reply);
                bytes += call.batch.bytes;
            }
            if bytes >= FULL_SEGMENT_BYTES {
                break;
            }
        }
        (ops, replies)
    }

    async fn commit(&mut self, ops: Vec<Change>) -> Result<()> {
        self.last = self.last.next(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
        let segment = Segment { name: self.last, ops };
        let Replica { namespace, options, .. } = &*self.replica;
        let bytes = Bytes::from(segment.encode());
        let attempt = || within(options.timeout, namespace.write_segment(segment.name, bytes.clone()));
        if let Err(error) = retry(options.write_attempts, attempt).await {
            // The segment may yet arrive or not, so its number can be neither reused nor skipped.
            self.last = new_sequence(self.last.millis + 1);
            return Err(Error::OutcomeUnknown(Box::new(error)));
        }
        self.replica.view.lock().acknowledge(segment);
        Ok(())
    }
}

fn new_sequence(millis: u64) -> SegmentName {
    SegmentName { millis, writer: WriterId(rand::random()), seq: 0 }
}
