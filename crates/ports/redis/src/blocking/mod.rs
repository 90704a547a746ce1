//! Commands that wait for data.
//!
//! A command first runs like any other. If it finds nothing, it [waits](Store::wait) for the metadata rows of its keys,
//! from the snapshot of that run. A timeout, `CLIENT UNBLOCK` or a disconnection ends the wait unless a commit is in
//! flight. Workers that are `idle` share their first runs.

mod idle;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::trace::{self, Phase};
use drover_front::{Session, pause};
use drover_kit::adapter::{Command, Forwardable, Job, Store, Txn};
use drover_types::{Interval, Reason, Timestamp};
use futures::future::{BoxFuture, OptionFuture};
pub(crate) use idle::{Poll, Polls};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::commands::stream::ReadOptions;
use crate::db::Blocked;
use crate::dispatch::{Admission, Wait};
use crate::forward::{self, Unit, Waiter};
use crate::rows::{KeyMeta, Kind, meta_key, meta_keys};
use crate::{Args, Client, Context, Db, Error, Reply, Result, dispatch, redeliver, table};

/// The empty reply for a client that has disconnected. It is distinct from a null, which means a timeout.
const NO_REPLY: Reply = Reply::Many(Vec::new());
const PAUSE: Duration = Duration::from_millis(250);

pub(crate) async fn run(client: &mut Client, command: Vec<Bytes>) -> Result<Reply> {
    let started = Instant::now();
    let poll = client.poll.take().filter(|poll| poll.matches(client.db, &command));
    let reply = loop {
        let result = complete(client, command.clone(), started, poll.as_ref()).await;
        let wait = dispatch::end_step(client, false).filter(|_| Wait::has_stopped(&result));
        let timeout = wait.and_then(|wait| timeout_of(&command).filter(|limit| limit.is_some() || !wait.is_for_disk));
        let Some(timeout) = timeout else { break result? };
        let deadline = timeout.and_then(|timeout| started.checked_add(timeout));
        client.deliveries.settle();
        match pause(client, wait, deadline).await {
            // A null would claim that there is nothing to pop.
            Some(Reply::NullArray) => return Err(Wait::timed_out().into()),
            Some(reply) => break reply,
            None => {}
        }
    };
    if client.has_pinged && command[0].eq_ignore_ascii_case(b"brpop") {
        client.deliveries.note_task(&reply);
    }
    // A client that stops sending while it blocks has given up, although a proxy may still accept the reply. And one
    // whose pipeline gets no last reply may discard the earlier ones.
    let is_killed = client.killed.is_cancelled();
    let has_given_up = client.left.is_cancelled() && !is_killed;
    let is_abandoned = if reply == NO_REPLY { is_killed } else { has_given_up };
    if is_abandoned {
        client.deliveries.abandon_unsent();
    }
    if reply == Reply::NullArray {
        client.poll = poll.or_else(|| Poll::of(client, &command));
    } else if reply == NO_REPLY {
        // The commands behind this one must not run.
        client.killed.cancel();
    }
    Ok(reply)
}

/// Blocks the client briefly, and then until `wait` is over. Returns a reply if the client is [`stopped`] first.
async fn pause(client: &Client, wait: Option<Wait>, deadline: Option<Instant>) -> Option<Reply> {
    let mut stop = pin!(stopped(client, deadline));
    loop {
        tokio::select! {
            reply = &mut stop => return Some(reply),
            () = sleep(PAUSE) => if wait.is_none_or(|wait| wait.is_over(client)) { return None },
        }
    }
}

/// Pauses before a command runs again, and returns whether it should. A job's retry is held even after its client has
/// left, because Sidekiq times out within seconds and then forgets the job. `command` is empty unless it alone can
/// have caused the wait.
pub(crate) async fn pause_to_repeat(client: &mut Client, wait: Option<Wait>, command: &[Bytes]) -> bool {
    if pause(client, wait, None).await.is_none() {
        return true;
    }
    let Some(wait) = wait.filter(|wait| wait.is_retry && client.left.is_cancelled()) else { return false };
    let held = Arc::clone(&client.node.space.held);
    let _blocked = client.blocked();
    // Each occupies a connection, and consumers need those to free space.
    let is_within_limit = Arc::strong_count(&held) <= client.node.host.max_clients() / 8;
    client.held_command = Some(command.to_vec());
    while is_within_limit && tokio::time::timeout(PAUSE, client.killed.cancelled()).await.is_err() {
        if wait.is_over(client) {
            return true;
        }
    }
    false
}

/// How long a command may block, or `None` if it may not.
fn timeout_of(command: &[Bytes]) -> Option<Option<Duration>> {
    match table::find(&command[0])?.name {
        "xreadgroup" => ReadOptions::parse(Args(&command[1..]), true, 0).ok()?.block,
        "blmpop" | "bzmpop" => Args(&command[1..]).timeout().ok(),
        _ => Args(&command[command.len() - 1..]).timeout().ok(),
    }
}

async fn complete(client: &Client, command: Vec<Bytes>, started: Instant, poll: Option<&Arc<Poll>>) -> Result<Reply> {
    let first = FirstRun { command, context: client.context(), left: client.left.clone(), admission: Arc::default() };
    if let Some(poll) = poll
        && let Some(reply) = poll.complete(client, &first, started).await?
    {
        return Ok(reply);
    }
    let (store, (reply, blocked), snapshot) = try_once(client, &first).await?;
    let Some(blocked) = blocked else { return Ok(reply) };
    let deadline = blocked.timeout.and_then(|timeout| started.checked_add(timeout));
    let waiter = BlockedCommand { retry: Retry::new(first.command.clone(), blocked)?, first, poll: None };
    let mut reply = Reply::NullArray;
    let stop = async { reply = stopped(client, deadline).await };
    Ok(wait(client, store, snapshot, waiter, stop).await?.unwrap_or(reply))
}

/// Runs the command once, without waiting. Returns the database if it exists, the result, and the snapshot's timestamp.
async fn try_once(client: &Client, first: &FirstRun) -> Result<(Option<Arc<Store>>, Attempt, Timestamp)> {
    let session = client.session()?;
    let Some(store) = client.node.databases.existing(client.db).await? else {
        let mut txn = Txn::empty(pause::retry(|| session.next_timestamp(None)).await?);
        return Ok((None, first.run(&mut txn).await?, Timestamp::ZERO));
    };
    let (mut reads, writes) = table::resolve(&first.command)?.rows(&first.command);
    let mut first = first.clone();
    first.context.claim = redeliver::claim(client, &store, &first.command).await?;
    reads.extend(first.context.claim.iter().flat_map(|claim| claim.reads()));
    let done = store.run_one(session, Job::new(reads, writes, first)).await?;
    Ok((Some(store), done.output, done.snapshot))
}

async fn wait(
    client: &Client,
    store: Option<Arc<Store>>,
    mut after: Timestamp,
    mut waiter: BlockedCommand,
    stop: impl Future<Output = ()>,
) -> Result<Option<Reply>> {
    let mut stop = pin!(stop);
    // The records that this command has confirmed must not stay stored for as long as it waits.
    client.deliveries.settle();
    let store = match store {
        Some(store) => store,
        None => tokio::select! {
            biased;
            () = &mut stop => return Ok(None),
            store = created(client) => store,
        },
    };
    waiter.first.context.claim = redeliver::claim(client, &store, &waiter.first.command).await?;
    let rows: Vec<_> = waiter.retry.blocked.names.iter().flat_map(|name| meta_keys(name)).collect();
    // Pops compete for elements. Readers of a stream do so only within a group.
    let class = waiter.retry.blocked.read.is_none().then_some(waiter.retry.kind as u8);
    let session = client.session()?;
    loop {
        let waiting = match &waiter.retry.group {
            Some(group) => store.wait_in_group(session, rows.clone(), after, group, waiter.clone()),
            None => store.wait(session, rows.clone(), after, class, waiter.clone()),
        };
        let done = match waiting?.until(&mut stop).await {
            // A waiter runs in an ordinary transaction. Submit the command as a job, which can use the large
            // transaction.
            Err(error) if error.reason == Reason::BatchTooLarge => {
                let (reads, writes) = table::resolve(&waiter.first.command)?.rows(&waiter.first.command);
                store.run_one(session, Job::new(reads, writes, waiter.clone())).await?
            }
            result => return Ok(result?.map(|done| done.output)),
        };
        if done.output.is_some() {
            return Ok(done.output);
        }
        after = done.snapshot;
    }
}

/// Waits for the first write to the client's database.
async fn created(client: &Client) -> Arc<Store> {
    let _span = trace::span(Phase::Blocked);
    let mut changes = client.node.databases.changed();
    loop {
        if let Some((_, store)) = client.node.databases.known().into_iter().find(|(index, _)| *index == client.db) {
            return store;
        }
        changes.changed().await.expect("the node keeps its databases");
    }
}

/// Marks the client as blocked until a timeout, `CLIENT UNBLOCK` or a disconnection, and returns the reply for that
/// event.
async fn stopped(client: &Client, deadline: Option<Instant>) -> Reply {
    let mut blocked = client.blocked();
    let timeout = OptionFuture::from(deadline.map(sleep_until));
    tokio::select! {
        reply = blocked.unblocked() => reply.unwrap_or(Reply::NullArray),
        Some(()) = timeout => Reply::NullArray,
        () = client.left.cancelled() => NO_REPLY,
    }
}

/// The reply of a command's first run and, if it found nothing, what it should wait for instead of sending that reply.
type Attempt = (Reply, Option<Blocked>);

#[derive(Clone)]
struct FirstRun {
    command: Vec<Bytes>,
    context: Context,
    left: CancellationToken,
    admission: Arc<Admission>,
}

impl Command<Attempt> for FirstRun {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Attempt>> {
        Box::pin(async move {
            // Check for a disconnection here, instead of dropping the job's future. A stopping node also cancels
            // `left`, and must still deliver the reply of a commit in flight.
            if self.left.is_cancelled() {
                return Ok((NO_REPLY, None));
            }
            self.admission.begin(&self.context);
            let mut db = Db::new(txn, &self.context);
            let reply = dispatch::call(&mut db, &self.command).await.or_else(Error::into_reply)?;
            self.admission.end(&self.context, db.txn, Some(&reply)).await?;
            Ok((reply, db.blocked))
        })
    }

    /// Only commands that write are forwarded, which excludes `XREAD`.
    fn forwardable(&self) -> Option<&dyn Forwardable> {
        table::resolve(&self.command).is_ok_and(|spec| spec.is_write()).then_some(self)
    }

    fn read_output(&self, output: Bytes) -> Option<Attempt> {
        forward::read_output(&self.context, &self.admission, output)
    }
}

impl Forwardable for FirstRun {
    fn user(&self) -> &Session {
        self.context.user()
    }

    fn encode(&self, _: bool) -> Bytes {
        forward::encode(&self.context, Unit::Single(self.command[..].into()))
    }

    fn is_abandoned(&self) -> bool {
        self.left.is_cancelled()
    }
}

/// A command that waits.
#[derive(Clone)]
struct BlockedCommand {
    first: FirstRun,
    retry: Retry,
    /// If it may have skipped its first run: its poll, and when it started.
    poll: Option<(Arc<Poll>, Instant)>,
}

impl BlockedCommand {
    /// Whether no run has checked its keys since it started. One of them may have had the wrong type all along, which a
    /// [`Retry`] would ignore.
    fn needs_first_run(&self) -> bool {
        self.poll.as_ref().is_some_and(|(poll, started)| !poll.was_empty_after(*started))
    }
}

/// Runs a blocked command again. Unlike the first run, it ignores keys of the wrong type, except in `XREADGROUP`.
#[derive(Clone)]
pub(crate) struct Retry {
    command: Vec<Bytes>,
    blocked: Blocked,
    kind: Kind,
    /// The index of the first key in a pop.
    keys_at: usize,
    /// The group of an `XREADGROUP`.
    group: Option<Bytes>,
}

impl Retry {
    pub fn new(command: Vec<Bytes>, blocked: Blocked) -> Result<Self> {
        let (kind, keys_at) = match table::resolve(&command)?.name {
            "xread" | "xreadgroup" => (Kind::Stream, 0),
            "bzpopmin" | "bzpopmax" => (Kind::SortedSet, 1),
            "bzmpop" => (Kind::SortedSet, 3),
            "blmpop" => (Kind::List, 3),
            _ => (Kind::List, 1),
        };
        let options = (kind == Kind::Stream).then(|| ReadOptions::parse(Args(&command[1..]), true, 0)).transpose()?;
        let group = options.and_then(|options| options.group).map(|(group, _)| group.clone());
        Ok(Self { command, blocked, kind, keys_at, group })
    }

    pub async fn attempt(&self, db: &mut Db<'_>) -> Result<Option<Reply>> {
        let names = &self.blocked.names;
        let metas = db.metas(names).await?;
        if let Some(read) = &self.blocked.read {
            let rows: Vec<_> = names.iter().map(|name| Interval::point(meta_key(name))).collect();
            db.txn.check(&rows, &[]).await?;
            return read.poll(db, names).await;
        }
        let has_kind = |meta: &Option<KeyMeta>| meta.as_ref().is_some_and(|meta| meta.kind() == self.kind);
        if self.group.is_some() {
            if !metas.iter().all(has_kind) {
                return Err(Error::fixed("UNBLOCKED the stream key no longer exists"));
            }
            let reply = dispatch::call(db, &self.command).await?;
            return Ok(db.blocked.take().is_none().then_some(reply));
        }
        let Some(ready) = metas.iter().position(has_kind) else { return Ok(None) };
        // Move the ready key to the front. The pop uses the first key that exists, which might have another type.
        let mut command = self.command.clone();
        command.swap(self.keys_at, self.keys_at + ready);
        dispatch::call(db, &command).await.map(Some)
    }
}

impl Command<Option<Reply>> for BlockedCommand {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Option<Reply>>> {
        Box::pin(async move {
            if self.needs_first_run() {
                return self.first.run(txn).await.map(|(reply, blocked)| blocked.is_none().then_some(reply));
            }
            let FirstRun { context, admission, .. } = &self.first;
            admission.begin(context);
            let reply =
                self.retry.attempt(&mut Db::new(txn, context)).await.or_else(|error| error.into_reply().map(Some))?;
            admission.end(context, txn, reply.as_ref()).await?;
            Ok(reply)
        })
    }

    fn forwardable(&self) -> Option<&dyn Forwardable> {
        self.first.forwardable().filter(|_| !self.needs_first_run()).and(Some(self))
    }

    fn read_output(&self, output: Bytes) -> Option<Option<Reply>> {
        self.first.read_output(output).map(|(reply, _)| Some(reply))
    }
}

impl Forwardable for BlockedCommand {
    fn user(&self) -> &Session {
        self.first.user()
    }

    fn encode(&self, _: bool) -> Bytes {
        let waiter = Waiter { command: self.retry.command.clone(), names: self.retry.blocked.names.clone() };
        forward::encode(&self.first.context, Unit::Retry(waiter))
    }

    fn is_abandoned(&self) -> bool {
        self.first.is_abandoned()
    }
}
