//! Runs commands on the node that leads their rows (`docs/internals/design/0033-forwarding.md`).
//!
//! # Model
//!
//! The *origin* is the node to which the client is connected. It picks one of a pipeline's declared rows as the
//! *anchor*, and sends the pipelines of an anchor together to its leader, the *executor*. There the request is one job,
//! which joins the batches of that node.
//!
//! ```text
//! origin ─── sender ─── exchange ═══▶ executor ─── batch
//! chooses    gathers        │            │
//!                           └reply record┘    a row that keeps the outputs, or fences the request
//! ```
//!
//! If the executor cannot finish a command, for whatever reason, it *returns* the command without effect, and the
//! origin runs it itself. Errors, full disks and the large transaction thus need no messages.
//!
//! # Invariants
//!
//! - A request is sent at most once, and takes effect in at most one transaction, which writes its reply record.
//! - The origin runs or resends a command only once the response or the reply record shows that it can never take
//!   effect.
//! - An executor never forwards. If it has lost the leadership, it still runs the commands correctly, only more slowly.

mod exchange;
mod executor;
mod messages;
mod origin;
mod reply_record;
mod sender;

use bytes::Bytes;
use drover_front::Session;
use drover_types::{Error, Reason};
pub(crate) use exchange::Outgoing;
pub(crate) use messages::Outcome;
pub(crate) use origin::Origin;
pub(crate) use reply_record::REPLY_RECORD_MARK;

use crate::adapter::Command;

/// A command that another node can run.
///
/// A reply record may be stored under any row that it declares. The protocol must therefore ignore keys that consist of
/// such a row, `00 "receipt"` and a suffix.
pub trait Forwardable: Sync {
    /// The client, whose grants the executor checks.
    fn user(&self) -> &Session;

    /// Encodes the command for the executor. Unless `is_self_contained` is set, it may omit what the executor has
    /// probably cached, such as a script's source.
    fn encode(&self, is_self_contained: bool) -> Bytes;

    /// Whether the command may read rows that it has not declared, as a script does. Each such read would cost a round
    /// trip, so the command is forwarded even if its rows are not busy.
    fn has_undeclared_reads(&self) -> bool {
        false
    }

    /// Whether the client has left. The forwarded request is then cancelled unless it has committed, and this node
    /// handles the command.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// A forwarded command on its executor.
pub struct ForwardedCommand {
    actor: Session,
    command: Box<dyn Command<Option<Bytes>>>,
}

impl ForwardedCommand {
    /// `command` runs with the rights of the bound session `actor`, and its output goes to [`Command::read_output`]. It
    /// returns `None` if it is a waiter that finds nothing. After any error, the origin runs the command itself.
    pub fn new(actor: Session, command: impl Command<Option<Bytes>>) -> Self {
        Self { actor, command: Box::new(command) }
    }
}

pub(crate) fn malformed() -> Error {
    Error::unknown(Reason::Internal, "a message about a forwarded command is malformed; it may have taken effect")
}
