//! Keeps a watcher on every database while the node has subscribers.

use std::sync::Arc;
use std::time::Duration;

use drover_front::pause;
use drover_types::Timestamp;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::watcher::Watcher;
use crate::{Error, Node, Result};

/// The time between checks of the grants and of the list of databases.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the watchers outlast the last subscriber.
const LINGER: Duration = Duration::from_secs(10);

/// A fresh timestamp, with watchers that deliver every later message to the registry.
#[derive(Clone)]
pub(super) struct Checkpoint {
    pub at: Timestamp,
    watchers: Vec<Arc<Watcher>>,
}

impl Checkpoint {
    /// Waits until all earlier messages are in the inboxes.
    pub async fn flush(&self) -> Result<()> {
        let reached: Vec<_> = self.watchers.iter().map(|watcher| watcher.reach(self.at)).collect();
        Ok(try_join_all(reached).await.map(drop)?)
    }
}

/// The connections that wait for the next checkpoint.
#[derive(Default)]
pub(super) struct Requests {
    waiting: Mutex<Vec<oneshot::Sender<Result<Checkpoint>>>>,
    arrived: Notify,
}

impl Requests {
    /// Waits for a new checkpoint. The caller must already have a subscription in the registry, or the watchers may stop.
    pub async fn checkpoint(&self) -> Result<Checkpoint> {
        let (request, response) = oneshot::channel();
        self.waiting.lock().push(request);
        self.arrived.notify_one();
        response
            .await
            .map_err(|_| Error::fixed("LOADING this node is stopping; nothing was changed; use another node"))?
    }
}

/// Never returns. Dropping the future stops the watchers.
pub(super) async fn run(node: Arc<Node>) {
    loop {
        node.pubsub.requests.arrived.notified().await;
        Relay::default().run(&node).await;
    }
}

#[derive(Default)]
struct Relay {
    watchers: Vec<Arc<Watcher>>,
    tasks: JoinSet<()>,
    /// The timestamp from which a new watcher starts. Every database that existed then already had a watcher, so a new
    /// database has no earlier messages.
    floor: Option<Timestamp>,
}

impl Relay {
    /// Returns when no subscriber depends on the watchers.
    async fn run(mut self, node: &Arc<Node>) {
        let pubsub = &node.pubsub;
        let mut databases = node.databases.changed();
        let mut used = Instant::now();
        let mut enforced = Instant::now();
        loop {
            let requests = std::mem::take(&mut *pubsub.requests.waiting.lock());
            let checkpoint = Box::pin(self.checkpoint(node)).await;
            let is_used = !pubsub.registry.read().topics.is_empty();
            for request in requests {
                let _ = request.send(checkpoint.clone());
            }
            if is_used && self.floor.is_some() {
                used = Instant::now();
            } else if checkpoint.is_err() || used.elapsed() > LINGER {
                return;
            }
            if enforced.elapsed() >= INTERVAL {
                pubsub.registry.read().enforce_grants();
                enforced = Instant::now();
            }
            tokio::select! {
                () = pubsub.requests.arrived.notified() => {}
                _ = databases.changed() => {}
                () = sleep(INTERVAL) => {}
            }
        }
    }

    async fn checkpoint(&mut self, node: &Arc<Node>) -> Result<Checkpoint> {
        if self.floor.is_none() {
            // The first watchers choose their own start, because a start in the past costs a scan of all recent messages.
            let first = self.discover(node).await?;
            first.flush().await?;
            self.floor = Some(first.at);
        }
        let checkpoint = self.discover(node).await?;
        self.floor = Some(checkpoint.at);
        Ok(checkpoint)
    }

    /// Takes a timestamp, and then starts the missing watchers.
    async fn discover(&mut self, node: &Arc<Node>) -> Result<Checkpoint> {
        let first = node.databases.first().await?;
        let session = first.attachment().background();
        let at = pause::retry(|| session.next_timestamp(None)).await?;
        node.databases.refresh().await?;
        while self.tasks.try_join_next().is_some() {}
        self.watchers.retain(|watcher| !watcher.has_failed());
        for (database, store) in node.databases.known() {
            if !self.watchers.iter().any(|watcher| watcher.store.attachment().id() == store.attachment().id()) {
                let watcher = Watcher::new(database, store, self.floor);
                self.tasks.spawn(Arc::clone(&watcher).run(Arc::clone(node)));
                self.watchers.push(watcher);
            }
        }
        Ok(Checkpoint { at, watchers: self.watchers.clone() })
    }
}
