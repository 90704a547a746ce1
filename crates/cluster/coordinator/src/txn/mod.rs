//! Transaction coordination: commit, resolution of blocking locks, and status queries.
//!
//! A transaction arrives with its read set and all its writes. `plan` partitions them by group, and `commit` applies
//! them in one entry or by two-phase commit. A coordinator stores nothing durable, so any node can finish its work: a
//! blocked request or the background sweep reads the status at the transaction's *primary* key, and resolves the lock
//! accordingly (`resolve`). `docs/internals/design/0008-transactions.md` has the protocol.
//!
//! # Invariants
//!
//! - Only the primary's group decides the outcome. An expired lock is resolved after the rollback is recorded there.
//! - A lock commits only if its own attempt committed. The locks of other attempts are rolled back.
//! - Cleanup that continues after the response is bounded (`backlog`).

mod backlog;
mod commit;
mod held;
mod inspect;
mod outcome;
mod plan;
mod reserve;
mod resolve;
mod spans;

pub(crate) use backlog::Backlog;
pub use commit::{CommitPart, OtherKeyspaces};
pub use held::Held;
pub use inspect::{LockSweep, Prepared, PreparedTxn};
pub use resolve::{LockStep, Resolution};
