//! `MULTI`, `EXEC` and `WATCH`.
//!
//! The connection queues commands, and `exec` runs them as one job. `watch` records a timestamp for each key, and the job
//! first checks that no such key has changed since.
//!
//! As in Redis, a command that fails does not undo the others. A denial, a limit or a failure of the cluster discards the
//! whole transaction.

mod exec;
mod watch;

use bytes::Bytes;
use drover_front::budget::SMALL_BYTES;
use drover_front::trace::{self, RequestResult};
use drover_front::{Memory, Received};
pub(crate) use exec::{Transaction, exec};
use watch::Watches;
pub(crate) use watch::{unwatch, watch};

use crate::args::parse_integer;
use crate::table::{Flag, Spec};
use crate::{Args, Client, Error, Reply, Result};

/// The most memory for one connection's queued commands and watched keys.
const MAX_BYTES: usize = 64 << 20;
/// The memory of an argument besides its bytes.
const WORD_BYTES: usize = 64;

type Queued = (&'static Spec, Vec<Bytes>);

/// The transaction that a connection is building.
#[derive(Default)]
pub(crate) struct Multi {
    /// `Some` after `MULTI`.
    queue: Option<Vec<Queued>>,
    /// Whether a command could not be queued.
    has_failed: bool,
    watches: Watches,
    bytes: usize,
    /// One charge for all of `bytes`, so that a large transaction does not use the budget of small requests.
    charge: Option<(Received, usize)>,
}

impl Multi {
    /// The number of queued commands, after `MULTI`.
    pub fn queued(&self) -> Option<usize> {
        self.queue.as_ref().map(Vec::len)
    }

    /// Whether the transaction holds part of the node's memory budget.
    pub fn holds_memory(&self) -> bool {
        self.charge.is_some()
    }

    /// Records that `command` was refused before it could be queued or run, and returns the error for the client.
    pub fn refuse(&mut self, command: &[Bytes], error: Error) -> Error {
        if command.first().is_some_and(|name| name.eq_ignore_ascii_case(b"exec")) {
            *self = Self::default();
            return discarded(error);
        }
        if self.queue.is_some() {
            *self = Self { queue: Some(Vec::new()), has_failed: true, ..Self::default() };
        }
        error
    }

    /// Charges the memory of `words`. After an error nothing is charged, so the caller must free what it holds.
    fn hold(&mut self, memory: &Memory, words: &[Bytes]) -> Result<()> {
        self.bytes += words.iter().map(|word| WORD_BYTES + word.len()).sum::<usize>();
        if self.bytes <= self.charge.as_ref().map_or(SMALL_BYTES, |(_, charged)| *charged) {
            return Ok(());
        }
        self.charge = None;
        if self.bytes > MAX_BYTES {
            let limit = MAX_BYTES >> 20;
            return Err(Error::new(format!("the transaction exceeds {limit} MiB; nothing was changed; split it")));
        }
        let charged = (self.bytes + self.bytes / 8).min(MAX_BYTES);
        self.charge = Some((memory.receive(charged)?, charged));
        Ok(())
    }
}

pub(crate) async fn multi(client: &mut Client, _: Args<'_>) -> Result<Reply> {
    if client.multi.queue.is_some() {
        return Err(Error::new("MULTI calls can not be nested"));
    }
    client.multi.queue = Some(Vec::new());
    Ok(Reply::OK)
}

pub(crate) async fn discard(client: &mut Client, _: Args<'_>) -> Result<Reply> {
    client.multi.queued().ok_or(Error::fixed("ERR DISCARD without MULTI"))?;
    client.multi = Multi::default();
    Ok(Reply::OK)
}

/// Queues a command after `MULTI`.
pub(crate) fn enqueue(client: &mut Client, spec: &'static Spec, command: &[Bytes]) -> Result<Reply> {
    let memory = client.session()?.memory().clone();
    let multi = &mut client.multi;
    // A transaction stays in one database.
    if spec.has(Flag::NoMulti) || spec.name == "select" && parse_integer(&command[1]) != Some(client.db.into()) {
        return Err(multi.refuse(command, Error::NOT_IN_TRANSACTION));
    }
    if !multi.has_failed {
        multi.hold(&memory, command).map_err(|error| multi.refuse(command, error))?;
        // A slice would keep the connection's whole read buffer alive.
        let copy = command.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        multi.queue.get_or_insert_default().push((spec, copy));
    }
    Ok(Reply::simple("QUEUED"))
}

/// Wraps the error of an `EXEC` that had no effect in `EXECABORT`. A temporary failure keeps its code, because
/// libraries take `EXECABORT` for a mistake of the program, and do not retry it.
fn discarded(cause: Error) -> Error {
    if cause.result() == RequestResult::ServerError {
        trace::blame_server();
    }
    match Reply::from(cause.clone()) {
        Reply::Error(line) if !cause.is_unknown() && !cause.is_temporary() => {
            let line = String::from_utf8_lossy(line.strip_prefix(b"ERR ").unwrap_or(&line));
            Error::coded("EXECABORT", format_args!("Transaction discarded because of: {line}"))
        }
        _ => cause,
    }
}
