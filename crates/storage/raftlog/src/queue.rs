//! The queue of write requests from all groups to the writer.

use std::collections::VecDeque;
use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_rafttypes::{LogId, TypeConfig, Vote};
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

use crate::error::LogError;
use crate::group_state::GroupCell;
use crate::record::Records;

/// Sends a write's result to the waiting caller.
pub type Done = oneshot::Sender<Result<(), LogError>>;

/// A write operation on one group's log.
pub enum Work {
    Append {
        records: Records,
        last: Option<LogId>,
        write: u64,
        flushed: IOFlushed<TypeConfig>,
        permit: OwnedSemaphorePermit,
    },
    Truncate {
        last: Option<LogId>,
        done: Done,
    },
    Purge {
        upto: LogId,
    },
    Vote {
        vote: Vote,
        done: Done,
    },
    Remove {
        done: Done,
    },
}

/// A group's request in the queue.
pub struct Request {
    pub group: Arc<GroupCell>,
    pub work: Work,
}

impl Request {
    fn bytes(&self) -> usize {
        match &self.work {
            Work::Append { records, .. } => records.bytes(),
            _ => 0,
        }
    }

    /// Fails the request and notifies its caller.
    pub fn fail(self, error: &LogError) {
        match self.work {
            Work::Append { flushed, .. } => flushed.io_completed(Err(error.clone().with_group(self.group.id).into())),
            Work::Truncate { done, .. } | Work::Vote { done, .. } | Work::Remove { done } => {
                // The caller may have stopped waiting.
                let _ = done.send(Err(error.clone().with_group(self.group.id)));
            }
            Work::Purge { .. } => {}
        }
    }
}

#[derive(Default)]
struct Inner {
    requests: VecDeque<Request>,
    closed: bool,
}

impl Inner {
    /// Takes requests from the front up to `max_bytes`, but at least one. The queue must not be empty.
    fn take(&mut self, max_bytes: usize) -> Vec<Request> {
        let mut bytes = 0;
        let fits = |request: &Request| {
            bytes += request.bytes();
            bytes <= max_bytes
        };
        let count = self.requests.iter().map(fits).take_while(|fits| *fits).count().max(1);
        self.requests.drain(..count).collect()
    }
}

/// A FIFO queue of requests from all groups.
#[derive(Default)]
pub struct Queue {
    inner: Mutex<Inner>,
    changed: Condvar,
    /// Wakes the consumer if it is an async task rather than a thread.
    task: Option<Notify>,
}

impl Queue {
    /// Creates a queue that an async task consumes with [`Queue::take_async`].
    pub fn for_task() -> Self {
        Self { task: Some(Notify::new()), ..Self::default() }
    }

    /// Adds a request. If the queue is closed, drops the request and returns false.
    pub fn push(&self, request: Request) -> bool {
        let mut inner = self.inner.lock();
        if inner.closed {
            return false;
        }
        match &request.work {
            Work::Vote { .. } if !guards::on(Guard::VotesInOrder) => inner.requests.push_front(request),
            _ => inner.requests.push_back(request),
        }
        if inner.requests.len() == 1 {
            self.notify();
        }
        true
    }

    fn notify(&self) {
        match &self.task {
            Some(task) => task.notify_one(),
            None => _ = self.changed.notify_one(),
        }
    }

    /// Waits for requests and takes up to `max_bytes` of them, but at least one. Returns `None` once the queue is
    /// closed and empty.
    pub fn take(&self, max_bytes: usize) -> Option<Vec<Request>> {
        let mut inner = self.inner.lock();
        self.changed.wait_while(&mut inner, |inner| inner.requests.is_empty() && !inner.closed);
        (!inner.requests.is_empty()).then(|| inner.take(max_bytes))
    }

    /// The async version of [`Queue::take`], for a queue created with [`Queue::for_task`].
    pub async fn take_async(&self, max_bytes: usize) -> Option<Vec<Request>> {
        loop {
            {
                let mut inner = self.inner.lock();
                if !inner.requests.is_empty() {
                    return Some(inner.take(max_bytes));
                }
                if inner.closed {
                    return None;
                }
            }
            self.task.as_ref()?.notified().await;
        }
    }

    /// Rejects new requests. The consumer can still take the queued ones.
    pub fn close(&self) {
        self.inner.lock().closed = true;
        self.notify();
    }

    /// Rejects new requests and returns the queued ones.
    pub fn close_and_drain(&self) -> Vec<Request> {
        let mut inner = self.inner.lock();
        inner.closed = true;
        self.notify();
        inner.requests.drain(..).collect()
    }
}
