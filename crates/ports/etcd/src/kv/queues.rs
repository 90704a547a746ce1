//! Serializes a node's writes to each key, so that they do not conflict with each other. This is an optimization, and
//! correctness does not depend on it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use drover_front::trace::{self, Phase};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout_at};

use crate::{Error, Result};

#[derive(Default)]
pub(crate) struct KeyQueues(Mutex<HashMap<Bytes, Queue>>);

#[derive(Default)]
struct Queue {
    lock: Arc<tokio::sync::Mutex<()>>,
    length: usize,
}

/// A place in a key's queue.
pub(super) struct Turn<'a> {
    queues: &'a KeyQueues,
    key: &'a Bytes,
    guard: Option<OwnedMutexGuard<()>>,
}

impl KeyQueues {
    /// Waits to be first in the queue of every key. It takes them in key order to avoid deadlocks.
    pub(super) async fn wait_all<'a>(&'a self, keys: BTreeSet<&'a Bytes>, deadline: Instant) -> Result<Vec<Turn<'a>>> {
        let _span = trace::span(Phase::Queue);
        let mut turns = Vec::with_capacity(keys.len());
        for key in keys {
            turns.push(self.wait(key, deadline).await?);
        }
        Ok(turns)
    }

    async fn wait<'a>(&'a self, key: &'a Bytes, deadline: Instant) -> Result<Turn<'a>> {
        let lock = {
            let mut queues = self.0.lock();
            let queue = queues.entry(key.clone()).or_default();
            queue.length += 1;
            Arc::clone(&queue.lock)
        };
        let mut turn = Turn { queues: self, key, guard: None };
        turn.guard = Some(timeout_at(deadline, lock.lock_owned()).await.map_err(|_| Error::TIMED_OUT)?);
        Ok(turn)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        match queues.get_mut(self.key) {
            Some(queue) if queue.length > 1 => queue.length -= 1,
            _ => drop(queues.remove(self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_write_waits_only_for_its_own_key_and_leaves_nothing_behind() {
        let queues = KeyQueues::default();
        let a = "a".into();
        let b = "b".into();
        let first = queues.wait(&a, Instant::now()).await.unwrap();
        assert_eq!(queues.wait(&a, Instant::now()).await.err(), Some(Error::TIMED_OUT));
        assert!(queues.wait(&b, Instant::now()).await.is_ok());
        drop(first);
        assert!(queues.0.lock().is_empty());
    }
}
