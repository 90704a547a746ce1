//! Scripts: who may run them, and where their sources are.
//!
//! # Model
//!
//! A script's name is the SHA-1 of its source, in lower-case hexadecimal. `SCRIPT LOAD` stores the source in database 0,
//! so that every node finds it. `EVAL` only caches it on its own node: programs that generate scripts would fill the
//! disk, and clients send the source again after `NOSCRIPT`.
//!
//! | row | value |
//! |---|---|
//! | `00 00 's'` name | the source |
//!
//! [`prepare`] does all that must happen once, or outside the client's database. `run` is then an ordinary data command.

mod cache;
pub(crate) mod kill;
mod pool;
mod run;

use bytes::Bytes;
pub(crate) use cache::Scripts;
use drover_front::{Operation, Privilege};
use drover_kit::adapter::Job;
use drover_types::Interval;
pub(crate) use run::{eval, eval_ro, evalsha};
use tokio::time::Instant;

use crate::lua::{Writes, sha1_hex};
use crate::{Args, Client, Error, Reply, Result, server};

const PREFIX: &[u8] = b"\0\0s";
const NAME_BYTES: usize = 40;

/// Checks that the user may run scripts, and turns `EVALSHA` of a known script into `EVAL`. The command itself reports an
/// unknown or invalid script, because that must not abort a `MULTI`. Returns the name that it has replaced.
pub(crate) async fn prepare(client: &Client, command: &mut [Bytes]) -> Result<Option<Bytes>> {
    let [verb, script, ..] = command else { return Ok(None) };
    let is = |name: &str| verb.eq_ignore_ascii_case(name.as_bytes());
    if is("eval") || is("eval_ro") {
        authorize(client, "EVAL").await?;
        remember(&client.node.scripts, script).await;
    } else if is("evalsha") || is("evalsha_ro") {
        authorize(client, "EVALSHA").await?;
        if let Some(source) = find(client, script).await? {
            *verb = if is("evalsha") { "eval" } else { "eval_ro" }.into();
            return Ok(Some(std::mem::replace(script, source)));
        }
    }
    Ok(None)
}

pub(crate) async fn script(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    authorize(client, "SCRIPT").await?;
    match (args.word().unwrap_or_default().as_str(), args.rest()) {
        ("load", [source]) => load(client, source).await,
        ("exists", names @ [_, ..]) => {
            let mut found = Vec::new();
            for name in names {
                found.push(find(client, name).await?.is_some());
            }
            Ok(Reply::array(found))
        }
        ("flush", _) if is_flush_mode(args) => flush(client).await,
        ("flush", _) => Err(Error::new("SCRIPT FLUSH only support SYNC|ASYNC option")),
        ("kill", []) => kill::everywhere(&client.node).await,
        (known @ ("load" | "exists" | "kill"), _) => Err(Error::arity(&format!("script|{known}"))),
        (other, _) => Err(Error::new(format!(
            "unknown subcommand '{other}'. Drover supports SCRIPT LOAD, EXISTS, FLUSH and KILL."
        ))),
    }
}

/// There are never any functions, so `FUNCTION LIST` and `FUNCTION FLUSH` succeed.
pub(crate) async fn function(_: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    if args.flag("list") {
        return Ok(Reply::Array(Vec::new()));
    }
    match args.flag("flush") && is_flush_mode(args) {
        true => Ok(Reply::OK),
        false => Err(Error::new("Drover does not support functions; use EVAL or SCRIPT LOAD")),
    }
}

fn is_flush_mode(mut args: Args<'_>) -> bool {
    matches!(args.word().as_deref(), None | Some("sync" | "async")) && args.is_empty()
}

async fn authorize(client: &Client, command: &'static str) -> Result<()> {
    server::require(client, Operation::new(command, &[Privilege::Script])).await
}

async fn validate(source: Bytes) -> Result<()> {
    let outcome = pool::ORDINARY.acquire().await?.run(move |sandbox| sandbox.validate(&source)).await;
    outcome.map_err(run::aborted)?.map_err(Error::new)
}

/// Caches a valid script. One that is too long is not even hashed.
async fn remember(scripts: &Scripts, source: &Bytes) {
    let Ok(name) = Writes::of(source).map(|_| sha1_hex(source)) else { return };
    if scripts.get(name.as_bytes(), Instant::now()).is_none() && validate(source.clone()).await.is_ok() {
        scripts.insert(name.as_bytes(), source, None);
    }
}

async fn find(client: &Client, name: &[u8]) -> Result<Option<Bytes>> {
    if name.len() != NAME_BYTES {
        return Ok(None);
    }
    let name = name.to_ascii_lowercase();
    let now = Instant::now();
    let scripts = &client.node.scripts;
    if let Some(source) = scripts.get(&name, now) {
        return Ok(Some(source));
    }
    let row = client.node.databases.first().await?.get(client.session()?, row_key(&name)).await?;
    Ok(row.map(|row| row.value).inspect(|source| scripts.insert(&name, source, Some(now))))
}

async fn load(client: &Client, source: &Bytes) -> Result<Reply> {
    validate(source.clone()).await?;
    let name = sha1_hex(source);
    let store = client.node.databases.first().await?;
    let session = client.session()?;
    let key = row_key(name.as_bytes());
    if store.get(session, key.clone()).await?.is_none() {
        let keyspace = store.attachment().id();
        if let Err(error) = session.check_space(keyspace, std::iter::once(&key), 0)
            && !crate::dispatch::admit_script(&client.node, session, keyspace, key.len() + source.len())
        {
            return Err(error.into());
        }
        store.put(session, key, source.clone(), None).await?;
    }
    Ok(Reply::bulk(name))
}

async fn flush(client: &Client) -> Result<Reply> {
    let delete_some = || {
        Job::from_fn(Vec::new(), Vec::new(), |txn| {
            Box::pin(async move {
                let limit = txn.limits().txn_mutations.min(1000);
                let keys = txn.keys(Interval::prefix(PREFIX), limit).await?;
                keys.iter().try_for_each(|key| txn.delete(key.clone())).map(|()| keys.len() == limit)
            })
        })
    };
    let store = client.node.databases.first().await?;
    while store.run_one(client.session()?, delete_some()).await?.output {}
    client.node.scripts.clear();
    Ok(Reply::OK)
}

fn row_key(name: &[u8]) -> Bytes {
    [PREFIX, name].concat().into()
}
