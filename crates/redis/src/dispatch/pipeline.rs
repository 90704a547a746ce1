//! Runs consecutive data commands of one connection with one commit.

use std::collections::VecDeque;

use bytes::Bytes;
use drover_adapter::node::Store;
use drover_kv::Reason;
use futures::future::BoxFuture;

use super::work::{self, Abandonment, Work};
use crate::error::denied;
use crate::forward::{Unit, Words};
use crate::rows::{decode_string, encode_string, is_long, meta_key};
use crate::table::{self, Flag, Function, Spec};
use crate::{Client, Db, Reply, Result, redeliver, script};

/// The most commands that are submitted together. One batch runs no more than this.
const MAX_COMMANDS: usize = 1024;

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
        if followers.is_empty()
            && let Some(reply) = run_natively(client, &store, &first).await?
        {
            return Ok(vec![Ok(reply)]);
        }
        let mut jobs = Vec::with_capacity(1 + followers.len());
        for single in [first].into_iter().chain(followers) {
            let claim = redeliver::claim(client, &store, &single.command).await?;
            jobs.push(work::job(client, single, claim));
        }
        let (results, longest) = store.run_timed(client.session()?, jobs).await;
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

/// Runs a plain `GET` or `SET` as one request. Returns `None` for other commands.
async fn run_natively(client: &Client, store: &Store, single: &Single) -> Result<Option<Reply>> {
    match (single.spec.name, &single.command[1..]) {
        (_, [name, ..]) if is_long(name) => Ok(None),
        ("get", [name]) => {
            match store.get(client.session()?, meta_key(name)).await.map_err(denied("read", "the key", name)) {
                // Fall back to a transaction, which treats an oversized key as absent.
                Err(error) if error.reason == Reason::KeyTooLarge => Ok(None),
                Ok(Some(row)) if row.is_postponed() => Ok(None),
                // A paged string also falls back to a transaction.
                row => row?.map_or(Ok(Some(Reply::Null)), |row| Ok(decode_string(row.value)?.map(Reply::Bulk))),
            }
        }
        ("set", [name, value]) => {
            let abandonment = Abandonment::of(client);
            let written = tokio::select! {
                biased;
                written = store.put(client.session()?, meta_key(name), encode_string(value), None) => written,
                () = abandonment.happened() => Err(drover_kv::node::Error::unknown(Reason::TimeoutIndefinite, "the client left")),
            };
            match written {
                // Fall back to a transaction, where `space` may admit the write as that of a queue's consumer.
                Err(error) if error.reason == Reason::DiskFull && !error.is_unknown() => Ok(None),
                result => Ok(result.map(|()| Some(Reply::OK)).map_err(denied("write", "the key", name))?),
            }
        }
        _ => Ok(None),
    }
}
