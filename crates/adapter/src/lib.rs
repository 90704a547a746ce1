//! Runs the commands of other protocols as transactions on a served keyspace
//! (`docs/internals/design/0026-adapter.md`).
//!
//! # Model
//!
//! A protocol writes each command as a function of a [`Txn`], and gives it to a [`Store`] as a [`Job`]. Jobs that write
//! the same rows wait for each other and then share one transaction, so a hot key costs one commit per batch.
//!
//! ```text
//! Store::run ── queue ── batch ──┬── Txn       one snapshot, a cache, buffered writes, savepoints
//!               (pure)           └── commit    settles unknown outcomes
//! ```
//!
//! A command that finds nothing can [`Store::wait`] for a row. The batch that writes the row then runs it too.
//!
//! A [`Forwardable`] job on a busy row goes to the node that leads the row (`forward`), and joins the batches there.
//!
//! A job that fails with `BATCH_TOO_LARGE` runs once more, alone in the node's one `large` transaction. If a job's
//! rows expire while it runs, a `rewrite` postpones their expiry before the next run.
//!
//! A command on all rows of one or several keyspaces runs as an `exclusive` transaction instead of a job.
//!
//! # Invariants
//!
//! - A job's snapshot is taken after it arrived, and its result is delivered after the commit.
//! - A batch is retried only once its previous transaction is certain not to commit.
//! - A job that fails has no effect, and does not fail the others in its batch.
//! - A full disk admits or refuses each job on its own, as its [`Purpose`] allows.
//! - Every access, cached or not, is authorized with the session of the job that makes it.
//! - Queues and reservations only add speed. Validation at the commit provides correctness, also for undeclared rows.
//!
//! This crate knows no wire protocol and no row layout, except that `object_scan` expects rows to start with a name.

mod batch;
mod commit;
mod cost;
mod exclusive;
mod forward;
mod job;
mod large;
pub mod object_scan;
mod overwrite;
mod queue;
#[cfg_attr(clippy, deprecated = "for released programs only", allow(deprecated))]
mod released;
mod rewrite;
mod store;
mod sweep;
mod txn;
mod wait;

pub use drover_catalog::Version;
use drover_kv::Reason;
use drover_kv::node::Error;
pub use forward::{Forwardable, ForwardedCommand};
pub use job::Done;
#[allow(deprecated)]
pub use released::{Command, Job, Result, Store, Txn, Waiting};
pub use sweep::Layout;
pub use txn::{Page, Purpose, Row, Savepoint, remainder};

/// What a protocol builds on. These report the node's error, which can grow; their released namesakes at the crate's root
/// only wrap them.
pub mod node {
    pub use crate::exclusive::run_exclusive;
    pub use crate::job::{Command, Job};
    pub use crate::overwrite::Overwrite;
    pub use crate::store::Store;
    pub use crate::txn::Txn;
    pub use crate::wait::Waiting;

    /// The result of a job, or of a step in one.
    pub type Result<T> = std::result::Result<T, drover_kv::node::Error>;
}

/// Whether a row belongs to the nodes, and not to a client's object.
fn is_internal(key: &[u8]) -> bool {
    key.starts_with(b"\0\0")
}

fn unexpected() -> Error {
    Error::definite(Reason::Internal, "the coordinator returned a response of the wrong type")
}
