//! The commands that concern the connection or the node, and no key.
//!
//! Libraries probe a server before they use it, so these accept what has no visible effect in Redis either. They never
//! report or accept a behaviour that Drover lacks.

mod clients;
mod key_counts;
mod parameters;
mod probes;
mod report;
mod session;
mod slow;

pub(crate) use clients::{client, find_one};
use drover_front::Operation;
pub(crate) use key_counts::KeyCounts;
pub(crate) use parameters::config;
pub(crate) use probes::{acl, latency, module, readonly};
pub(crate) use report::{info, report};
pub(crate) use session::{auth, hello, quit, reset, select};
pub(crate) use slow::slowlog;

use crate::{Args, Client, Db, Error, Reply, Result};

pub(crate) async fn ping(_: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    match args.rest() {
        [] => Ok(Reply::simple("PONG")),
        [message] => Ok(message.clone().into()),
        _ => Err(Error::arity("ping")),
    }
}

pub(crate) async fn echo(_: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(args.next()?.clone().into())
}

/// Never repeats a time. Redis runs one command at a time, so programs use its microseconds as unique ids: a
/// sliding-window limiter counts the requests of one microsecond as one.
pub(crate) async fn time(db: &mut Db<'_>, _: Args<'_>) -> Result<Reply> {
    let now_us = match &db.context.session {
        Some(session) => db.txn.unique_time_us(session).await?,
        None => db.now_ms().unsigned_abs() * 1_000,
    };
    Ok(Reply::array([now_us / 1_000_000, now_us % 1_000_000].map(|part| Reply::bulk(part.to_string()))))
}

/// Never waits: a majority has every acknowledged write, and nothing tracks the other replicas for a client.
pub(crate) async fn wait(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    args.integer()?;
    match args.integer().map_err(|_| Error::new("timeout is not an integer or out of range"))? {
        ..0 => Err(Error::new("timeout is negative")),
        _ => Ok(client.node.host.acknowledging_followers().into()),
    }
}

pub(crate) async fn require(client: &Client, operation: Operation) -> Result<()> {
    Ok(client.session()?.caller().authorize_operation(operation).await?)
}

pub(crate) fn unknown_subcommand(command: &str, subcommand: &[u8]) -> Error {
    Error::new(format_args!("unknown subcommand '{}'. Try {command} HELP.", crate::args::quoted(subcommand)))
}

pub(crate) fn bad_arguments(command: &str, subcommand: &str) -> Error {
    Error::new(format_args!("unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."))
}

fn unsupported(command: &str, subcommand: &str) -> Error {
    Error::new(format_args!("unknown subcommand '{subcommand}'; Drover does not support it. Try {command} HELP."))
}
