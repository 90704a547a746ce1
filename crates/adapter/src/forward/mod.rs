//! Runs commands on the node that leads their rows (`docs/internals/design/0033-forwarding.md`).
//!
//! # Model
//!
//! The *origin* has the client. It picks one of a pipeline's declared rows as the *anchor*, and sends the pipelines of an
//! anchor together to its leader, the *executor*. There the request is one job, which joins the batches of that node.
//!
//! ```text
//! origin ─── sender ─── exchange ═══▶ executor ─── batch
//! chooses    gathers        │            │
//!                           └─ receipt ──┘    a row that keeps the outputs, or fences the request
//! ```
//!
//! The executor returns a command that it cannot finish, for whatever reason, and the origin runs it itself. Errors, full
//! disks and the large transaction thus need no messages.
//!
//! # Invariants
//!
//! - A request is sent at most once, and takes effect in at most one transaction, which writes its receipt.
//! - The origin runs or resends a command only once the response or the receipt shows that it can never take effect.
//! - An executor never forwards. One that no longer leads is only slower.

mod exchange;
mod executor;
mod messages;
mod origin;
mod receipt;
mod sender;

use bytes::Bytes;
use drover_front::Session;
use drover_kv::{Error, Reason};
pub(crate) use exchange::Outgoing;
pub(crate) use messages::Outcome;
pub(crate) use origin::Origin;
pub(crate) use receipt::RECEIPT_MARK;

use crate::Command;

/// A command that another node can run. Each row that it declares must be a prefix under which a receipt can be stored:
/// the protocol must ignore the keys that continue with `00 "receipt"`.
pub trait Portable: Sync {
    /// The client, whose grants the executor checks.
    fn user(&self) -> &Session;

    /// Unless `is_whole`, it may leave out what the executor probably has, such as a script's source.
    fn encode(&self, is_whole: bool) -> Bytes;

    /// Whether it is worth forwarding even if its rows are idle.
    fn has_undeclared_reads(&self) -> bool {
        false
    }

    /// Whether it should no longer take effect. It then returns to this node, unless it has committed.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// A forwarded command on its executor.
pub struct Arrived {
    actor: Session,
    command: Box<dyn Command<Option<Bytes>>>,
}

impl Arrived {
    /// `command` runs with the rights of the bound session `actor`, and its output goes to [`Command::read_output`]. It
    /// returns `None` if it is a waiter that finds nothing. Any error returns it to its origin.
    pub fn new(actor: Session, command: impl Command<Option<Bytes>>) -> Self {
        Self { actor, command: Box::new(command) }
    }
}

pub(crate) fn malformed() -> Error {
    Error::unknown(Reason::Internal, "a message about a forwarded command is malformed; it may have taken effect")
}
