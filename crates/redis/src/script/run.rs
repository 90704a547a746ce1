//! `EVAL` and its variants, as functions of a transaction.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_kv::Reason;
use drover_lua::{Abort, Writes};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::pool::Worker;
use crate::{Args, Db, Error, Reply, Result, dispatch, table};

/// Ends a script that mostly waits for reads, or is in a long step that the sandbox cannot interrupt.
const TIME_LIMIT: Duration = Duration::from_secs(10);

pub(crate) async fn eval(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    run(db, args, false).await
}

pub(crate) async fn eval_ro(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    run(db, args, true).await
}

/// [`prepare`](super::prepare) turns the call of every known script into `EVAL`.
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

/// An error that the script raises is an `Ok`, so that its earlier writes stay.
async fn run(db: &mut Db<'_>, args: Args<'_>, read_only: bool) -> Result<Reply> {
    let (source, keys, args) = parse(args)?;
    let read_only = match Writes::of(&source).map_err(Error::new)? {
        Writes::Allowed if read_only => {
            return Err(Error::new("Can not execute a script with write flag using *_ro command."));
        }
        writes => read_only || writes == Writes::Forbidden,
    };
    let deadline = Instant::now() + TIME_LIMIT;
    let worker = timeout_at(deadline, Worker::acquire()).await.map_err(|_| timed_out())??;
    // The script's thread borrows the transaction, which saves two thread switches for each command. This
    // future is only ever dropped together with its transaction, as when the runtime stops.
    let lent = Arc::new(Mutex::new(std::mem::take(db.txn)));
    let (txn, context, runtime) = (Arc::clone(&lent), db.context.clone(), Handle::current());
    let dropped = CancellationToken::new();
    let _guard = dropped.clone().drop_guard();
    let work = worker.run(move |sandbox| {
        let mut failure = None;
        let reply = sandbox.run(&source, &keys, &args, &mut |command, resp3| {
            let mut txn = txn.blocking_lock();
            let mut db = Db::new(&mut txn, &context);
            db.resp3 = resp3;
            let result = runtime.block_on(dropped.run_until_cancelled(call(&mut db, command, read_only, deadline)))?;
            result.or_else(Error::into_reply).map_err(|error| failure = Some(error)).ok()
        });
        reply.map_err(|abort| failure.map_or_else(|| aborted(abort), Error::from))
    });
    let reply = timeout_at(deadline, work).await.unwrap_or_else(|_| Err(timed_out()));
    // This waits for a command in progress. After the deadline, no other starts.
    *db.txn = std::mem::take(&mut *lent.lock().await);
    reply
}

async fn call(db: &mut Db<'_>, command: &[Bytes], read_only: bool, deadline: Instant) -> Result<Reply> {
    if Instant::now() >= deadline {
        return Err(timed_out());
    }
    check(command, read_only)?;
    // The savepoint frees the reply's memory, which the sandbox counts from here on.
    let savepoint = db.txn.savepoint();
    let result = dispatch::call(db, command).await;
    db.txn.release(savepoint);
    result
}

fn check(command: &[Bytes], read_only: bool) -> Result<()> {
    let mut options = command.iter().take_while(|word| !word.eq_ignore_ascii_case(b"streams"));
    Err(Error::new(match table::find(&command[0]) {
        None => match table::unsupported_feature(&command[0]) {
            Some(feature) => return Err(unsupported(feature)),
            None => "Unknown Redis command called from script",
        },
        Some(spec) if ["select", "flushdb", "flushall", "info"].contains(&spec.name) => {
            return Err(unsupported(&format!("{} in scripts", spec.name.to_uppercase())));
        }
        Some(spec) if !spec.accepts(command.len()) => "Wrong number of args calling Redis command from script",
        Some(spec) if !spec.is_allowed_in_scripts() => "This Redis command is not allowed from script",
        Some(spec) if read_only && (spec.is_write() || spec.name == "publish") => {
            "Write commands are not allowed from read-only scripts."
        }
        Some(spec) if spec.name == "xread" && options.any(|word| word.eq_ignore_ascii_case(b"block")) => {
            let name = command[0].escape_ascii();
            return Err(Error::new(format!("{name} command is not allowed with BLOCK option from scripts")));
        }
        Some(_) => return Ok(()),
    }))
}

/// The command works in Redis, so the script is not prepared to stop halfway.
fn unsupported(feature: &str) -> Error {
    Error::fatal(format!(
        "This Redis command is not allowed from script, because Drover does not support {feature}; nothing was changed"
    ))
}

pub(super) fn aborted(abort: Abort) -> Error {
    Error::fatal(format!("{abort}; nothing was changed; do less in one call"))
}

fn timed_out() -> Error {
    let message =
        format!("the script did not finish in {TIME_LIMIT:?}; nothing was changed; retry, or do less in one call");
    drover_kv::Error::definite(Reason::Timeout, message).into()
}
