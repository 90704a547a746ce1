//! Transaction coordination: commit, resolution of blocking locks, and status queries.

mod commit;
mod held;
mod inspect;
mod plan;
mod resolve;

pub use held::Held;
pub use inspect::{LockSweep, Prepared, PreparedTxn};
pub use resolve::{LockStep, Resolution};
