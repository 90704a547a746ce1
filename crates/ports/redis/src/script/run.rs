//! `EVAL` and its variants, as functions of a transaction.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::Reason;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::pool::{self, LARGE_HEAP_BYTES};
use crate::commands::stream::ReadOptions;
use crate::lua::{Abort, Sandbox, Writes};
use crate::{Args, Db, Error, Reply, Result, dispatch, server, table};

/// The wall-clock limit of a script. It covers what the CPU limit cannot: waits for reads, and steps that the sandbox
/// cannot interrupt.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// The wall-clock limit of a large script, as a multiple of its CPU limit.
const LARGE_TIME_FACTOR: u32 = 4;
/// A script restarts in the large transaction once it has run for this long and exceeded `MANY_COMMANDS`. With fewer
/// commands, the cause is slow reads and not its size.
const LONG_RUN: Duration = Duration::from_secs(2);
const MANY_COMMANDS: usize = 100;

pub(crate) async fn eval(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    run(db, args, false).await
}

pub(crate) async fn eval_ro(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    run(db, args, true).await
}

/// Reports an unknown script. [`prepare`](super::prepare) has already turned the call of any known one into `EVAL`.
pub(crate) async fn evalsha(_: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    parse(args).and(Err(Error::fixed("NOSCRIPT No matching script. Please use EVAL.")))
}

/// Returns the script, `KEYS` and `ARGV`.
fn parse(mut args: Args<'_>) -> Result<(Bytes, Vec<Bytes>, Vec<Bytes>)> {
    let script = args.next()?.clone();
    let count = args.integer()?.try_into().map_err(|_| Error::new("Number of keys can't be negative"))?;
    let keys = args.take(count).map_err(|_| Error::new("Number of keys can't be greater than number of args"))?;
    Ok((script, keys.to_vec(), args.to_vec()))
}

/// Runs a script. An error that it raises is returned as an `Ok` reply, so that its earlier writes commit, as in Redis.
async fn run(db: &mut Db<'_>, args: Args<'_>, read_only: bool) -> Result<Reply> {
    let (source, keys, args) = parse(args)?;
    let read_only = match Writes::of(&source).map_err(Error::new)? {
        Writes::Allowed if read_only => {
            return Err(Error::new("Can not execute a script with write flag using *_ro command."));
        }
        writes => read_only || writes == Writes::Forbidden,
    };
    if !read_only {
        db.txn.postpone_expiries();
    }
    let node = db.context.node.as_ref().filter(|_| db.txn.is_large());
    let large_cpu = node.map(|node| node.config.lua.time_limit);
    let (pool, limit) = large_cpu.map_or((&pool::ORDINARY, TIME_LIMIT), |cpu| (&pool::LARGE, cpu * LARGE_TIME_FACTOR));
    let deadline = Instant::now() + limit;
    let is_large = large_cpu.is_some();
    let worker = timeout_at(deadline, pool.acquire()).await.map_err(|_| timed_out(limit, is_large))??;
    // The script's thread borrows the transaction, which saves two thread switches for each command. This
    // future is only ever dropped together with its transaction, as when the runtime stops.
    let lent = Arc::new(Mutex::new(std::mem::take(db.txn)));
    let txn = Arc::clone(&lent);
    let context = db.context.clone();
    let runtime = Handle::current();
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let work = worker.run(move |sandbox| {
        let started = Instant::now();
        let mut commands = 0;
        let mut failure = None;
        let mut time = None;
        let mut host = |command: &[Bytes], resp3| {
            let mut txn = txn.blocking_lock();
            let now = Instant::now();
            let mut db = Db::new(&mut txn, &context);
            db.resp3 = resp3;
            commands += 1;
            let result = if now >= deadline {
                Err(timed_out(limit, is_large))
            } else if !is_large && commands > MANY_COMMANDS && now - started > LONG_RUN {
                Err(outgrown())
            } else {
                runtime.block_on(dropped.run_until_cancelled(call(&mut db, command, read_only, &mut time)))?
            };
            result.or_else(Error::into_reply).map_err(|error| failure = Some(error)).ok()
        };
        let mut run = |sandbox: &mut Sandbox| sandbox.run(&source, &keys, &args, &mut host);
        let reply = match large_cpu {
            Some(cpu_limit) => pool::with_large_sandbox(cpu_limit, run),
            None => run(sandbox),
        };
        reply.map_err(|abort| match (abort, failure) {
            (Abort::Time(_) | Abort::Memory, None) if !is_large => outgrown(),
            (abort @ Abort::Killed, _) | (abort, None) => aborted(abort),
            (_, Some(failure)) => failure.into(),
        })
    });
    // On a busy machine, a script can run out of time before its CPU limit. Unless it is waiting for a command, it then
    // needs the large transaction just the same.
    let overdue = |_| Err(if !is_large && lent.try_lock().is_ok() { outgrown() } else { timed_out(limit, is_large) });
    let reply = timeout_at(deadline, work).await.unwrap_or_else(overdue);
    // This waits for a command in progress. After the deadline, no other starts.
    *db.txn = std::mem::take(&mut *lent.lock().await);
    reply
}

/// Runs one of a script's commands. `time` keeps the reply of its first `TIME`, because the clock stops during a script.
async fn call(db: &mut Db<'_>, command: &[Bytes], read_only: bool, time: &mut Option<Reply>) -> Result<Reply> {
    match (check(command, read_only)?, &db.context.node) {
        ("time", _) => {
            let reply = if let Some(reply) = time.take() { reply } else { server::time(db, Args(&[])).await? };
            return Ok(time.insert(reply).clone());
        }
        ("info", Some(node)) => return server::report(node, db.context.user(), false, Args(&command[1..])).await,
        ("select", Some(node)) => {
            let current = db.context.database.or_else(|| node.databases.index_of(db.txn.keyspace()?));
            let stays = current.map(i64::from) == Some(Args(&command[1..]).integer()?);
            return if stays { Ok(Reply::OK) } else { Err(unsupported("SELECT of another database in scripts")) };
        }
        _ => {}
    }
    // The savepoint frees the reply's memory, which the sandbox counts from here on.
    let savepoint = db.txn.savepoint();
    let result = dispatch::call(db, command).await;
    db.txn.release(savepoint);
    result
}

/// Returns the command's name if a script may call it.
fn check(command: &[Bytes], read_only: bool) -> Result<&'static str> {
    let blocks = || ReadOptions::parse(Args(&command[1..]), true, 0).is_ok_and(|options| options.block.is_some());
    Err(Error::new(match table::find(&command[0]) {
        None => match table::unsupported_feature(&command[0]) {
            Some(feature) => return Err(unsupported(feature)),
            None => "Unknown Redis command called from script",
        },
        Some(spec) if ["flushdb", "flushall"].contains(&spec.name) => {
            return Err(unsupported(&format!("{} in scripts", spec.name.to_uppercase())));
        }
        Some(spec) if !spec.accepts(command.len()) => "Wrong number of args calling Redis command from script",
        Some(spec) if !spec.is_allowed_in_scripts() => "This Redis command is not allowed from script",
        Some(spec) if read_only && (spec.is_write() || spec.name == "publish") => {
            "Write commands are not allowed from read-only scripts."
        }
        Some(spec) if spec.name.starts_with("xread") && blocks() => {
            let name = command[0].escape_ascii();
            return Err(Error::new(format!("{name} command is not allowed with BLOCK option from scripts")));
        }
        Some(spec) => return Ok(spec.name),
    }))
}

/// The error for a command that scripts may use only in Redis. It is fatal, which rolls the script back, because its
/// author did not expect it to stop here.
fn unsupported(feature: &str) -> Error {
    Error::fatal(format!(
        "This Redis command is not allowed from script, because Drover does not support {feature}; nothing was changed"
    ))
}

pub(super) fn aborted(abort: Abort) -> Error {
    Error::fatal(match abort {
        Abort::Killed => format!("{abort}; nothing was changed"),
        Abort::Time(_) => format!("{abort}; nothing was changed; do less in one call, or raise lua.time_limit_ms"),
        Abort::Memory => format!(
            "the script needs more than {} MiB of memory, or half as much for one result; nothing was changed; do less in \
             one call",
            LARGE_HEAP_BYTES >> 20
        ),
        _ => format!("{abort}; nothing was changed; do less in one call"),
    })
}

/// The adapter runs a job with this error again, in the large transaction.
fn outgrown() -> Error {
    drover_types::Error::definite(Reason::BatchTooLarge, "the script needs a large transaction; nothing was changed")
        .into()
}

/// The error for a script that exceeded its wall-clock limit. For a large script the reason is not `Timeout`, which
/// would invite a retry.
fn timed_out(limit: Duration, is_large: bool) -> Error {
    let reason = if is_large { Reason::FailedPrecondition } else { Reason::Timeout };
    let message = format!("the script did not finish in {limit:?}; nothing was changed; retry, or do less in one call");
    drover_types::Error::definite(reason, message).into()
}
