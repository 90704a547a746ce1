//! The messages that a connection has yet to send.

use std::collections::VecDeque;
use std::sync::Arc;

use drover_front::budget::Charge;
use drover_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::message::Message;
use super::topic::{Mode, Topic};
use crate::{Error, Reply, Result};

/// The memory of a [`Delivery`] besides its message.
pub(super) const DELIVERY_BYTES: usize = 256;

/// One message for one subscription.
pub(super) struct Delivery {
    pub topic: Topic,
    pub message: Message,
    pub commit_ts: Timestamp,
    /// The memory charges of the message, which all of its deliveries share, and of this delivery.
    pub _charges: (Arc<Charge>, Charge),
}

impl Delivery {
    fn bytes(&self) -> usize {
        DELIVERY_BYTES + self.message.bytes()
    }
}

impl From<Delivery> for Reply {
    fn from(Delivery { topic, message: Message { channel, payload, .. }, .. }: Delivery) -> Self {
        Reply::Push(match topic.mode {
            Mode::Channel => vec![Reply::bulk("message"), channel.into(), payload.into()],
            Mode::Shard => vec![Reply::bulk("smessage"), channel.into(), payload.into()],
            Mode::Pattern => vec![Reply::bulk("pmessage"), topic.name.into(), channel.into(), payload.into()],
        })
    }
}

pub(super) struct Inbox {
    /// The connection's id.
    pub id: i64,
    /// The pending deliveries. An error is permanent, because delivering later messages would hide that some were lost.
    queue: Mutex<Result<Queue>>,
    pub changed: Notify,
    /// Closes the connection, even if its socket is full.
    killed: CancellationToken,
}

#[derive(Default)]
struct Queue {
    deliveries: VecDeque<Delivery>,
    bytes: usize,
}

impl Inbox {
    pub fn new(id: i64, killed: CancellationToken) -> Arc<Self> {
        Arc::new(Self { id, queue: Mutex::new(Ok(Queue::default())), changed: Notify::new(), killed })
    }

    pub fn push(&self, delivery: Delivery) {
        if let Ok(queue) = &mut *self.queue.lock() {
            queue.bytes += delivery.bytes();
            queue.deliveries.push_back(delivery);
            self.changed.notify_one();
        }
    }

    pub fn pop(&self) -> Result<Option<Delivery>> {
        let mut queue = self.queue.lock();
        let queue = queue.as_mut().map_err(|error| error.clone())?;
        if queue.deliveries.is_empty() {
            queue.deliveries.shrink_to_fit();
        }
        Ok(queue.deliveries.pop_front().inspect(|delivery| queue.bytes -= delivery.bytes()))
    }

    pub fn count(&self) -> usize {
        self.queue.lock().as_ref().map_or(0, |queue| queue.deliveries.len())
    }

    pub fn bytes(&self) -> usize {
        self.queue.lock().as_ref().map_or(0, |queue| queue.bytes)
    }

    /// Discards the messages and closes the connection.
    pub fn fail(&self, cause: &str) {
        if std::mem::replace(&mut *self.queue.lock(), Err(Error::fatal(cause))).is_ok() {
            tracing::info!(client = self.id, cause, "disconnected a Redis subscriber");
        }
        // Cancel before notifying, so that a waiting connection closes without sending the error as a reply.
        self.killed.cancel();
        self.changed.notify_one();
    }
}
