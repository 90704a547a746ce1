//! First-in, first-out queues of tasks, one for each key that is in demand.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type Queue = Arc<tokio::sync::Mutex<()>>;

/// Lets tasks take turns on keys. A key uses memory only while a task has its turn or waits for it.
#[derive(Debug, Default)]
pub struct KeyQueues(Mutex<BTreeMap<Bytes, Queue>>);

/// A task's turn on a key, which ends when it is dropped.
#[derive(Debug)]
pub struct KeyTurn<'a> {
    queues: &'a KeyQueues,
    key: Bytes,
    queue: Option<Queue>,
    granted: Option<OwnedMutexGuard<()>>,
}

impl KeyQueues {
    /// Waits for the tasks that asked for `key` earlier. A task that needs several keys must take them in key order.
    pub async fn turn(&self, key: &[u8]) -> KeyTurn<'_> {
        // Copy the key. A slice of a request would keep all of it in memory for as long as the queue lasts.
        let key = Bytes::copy_from_slice(key);
        let queue = Arc::clone(self.0.lock().entry(key.clone()).or_default());
        // Created before the wait, so that a cancelled task leaves no queue behind.
        let mut turn = KeyTurn { queues: self, key, queue: Some(Arc::clone(&queue)), granted: None };
        turn.granted = Some(queue.lock_owned().await);
        turn
    }

    /// The first of `keys` on which a task has its turn.
    pub fn first_busy<'k>(&self, mut keys: impl Iterator<Item = &'k Bytes>) -> Option<&'k Bytes> {
        let queues = self.0.lock();
        if queues.is_empty() { None } else { keys.find(|key| queues.contains_key(*key)) }
    }
}

impl Drop for KeyTurn<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        self.granted = None;
        self.queue = None;
        if queues.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&self.key);
        }
    }
}
