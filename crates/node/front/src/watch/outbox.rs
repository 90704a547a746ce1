//! The short queue of a stream's responses. A watch reserves space before it builds a response.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use drover_types::Error;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::WatchUpdate;
use crate::budget::{Charge, Pool};

/// The queue holds this much, or one larger response.
const QUEUE_BYTES: u32 = 64 << 10;
/// The memory of a response besides its events.
const RESPONSE_BYTES: usize = 256;
/// The pause after the pool has refused another waiter.
const POOL_BACKOFF: Duration = Duration::from_millis(100);
/// Observations per stall timeout.
const STALL_CHECKS: u32 = 4;

/// A stream's updates, each with the charge to keep until it is written to the socket. An error ends it.
pub type WatchUpdates = BoxStream<'static, Result<(WatchUpdate, Charge), Error>>;

/// Space for one response.
pub(super) struct Ticket {
    charge: Charge,
    _space: OwnedSemaphorePermit,
}

#[derive(Default)]
struct Queue {
    responses: VecDeque<(WatchUpdate, Ticket)>,
    /// Follows the responses. Once it is set, none is added.
    end: Option<Result<(), Error>>,
    taken: u64,
    reader: Option<Waker>,
}

pub(super) struct Outbox {
    queue: Arc<Mutex<Queue>>,
    space: Arc<Semaphore>,
    pool: Arc<Pool>,
    closed: CancellationToken,
}

impl Outbox {
    pub(super) fn new(pool: Arc<Pool>) -> (Self, WatchUpdates) {
        let queue = Arc::<Mutex<Queue>>::default();
        let closed = CancellationToken::new();
        let shared = Arc::clone(&queue);
        let mut open = Some(closed.clone().drop_guard());
        let responses = stream::poll_fn(move |context| {
            let mut queue = shared.lock();
            if let Some((response, ticket)) = queue.responses.pop_front() {
                queue.taken += 1;
                return Poll::Ready(Some(Ok((response, ticket.charge))));
            }
            queue.reader = Some(context.waker().clone());
            queue.end.clone().map_or(Poll::Pending, |end| Poll::Ready(open.take().and(end.err()).map(Err)))
        });
        (Self { queue, space: Arc::new(Semaphore::new(QUEUE_BYTES as usize)), pool, closed }, responses.boxed())
    }

    /// Waits for space for a response with `bytes` of events, in order of arrival.
    pub(super) async fn reserve(&self, bytes: usize) -> Ticket {
        let bytes = RESPONSE_BYTES + bytes;
        let space = u32::try_from(bytes).unwrap_or(u32::MAX).min(QUEUE_BYTES);
        let space = Arc::clone(&self.space).acquire_many_owned(space).await.expect("the semaphore is never closed");
        loop {
            match self.pool.charge(bytes).await {
                Some(charge) => return Ticket { charge, _space: space },
                None => tokio::time::sleep(POOL_BACKOFF).await,
            }
        }
    }

    pub(super) fn send(&self, response: WatchUpdate, ticket: Ticket) {
        self.update(|queue| queue.responses.push_back((response, ticket)));
    }

    /// Ends the stream after the queued responses.
    pub(super) fn finish(&self, end: Result<(), Error>) {
        self.update(|queue| queue.end = Some(end));
    }

    /// Ends the stream without the queued responses.
    pub(super) fn abort(&self, error: Error) {
        self.update(|queue| {
            queue.responses = VecDeque::new();
            queue.end = Some(Err(error));
        });
    }

    fn update(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.queue.lock();
        // A response after discarded ones would hide a gap.
        if queue.end.is_none() {
            change(&mut queue);
        }
        if let Some(reader) = queue.reader.take() {
            reader.wake();
        }
    }

    /// Completes when the client is gone.
    pub(super) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Completes when responses have waited for `timeout` and none was taken.
    pub(super) async fn stalled(&self, timeout: Duration) {
        let mut checks = 0;
        while checks < STALL_CHECKS {
            let taken = self.queue.lock().taken;
            let is_waiting = self.space.available_permits() < QUEUE_BYTES as usize;
            tokio::time::sleep(timeout / STALL_CHECKS).await;
            checks = if is_waiting && self.queue.lock().taken == taken { checks + 1 } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_unread_stream_fills_stalls_and_sends_nothing_after_what_it_discarded() {
        let pool = Arc::new(Pool::new(64 << 20));
        let (outbox, mut responses) = Outbox::new(Arc::clone(&pool));
        let timeout = Duration::from_millis(4);
        assert!(tokio::time::timeout(timeout * 10, outbox.stalled(timeout)).await.is_err(), "idle is not stalled");
        let late = outbox.reserve(0).await;
        while let Some(ticket) = outbox.reserve(10_000).now_or_never() {
            outbox.send(WatchUpdate::default(), ticket);
        }
        assert!((50_000..=QUEUE_BYTES as usize).contains(&pool.used_bytes()));
        outbox.stalled(timeout).await;
        outbox.abort(Error::definite(drover_types::Reason::Overloaded, "stalled"));
        outbox.send(WatchUpdate::default(), late);
        assert_eq!(pool.used_bytes(), 0);
        assert!(matches!(responses.next().await, Some(Err(error)) if error.message == "stalled"));
        assert!(responses.next().await.is_none());
    }
}
