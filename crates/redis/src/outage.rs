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

use bytes::Bytes;

use crate::table::{self, Flag};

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
