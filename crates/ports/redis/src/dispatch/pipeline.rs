//! Runs consecutive data commands of one connection together, usually with one commit.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::{Overwrite, Store};
use drover_types::Reason;
use futures::future::BoxFuture;

use super::work::{self, Abandonment, Work};
use crate::commands::string::as_overwrite;
use crate::error::denied;
use crate::forward::{Unit, Words};
use crate::rows::{decode_string, is_long, meta_key};
use crate::table::{self, Flag, Function, Spec};
use crate::{Client, Db, Error, Reply, Result, redeliver, script};

/// The most commands that are submitted together. One batch runs no more than this.
const MAX_COMMANDS: usize = 1024;
/// The most bytes of pipelined `SET`s that bypass the batches, which charge their copies to the memory budget.
const MAX_OVERWRITE_BYTES: usize = 256 << 10;

struct Single {
    spec: &'static Spec,
    command: Vec<Bytes>,
    /// The SHA-1 that the client sent with `EVALSHA`, which `command` has replaced with the source.
    script_name: Option<Bytes>,
}

impl Single {
    async fn prepare(client: &Client, spec: &'static Spec, mut command: Vec<Bytes>) -> Result<Self> {
        let script_name =
            if spec.has(Flag::Script) { Box::pin(script::prepare(client, &mut command)).await? } else { None };
        Ok(Self { spec, command, script_name })
    }
}

impl Work for Single {
    fn rows(&self) -> (Vec<Bytes>, Vec<Bytes>) {
        self.spec.rows(&self.command)
    }

    fn run<'a>(&'a self, db: &'a mut Db<'_>) -> BoxFuture<'a, Result<Reply>> {
        super::call(db, &self.command)
    }

    fn has(&self, flag: Flag) -> bool {
        self.spec.has(flag)
    }

    fn unit(&self, is_self_contained: bool) -> Unit {
        let mut command = Words::from(&self.command[..]);
        match self.script_name.clone() {
            Some(name) if !is_self_contained => {
                command.words[1] = name;
                Unit::NamedScript(command)
            }
            script_name => Unit::Single(Words { script_name, ..command }),
        }
    }
}

pub(super) fn takes(spec: &Spec) -> bool {
    matches!(spec.function, Function::Data(_)) && !spec.has(Flag::Local) && !spec.has(Flag::Blocking)
}

/// Runs `command` and some of those at the front of `queue`.
pub(super) async fn run(
    client: &Client,
    spec: &'static Spec,
    command: Vec<Bytes>,
    queue: &VecDeque<Vec<Bytes>>,
) -> Vec<Result<Reply>> {
    let results = async {
        let first = Single::prepare(client, spec, command).await?;
        let Some(store) = client.node.databases.existing(client.db).await? else {
            return Ok(vec![Box::pin(work::run(client, None, first)).await]);
        };
        let followers = if spec.has(Flag::Scans) { Vec::new() } else { followers(client, queue).await };
        let is_observed = [&first].into_iter().chain(&followers).any(|single| work::is_observed(client, single));
        if followers.is_empty()
            && !is_observed
            && let Some(reply) = get_natively(client, &store, &first).await?
        {
            return Ok(vec![Ok(reply)]);
        }
        if let Some(rows) = overwrites(&first, &followers)
            && !is_observed
            && client.node.notifications.active(&client.node).await.is_none()
            && let Some(results) = overwrite(client, &store, &first, &rows).await?
        {
            return Ok(results);
        }
        let mut jobs = Vec::with_capacity(1 + followers.len());
        for single in [first].into_iter().chain(followers) {
            let claim = redeliver::claim(client, &store, &single.command).await?;
            jobs.push(work::job(client, single, claim));
        }
        let submitted = jobs.len();
        let (results, longest) = store.run_timed(client.session()?, jobs).await;
        if let Some(observer) = &client.tracking.observer {
            observer.step.lock().is_uncertain = results.len() < submitted;
        }
        if let Some(command) = longest.checked_sub(1).and_then(|index| queue.get(index))
            && let Ok(spec) = table::resolve(command)
        {
            super::describe(spec, command);
        }
        Ok(results.into_iter().map(|done| Ok(done?.output)).collect())
    };
    results.await.unwrap_or_else(|error| vec![Err(error)])
}

/// The leading commands that can join a pipeline. One that fails here gets its error in the next step.
async fn followers(client: &Client, queue: &VecDeque<Vec<Bytes>>) -> Vec<Single> {
    let mut followers = Vec::new();
    for command in queue.iter().take(MAX_COMMANDS - 1) {
        let Some(spec) = table::resolve(command).ok().filter(|spec| takes(spec) && !spec.has(Flag::Scans)) else {
            break;
        };
        let Ok(single) = Single::prepare(client, spec, command.clone()).await else { break };
        followers.push(single);
    }
    followers
}

/// Runs a `GET` as one request. Returns `None` for other commands.
async fn get_natively(client: &Client, store: &Store, single: &Single) -> Result<Option<Reply>> {
    let name = match (single.spec.name, &single.command[1..]) {
        ("get", [name]) if !is_long(name) => name,
        _ => return Ok(None),
    };
    match store.get(client.session()?, meta_key(name)).await.map_err(denied("read", "the key", name)) {
        // Fall back to a transaction, which treats an oversized key as absent.
        Err(error) if error.reason == Reason::KeyTooLarge => Ok(None),
        Ok(Some(row)) if row.is_postponed() => Ok(None),
        // A paged string also falls back to a transaction.
        row => row?.map_or(Ok(Some(Reply::Null)), |row| Ok(decode_string(row.value)?.map(Reply::Bulk))),
    }
}

/// The row of each command, if all of them only overwrite one.
fn overwrites(first: &Single, followers: &[Single]) -> Option<Vec<Overwrite>> {
    if followers.iter().flat_map(|single| &single.command).map(Bytes::len).sum::<usize>() > MAX_OVERWRITE_BYTES {
        return None;
    }
    [first].into_iter().chain(followers).map(|single| as_overwrite(single.spec.name, &single.command[1..])).collect()
}

/// Writes `rows`. Returns `None` if their commands must run as jobs instead.
async fn overwrite(
    client: &Client,
    store: &Arc<Store>,
    first: &Single,
    rows: &[Overwrite],
) -> Result<Option<Vec<Result<Reply>>>> {
    let abandonment = Abandonment::of(client);
    let written = tokio::select! {
        biased;
        written = store.overwrite(client.session()?, rows) => written,
        () = abandonment.happened() => Err(drover_types::Error::unknown(Reason::TimeoutIndefinite, "the client left")),
    };
    match written.map_err(denied("write", "the key", &first.command[1])).map_err(Error::from) {
        Ok(is_written) => Ok(is_written.then(|| vec![Ok(Reply::OK); rows.len()])),
        Err(error) if error.is_unknown() || error.is_temporary() => Ok(Some(vec![Err(error); rows.len()])),
        // As jobs, only the commands that caused the refusal fail, and `space` may admit those of a queue's consumer.
        Err(Error::Cluster(error)) if rows.len() > 1 || error.reason == Reason::DiskFull => Ok(None),
        Err(error) => Err(error),
    }
}
