//! A link's send queue, which packs messages into frames.
//!
//! Senders wait for capacity, in both messages and bytes. The other end is a stream of frames that HTTP/2 polls
//! whenever it can send. Each frame takes all queued messages up to a size limit, so a busier link sends fuller frames.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_wire::proto::v1;
use futures::Stream;
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::options::Tuning;
use crate::service::Held;
use crate::stats::PeerStats;

/// The most messages for which a frame reserves space in advance.
const MAX_RESERVED_MESSAGES: usize = 256;

/// After this many frames in a row with one message, only one frame in as many waits for more messages.
const LONE_FRAMES: u32 = 8;

/// The link is gone; the message was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Closed;

struct Queued {
    message: v1::LinkMessage,
    bytes: usize,
    /// The message's share of the queue's capacity, released when the message is dequeued.
    _permit: OwnedSemaphorePermit,
    _held: Option<Held>,
}

/// The sending end. Clones share the queue.
#[derive(Clone)]
pub(crate) struct Outbox {
    queue: mpsc::Sender<Queued>,
    capacity: Arc<Semaphore>,
    capacity_bytes: usize,
}

/// Reserved capacity for one message in the queue.
pub(crate) struct Slot {
    queue: mpsc::OwnedPermit<Queued>,
    capacity: OwnedSemaphorePermit,
}

impl Slot {
    /// Queues the message, which should not exceed the reserved size.
    pub(crate) fn send(self, message: v1::LinkMessage) {
        self.send_holding(message, None);
    }

    fn send_holding(self, message: v1::LinkMessage, held: Option<Held>) {
        let bytes = message.encoded_len();
        self.queue.send(Queued { message, bytes, _permit: self.capacity, _held: held });
    }
}

impl Outbox {
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.clamp(1, self.capacity_bytes)).unwrap_or(u32::MAX)
    }

    /// Waits for capacity for `bytes`. Consumes the handle, so that the future can outlive its caller.
    ///
    /// # Errors
    /// If the link is gone.
    pub(crate) async fn reserve(self, bytes: usize) -> Result<Slot, Closed> {
        let permits = self.permits(bytes);
        let capacity = self.capacity.acquire_many_owned(permits).await.map_err(|_| Closed)?;
        let queue = self.queue.reserve_owned().await.map_err(|_| Closed)?;
        Ok(Slot { queue, capacity })
    }

    /// Reserves capacity for `bytes` if it is available now.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Slot> {
        let capacity = Arc::clone(&self.capacity).try_acquire_many_owned(self.permits(bytes)).ok()?;
        let queue = self.queue.clone().try_reserve_owned().ok()?;
        Some(Slot { queue, capacity })
    }

    /// Waits for capacity, then queues the message.
    ///
    /// # Errors
    /// If the link is gone.
    pub(crate) async fn send(&self, message: v1::LinkMessage) -> Result<(), Closed> {
        self.send_holding(message, None).await
    }

    /// Like [`Outbox::send`], and keeps `held` until the message leaves the queue.
    pub(crate) async fn send_holding(&self, message: v1::LinkMessage, held: Option<Held>) -> Result<(), Closed> {
        let slot = match self.try_reserve(message.encoded_len()) {
            Some(slot) => slot,
            None => self.clone().reserve(message.encoded_len()).await?,
        };
        slot.send_holding(message, held);
        Ok(())
    }
}

/// Decides, as a message is dequeued, whether it should still be sent.
pub(crate) type Admit = Box<dyn Fn(&v1::LinkMessage) -> bool + Send + Sync>;

/// The frames that go out on one link.
pub(crate) struct Frames {
    queue: mpsc::Receiver<Queued>,
    capacity: Arc<Semaphore>,
    /// A dequeued message that did not fit into the previous frame.
    carried: Option<Queued>,
    /// Whether the next frame has already waited for more messages.
    yielded: bool,
    /// How many of the last frames had only one message.
    lone_frames: u32,
    frame_bytes: usize,
    admit: Admit,
    stats: Arc<PeerStats>,
}

/// Creates a queue and its stream of frames.
pub(crate) fn outbox(tuning: &Tuning, stats: Arc<PeerStats>, admit: Admit) -> (Outbox, Frames) {
    let (sender, queue) = mpsc::channel(tuning.queue_messages.max(1));
    let capacity_bytes = tuning.queue_bytes.clamp(1, (u32::MAX as usize).min(Semaphore::MAX_PERMITS));
    let capacity = Arc::new(Semaphore::new(capacity_bytes));
    let outbox = Outbox { queue: sender, capacity: Arc::clone(&capacity), capacity_bytes };
    let frame_bytes = tuning.frame_bytes;
    (outbox, Frames { queue, capacity, carried: None, yielded: false, lone_frames: 0, frame_bytes, admit, stats })
}

impl Frames {
    fn poll_next_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Queued>> {
        if let Some(carried) = self.carried.take() {
            return Poll::Ready(Some(carried));
        }
        loop {
            match std::task::ready!(self.queue.poll_recv(cx)) {
                Some(queued) if !(self.admit)(&queued.message) => {}
                next => return Poll::Ready(next),
            }
        }
    }
}

impl Stream for Frames {
    type Item = v1::LinkFrame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Let the other ready tasks add their messages first. `yield_now` wakes this task after they have run.
        // That costs a poll and a system call, so a link with one sender seldom tries it.
        let starts_frame = self.carried.is_none() && !self.queue.is_empty();
        let may_gain = self.lone_frames < LONE_FRAMES || self.lone_frames.is_multiple_of(LONE_FRAMES);
        if starts_frame && may_gain && !self.yielded && std::pin::pin!(tokio::task::yield_now()).poll(cx).is_pending() {
            self.yielded = true;
            return Poll::Pending;
        }
        self.yielded = false;
        let mut messages = Vec::with_capacity(self.queue.len().min(MAX_RESERVED_MESSAGES));
        let mut bytes = 0;
        while bytes < self.frame_bytes || messages.is_empty() {
            match self.poll_next_message(cx) {
                Poll::Ready(Some(queued)) if !messages.is_empty() && bytes + queued.bytes > self.frame_bytes => {
                    self.carried = Some(queued);
                    break;
                }
                Poll::Ready(Some(queued)) => {
                    bytes += queued.bytes;
                    messages.push(queued.message);
                }
                Poll::Ready(None) if messages.is_empty() => return Poll::Ready(None),
                Poll::Pending if messages.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        self.lone_frames = if messages.len() == 1 { self.lone_frames.wrapping_add(1) } else { 0 };
        PeerStats::inc(&self.stats.frames_sent);
        PeerStats::add(&self.stats.messages_sent, messages.len() as u64);
        PeerStats::add(&self.stats.bytes_sent, bytes as u64);
        Poll::Ready(Some(v1::LinkFrame { messages }))
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        // Wake the senders that wait for capacity: the queue will never drain.
        self.capacity.close();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::{FutureExt, StreamExt};
    use proptest::prelude::*;

    use super::*;

    fn message(id: u64, bytes: usize) -> v1::LinkMessage {
        let body = v1::link_message::Body::TimestampResponse(v1::TimestampResponse {
            step: None,
            fenced: false,
            body: Some(v1::timestamp_response::Body::Error(Bytes::from(vec![7; bytes]))),
        });
        v1::LinkMessage { id, body: Some(body) }
    }

    fn pair(frame_bytes: usize, queue_bytes: usize, admit: Admit) -> (Outbox, Frames) {
        let tuning = Tuning { frame_bytes, queue_bytes, ..Tuning::default() };
        outbox(&tuning, Arc::default(), admit)
    }

    proptest! {
        #[test]
        fn frames_hold_every_message_once_in_order_and_are_as_full_as_their_size_allows(
            sizes in prop::collection::vec(0usize..400, 1..60), frame_bytes in 1usize..1_000,
        ) {
            let (outbox, frames) = pair(frame_bytes, 1 << 20, Box::new(|_| true));
            for (id, size) in sizes.iter().enumerate() {
                outbox.send(message(id as u64, *size)).now_or_never().unwrap().unwrap();
            }
            drop(outbox);
            let packed: Vec<v1::LinkFrame> =
                tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(frames.collect());
            let ids: Vec<u64> = packed.iter().flat_map(|f| f.messages.iter().map(|m| m.id)).collect();
            prop_assert_eq!(ids, (0..sizes.len() as u64).collect::<Vec<_>>());
            let size = |frame: &v1::LinkFrame| frame.messages.iter().map(Message::encoded_len).sum::<usize>();
            for (n, frame) in packed.iter().enumerate() {
                prop_assert!(frame.messages.len() == 1 || size(frame) <= frame_bytes);
                if let Some(next) = packed.get(n + 1) {
                    prop_assert!(size(frame) + next.messages[0].encoded_len() > frame_bytes);
                }
                let decoded = v1::LinkFrame::decode(&frame.encode_to_vec()[..]).unwrap();
                prop_assert_eq!(&decoded, frame);
            }
        }

        #[test]
        fn decoding_arbitrary_bytes_as_a_frame_never_panics(bytes: Vec<u8>) {
            let _ = v1::LinkFrame::decode(&bytes[..]);
        }
    }

    #[tokio::test]
    async fn a_full_queue_makes_its_senders_wait_until_a_frame_leaves() {
        let (outbox, mut frames) = pair(10, 100, Box::new(|_| true));
        outbox.send(message(1, 80)).await.unwrap();
        let mut second = Box::pin(outbox.send(message(2, 80)));
        assert!(second.as_mut().now_or_never().is_none());
        assert_eq!(frames.next().await.unwrap().messages[0].id, 1);
        second.await.unwrap();
        outbox.clone().send(message(3, 80)).now_or_never().ok_or(()).unwrap_err();
        assert_eq!(frames.next().await.unwrap().messages[0].id, 2);
        outbox.send(message(4, 1_000)).await.unwrap();
        assert_eq!(frames.next().await.unwrap().messages[0].id, 4, "a message larger than the queue passes alone");
    }

    #[tokio::test]
    async fn a_blocked_sender_fails_when_the_link_closes() {
        let (outbox, frames) = pair(10, 100, Box::new(|_| true));
        outbox.send(message(1, 80)).await.unwrap();
        let waiting = tokio::spawn({
            let outbox = outbox.clone();
            async move { outbox.send(message(2, 80)).await }
        });
        drop(frames);
        assert_eq!(waiting.await.unwrap(), Err(Closed));
        assert_eq!(outbox.send(message(3, 1)).await, Err(Closed));
    }

    #[tokio::test]
    async fn ready_tasks_share_a_frame() {
        let (outbox, mut frames) = pair(1_000, 1_000, Box::new(|_| true));
        outbox.send(message(1, 1)).await.unwrap();
        tokio::spawn(async move { outbox.send(message(2, 1)).await });
        assert_eq!(frames.next().await.unwrap().messages.len(), 2);
    }

    #[tokio::test]
    async fn a_cancelled_message_is_not_sent() {
        let (outbox, mut frames) = pair(1_000, 1_000, Box::new(|m| m.id != 2));
        for id in 1..4 {
            outbox.send(message(id, 1)).await.unwrap();
        }
        let ids: Vec<u64> = frames.next().await.unwrap().messages.iter().map(|m| m.id).collect();
        assert_eq!(ids, [1, 3]);
    }
}
