//! Transaction coordination: commit, resolution of blocking locks, and status queries.

mod backlog;
mod commit;
mod held;
mod inspect;
mod outcome;
mod plan;
mod reserve;
mod resolve;

pub(crate) use backlog::Backlog;
pub use held::Held;
pub use inspect::{LockSweep, Prepared, PreparedTxn};
pub use resolve::{LockStep, Resolution};
