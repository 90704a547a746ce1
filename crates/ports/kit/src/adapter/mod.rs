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
//! This module knows no wire protocol and no row layout.

mod batch;
mod commit;
mod cost;
mod exclusive;
mod forward;
mod job;
mod large;
mod overwrite;
mod queue;
mod rewrite;
mod store;
mod sweep;
mod txn;
mod wait;

pub use exclusive::run_exclusive;
pub use forward::{Forwardable, ForwardedCommand};
pub use job::{Command, Done, Job};
pub use overwrite::Overwrite;
pub use store::Store;
pub use sweep::Layout;
pub use txn::{Page, Purpose, Row, Savepoint, Txn, remainder, starting_at};
pub use wait::Waiting;

/// The result of a job, or of a step in one.
pub type Result<T> = std::result::Result<T, drover_types::Error>;

/// Whether a row belongs to the nodes, and not to a client's object.
fn is_internal(key: &[u8]) -> bool {
    key.starts_with(b"\0\0")
}
