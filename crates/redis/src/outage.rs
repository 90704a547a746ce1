//! Decides whether a [temporary](Error::is_temporary) failure closes the connection, instead of answering `LOADING`.
//!
//! Libraries are written for an outage of Redis, where connections break, and then data commands get `LOADING` until
//! the server has read its files. A reply is preferable, because it says that the command had no effect. But some
//! commands never get that reply from Redis, and libraries recover only from a closed connection there:
//!
//! | Command | After an error reply |
//! |---|---|
//! | `AUTH`, `HELLO`, `INFO` | ioredis rejects every command that waits for the connection |
//! | `SENTINEL`, `ROLE` | redis-rb does not ask the next sentinel |
//! | `SUBSCRIBE` | ioredis stays connected without the subscription that it meant to restore |
//! | A script | BullMQ records a job as failed, although only the report of its success failed |

use bytes::Bytes;
use drover_kv::Reason;

use crate::Error;
use crate::table::{self, Flag};

/// What a library uses a command for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Purpose {
    /// Finding a node, or preparing a connection.
    Setup,
    Script,
    Other,
}

impl Purpose {
    pub fn of(command: &[Bytes]) -> Self {
        let Some(spec) = command.first().and_then(|name| table::find(name)) else { return Self::Other };
        let is = |subcommand: &[u8]| command.get(1).is_some_and(|word| word.eq_ignore_ascii_case(subcommand));
        match spec.name {
            // An operator sends these, and needs the cause.
            "sentinel" if is(b"failover") || is(b"ckquorum") => Self::Other,
            "auth" | "hello" | "info" | "sentinel" | "role" | "subscribe" | "psubscribe" | "ssubscribe" => Self::Setup,
            _ if spec.has(Flag::Script) => Self::Script,
            _ => Self::Other,
        }
    }

    /// Whether `error` closes the connection of a node that does or does not reach its cluster.
    pub fn closes_on(self, error: &Error, has_contact: bool) -> bool {
        use Reason::{NotLeader, ReplicaStopped, ShuttingDown, Unavailable};
        error.is_temporary()
            && match (self, error) {
                (Self::Other, _) => false,
                // A timeout or a conflict on a healthy node may be the script's own fault. It needs a reply, or else
                // ioredis would resend it forever.
                (Self::Script, Error::Cluster(error)) if has_contact => {
                    matches!(error.reason, Unavailable | NotLeader | ReplicaStopped | ShuttingDown)
                }
                (Self::Setup | Self::Script, _) => true,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outage_closes_the_connection_of_a_script() {
        for (reason, has_contact, closes) in [
            (Reason::Timeout, true, false),
            (Reason::TxnConflict, true, false),
            (Reason::ShuttingDown, true, true),
            (Reason::Timeout, false, true),
            (Reason::DiskFull, false, false),
        ] {
            let error = Error::from(drover_kv::node::Error::definite(reason, ""));
            assert_eq!(Purpose::Script.closes_on(&error, has_contact), closes, "{reason}");
        }
    }
}
