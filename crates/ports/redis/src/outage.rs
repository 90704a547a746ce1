//! Decides whether a [temporary](crate::Error::is_temporary) failure closes the connection, or answers `LOADING`.
//!
//! Libraries are written for an outage of Redis, where connections break, and then data commands get `LOADING` until
//! the server has read its files. A reply is preferable, because it says that the command had no effect. But some
//! libraries never see that reply to certain commands, and recover only from a closed connection there:
//!
//! | Command | After an error reply |
//! |---|---|
//! | `AUTH`, `HELLO`, `INFO` | ioredis rejects every command that waits for the connection |
//! | `SENTINEL`, `ROLE` | redis-rb does not ask the next sentinel |
//! | `SUBSCRIBE` | ioredis stays connected without the subscription that it meant to restore |
//! | A script | BullMQ records a job as failed, although only the report of its success failed |
//!
//! After either, redis-py sends a whole pipeline again. Only an outage may make it repeat a write, so contention and
//! overload answer `BUSY` in a [`Pipeline`] whose other commands may take effect.

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::table::{self, Flag};

/// A pipeline has ended once its client has sent no commands together for this long. The protocol does not mark the
/// end, and a long pipeline arrives in parts.
const PIPELINE_GAP: Duration = Duration::from_secs(1);
/// A command that fails for this long has met an outage of its group.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The commands that a client is sending together, outside a transaction.
#[derive(Default)]
pub(crate) struct Pipeline {
    pub has_written: bool,
    /// Whether further input had arrived when the latest command ended.
    has_more: bool,
    /// When the node ran out of its commands.
    drained_at: Option<Instant>,
    failing_since: Option<Instant>,
}

impl Pipeline {
    /// Takes note that commands have arrived.
    pub fn receive(&mut self) {
        if self.drained_at.is_some_and(|at| at.elapsed() > PIPELINE_GAP) {
            *self = Self::default();
        }
    }

    /// Whether to run a failed command again, instead of closing the connection.
    pub fn should_retry(&mut self) -> bool {
        self.has_written && self.failing_since.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT
    }

    /// Takes note that `count` commands have run together, and whether further input had arrived by then.
    pub fn advance(&mut self, count: usize, has_more: bool, has_written: impl FnOnce() -> bool) {
        self.failing_since.take_if(|_| count > 0);
        if count > 1 || has_more || self.has_more {
            self.has_written = self.has_written || has_written();
            self.has_more = has_more;
            self.drained_at = (!has_more).then(Instant::now);
        }
    }
}

/// Whether a temporary failure of `command` closes its connection.
pub(crate) fn closes(command: &[Bytes]) -> bool {
    let Some(spec) = command.first().and_then(|name| table::find(name)) else { return false };
    let is = |subcommand: &[u8]| command.get(1).is_some_and(|word| word.eq_ignore_ascii_case(subcommand));
    match spec.name {
        // An operator sends these two, and needs the cause.
        "sentinel" => !is(b"failover") && !is(b"ckquorum"),
        "auth" | "hello" | "info" | "role" | "subscribe" | "psubscribe" | "ssubscribe" => true,
        _ => spec.has(Flag::Script),
    }
}
