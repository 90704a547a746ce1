//! Lets idle workers share their reads. Each repeats a *poll*: a blocking pop that has just timed out.
//!
//! A poll skips its first run if the same command has recently found nothing on this node. It waits from that run's
//! snapshot, so it misses no write. Its null reply needs an empty run that began after the poll did, which is its
//! linearization point. Usually another client has made one by then, and otherwise the poll runs at its timeout.

use std::collections::HashMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use drover_kit::adapter::Store;
use drover_types::{Interval, Timestamp};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{BlockedCommand, FirstRun, Retry, stopped, timeout_of, try_once, wait};
use crate::db::Blocked;
use crate::rows::meta_key;
use crate::{Client, Reply, Result, table};

/// How long an empty run replaces the first runs of other clients.
const FRESH: Duration = Duration::from_millis(250);
/// Timeouts end on multiples of this, so that the node wakes once for many. Redis checks its own every 100 ms.
const TICK_MS: u128 = 20;
/// The timeouts of polls. A longer one would gain little, and delay the error of an outage.
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(500)..=Duration::from_secs(5);
/// The largest command of a poll. Its copy is not charged to the memory budget.
const MAX_BYTES: usize = 4096;

/// A node's polls, by database and command.
pub(crate) type Polls = Mutex<HashMap<(u8, Vec<Bytes>), Weak<Poll>>>;

/// What the clients that repeat one command share.
pub(crate) struct Poll {
    db: u8,
    retry: Retry,
    timeout: Duration,
    latest: Mutex<Option<EmptyRun>>,
    /// Held during a run, so that clients that arrive together need only one.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
struct EmptyRun {
    began: Instant,
    store: Option<Arc<Store>>,
    snapshot: Timestamp,
}

impl Poll {
    /// The poll of a command that has timed out. A read of a stream has none: its first run resolves `$`, or updates
    /// its consumer.
    pub(super) fn of(client: &Client, command: &[Bytes]) -> Option<Arc<Self>> {
        let bytes: usize = command.iter().map(|word| size_of::<Bytes>() + word.len()).sum();
        let spec = table::find(&command[0]).filter(|spec| !spec.name.starts_with("xread") && bytes <= MAX_BYTES)?;
        let timeout = timeout_of(command)?.filter(|timeout| TIMEOUTS.contains(timeout))?;
        // A slice would keep the connection's buffer in memory.
        let command: Vec<_> = command.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let names = spec.keys(&command).filter(|(_, access)| access.reads()).map(|(name, _)| name.clone()).collect();
        let retry = Retry::new(command.clone(), Blocked { names, timeout: None, read: None }).ok()?;
        let new = Self { db: client.db, retry, timeout, latest: Mutex::default(), turn: Default::default() };
        let mut polls = client.node.polls.lock();
        if polls.len() == polls.capacity() {
            polls.retain(|_, poll| poll.strong_count() > 0);
        }
        let shared = polls.entry((client.db, command)).or_default();
        let poll = shared.upgrade().unwrap_or_else(|| Arc::new(new));
        *shared = Arc::downgrade(&poll);
        Some(poll)
    }

    pub(super) fn matches(&self, db: u8, command: &[Bytes]) -> bool {
        self.db == db && self.retry.command == command
    }

    pub(super) fn was_empty_after(&self, since: Instant) -> bool {
        self.latest.lock().as_ref().is_some_and(|run| run.began > since)
    }

    /// Returns the reply, or `None` if the command has had no effect and must run on its own.
    pub(super) async fn complete(
        self: &Arc<Self>,
        client: &Client,
        first: &FirstRun,
        started: Instant,
    ) -> Result<Option<Reply>> {
        let EmptyRun { store, snapshot, .. } = match self.empty_run(client, first, Instant::now() - FRESH).await? {
            ControlFlow::Continue(run) => run,
            ControlFlow::Break(reply) => return Ok(Some(reply)),
        };
        let origin = Instant::from_std(client.node.started);
        let end_ms = ((started + self.timeout - origin).as_millis() + 1).next_multiple_of(TICK_MS);
        let mut reply = Reply::NullArray;
        let stop = async { reply = stopped(client, Some(origin + Duration::from_millis(end_ms as u64))).await };
        let poll = Some((Arc::clone(self), started));
        let waiter = BlockedCommand { first: first.clone(), retry: self.retry.clone(), poll };
        Ok(match wait(client, store, snapshot, waiter, stop).await? {
            // The batch's snapshot may be older than this call. A pop's commit validates it, but an error has no commit.
            Some(Reply::Error(_)) => None,
            None if reply == Reply::NullArray => {
                Some(self.empty_run(client, first, started).await?.break_value().unwrap_or(reply))
            }
            popped => Some(popped.unwrap_or(reply)),
        })
    }

    /// Finds or makes an empty run that began after `since`. Breaks with the reply if its own run is not empty.
    async fn empty_run(
        &self,
        client: &Client,
        first: &FirstRun,
        since: Instant,
    ) -> Result<ControlFlow<Reply, EmptyRun>> {
        // The wait is short, or else each client's error in an outage would follow those of all the others.
        let _turn = if self.was_empty_after(since) { None } else { timeout(FRESH, self.turn.lock()).await.ok() };
        let latest = self.latest.lock().clone().filter(|run| run.began > since);
        if let Some(run) = latest
            && run.is_usable_by(first).await
        {
            return Ok(ControlFlow::Continue(run));
        }
        let began = Instant::now();
        let (store, (reply, blocked), snapshot) = Box::pin(try_once(client, first)).await?;
        if blocked.is_none() {
            return Ok(ControlFlow::Break(reply));
        }
        let run = EmptyRun { began, store, snapshot };
        let mut latest = self.latest.lock();
        if latest.as_ref().is_none_or(|latest| latest.began < began) {
            *latest = Some(run.clone());
        }
        Ok(ControlFlow::Continue(run))
    }
}

impl EmptyRun {
    /// Whether its database is still attached, and the command's own user has the grants.
    async fn is_usable_by(&self, FirstRun { command, context, .. }: &FirstRun) -> bool {
        let Some(attachment) = self.store.as_deref().map(Store::attachment) else { return true };
        if attachment.has_ended() || !context.user().caller().is_revocable() {
            return !attachment.has_ended();
        }
        let mut reads = Vec::new();
        let mut writes = Vec::new();
        for (name, access) in table::find(&command[0]).expect("the command has run").keys(command) {
            let row = Interval::point(meta_key(name));
            reads.extend(access.reads().then(|| row.clone()));
            writes.push(row);
        }
        attachment.bind(context.user()).authorize_ranges(attachment.id(), &reads, &writes, None).await.is_ok()
    }
}
