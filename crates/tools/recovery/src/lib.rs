//! Offline recovery after quorum loss. See `docs/operating/recovery.md` and `docs/internals/design/0018-recovery.md`.
//!
//! # Model
//!
//! [`inspect`] summarizes one stopped node as an [`Inspection`]. [`plan()`] turns the inspections of all survivors into a
//! [`Plan`], which is also the report. [`apply`] rewrites one node by that plan. Only `disk/` does I/O.
//!
//! # Invariants
//!
//! - A node's stores and log are never opened, only copies of them.
//! - The plan depends on nothing but the inspections and the options, not even on their order.
//! - Every acknowledged write that is lost lies in a range or keyspace that is not intact, in a transaction in doubt, or
//!   in a keyspace that no survivor knows.
//! - The result uses no format that the surviving cluster version lacks.

mod catalog;
mod disk;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod inspection;
mod keyspace_rows;
mod plan;
mod planning;
mod text;

pub use disk::{Recovered, apply, export, inspect, release};
pub use error::RecoveryError;
pub use inspection::{AttemptName, Fault, Inspection, Position, Replica};
pub use plan::{Condition, Group, Keyspace, Plan, Range, Survivor, Transaction};
#[cfg(feature = "model")]
pub use planning::model;
pub use planning::{PlanOptions, plan};
pub use text::Key;
