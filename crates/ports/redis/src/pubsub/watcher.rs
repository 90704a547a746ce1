//! Watches the messages of one database.

use std::sync::Arc;
use std::time::Duration;

use drover_front::{WatchCommand, WatchRequest, WatchUpdates, pause};
use drover_kit::adapter::{Result, Store};
use drover_types::watch::{Event, Position};
use drover_types::{Error, Interval, Reason, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::{Notify, watch};

use super::message::{self, Message};
use crate::Node;

const BACKOFF: Duration = Duration::from_millis(200);

pub(super) struct Watcher {
    pub store: Arc<Store>,
    database: u8,
    /// All messages up to this timestamp are in the inboxes. It is `None` until the watch has started.
    resolved: watch::Sender<Result<Option<Timestamp>>>,
    wants_progress: Arc<Notify>,
}

impl Watcher {
    /// Without `after`, the watcher starts at the current time.
    pub fn new(database: u8, store: Arc<Store>, after: Option<Timestamp>) -> Arc<Self> {
        let resolved = watch::Sender::new(Ok(after));
        Arc::new(Self { store, database, resolved, wants_progress: Arc::default() })
    }

    pub fn has_failed(&self) -> bool {
        self.resolved.borrow().is_err()
    }

    /// Waits until all messages up to the issued timestamp `at` are in the inboxes.
    pub async fn reach(&self, at: Timestamp) -> Result<()> {
        pause::retry(|| self.try_reach(at)).await
    }

    async fn try_reach(&self, at: Timestamp) -> Result<()> {
        self.wants_progress.notify_one();
        let mut resolved = self.resolved.subscribe();
        let reached = resolved.wait_for(|resolved| !matches!(resolved, Ok(resolved) if *resolved < Some(at)));
        match tokio::time::timeout(self.store.attachment().default_timeout(), reached).await {
            Ok(Ok(resolved)) => resolved.clone().map(drop),
            _ => Err(Error::definite(Reason::Timeout, "the messages are unavailable; nothing was changed; try again")),
        }
    }

    /// Delivers messages until the watcher fails. It then disconnects all subscribers, because they may have missed some.
    pub async fn run(self: Arc<Self>, node: Arc<Node>) {
        let error = tokio::select! {
            error = self.follow(&node) => error,
            () = self.store.attachment().ended() => Error::definite(
                Reason::Unavailable,
                "a database was detached or dropped; nothing was changed; subscribe again",
            ),
        };
        // Mark the watcher as failed first, so that a subscriber that registers too late to be disconnected gets a new
        // watcher.
        self.resolved.send_modify(|resolved| *resolved = Err(error.clone()));
        node.pubsub.registry.read().inboxes().for_each(|inbox| inbox.fail(&error.message));
    }

    /// Resumes after temporary failures.
    async fn follow(&self, node: &Node) -> Error {
        let mut last = None;
        loop {
            match self.deliver(node, &mut last).await {
                Err(error) if !error.is_transient() && error.reason != Reason::Timeout => return error,
                _ => tokio::time::sleep(BACKOFF).await,
            }
        }
    }

    /// Runs one watch, and delivers its messages. Events up to `last` are skipped, because a resumed watch repeats a
    /// transaction that was partly delivered.
    async fn deliver(&self, node: &Node, last: &mut Option<Position>) -> Result<()> {
        let attachment = self.store.attachment();
        let mut updates = self.watch()?;
        let capacity = attachment.background().memory().request_capacity();
        while let Some((update, _charge)) = updates.try_next().await? {
            update.error.map_or(Ok(()), Err)?;
            for Event { position, version, .. } in update.events {
                let Some(version) = version.filter(|_| last.as_ref() < Some(&position)) else { continue };
                let damaged = || Error::definite(Reason::Internal, "the row of a published message is damaged");
                let (messages, key) = Message::expand(&version.value, self.database).ok_or_else(damaged)?;
                for message in &messages {
                    node.pubsub.registry.read().deliver(message, key.as_ref(), attachment.id(), position.ts, capacity);
                }
                *last = Some(position.detached());
                tokio::task::consume_budget().await;
            }
            self.resolved.send_modify(|resolved| *resolved = Ok(Some(update.resolved)));
        }
        Ok(())
    }

    fn watch(&self) -> Result<WatchUpdates> {
        let mut request = WatchRequest::range(Interval::prefix(message::PREFIX));
        request.keyspace = self.store.attachment().id();
        request.after = self.resolved.borrow().clone()?;
        // Request progress at once, because the previous watch may have failed with such a request unanswered.
        let start = [WatchCommand::Create(0, request), WatchCommand::Credit(0, u64::MAX), WatchCommand::Progress(0)];
        let progress = stream::unfold(Arc::clone(&self.wants_progress), |wanted| async move {
            wanted.notified().await;
            Some((WatchCommand::Progress(0), wanted))
        });
        self.store.attachment().background().open_watches(stream::iter(start).chain(progress).map(Ok).boxed())
    }
}
