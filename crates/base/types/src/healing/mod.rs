//! Decides what a node does when one of its files fails. See `docs/internals/design/0046-healing.md`.
//!
//! # Model
//!
//! A driver gives each failure a [`Grade`], and adds it to the [`Finding`] about the store, log or directory that failed.
//! [`decide`] turns the finding into an [`Action`]. The driver carries that out, and tries the same files again.
//!
//! # Invariant
//!
//! No automatic action leaves the cluster less able to serve or recover than doing nothing would. Most faults are
//! transient, and many hit all nodes at once, so a node does nothing irreversible while a fault may still be transient.
//!
//! This crate does no I/O and reads no clock.

mod decide;
mod finding;
mod grade;

pub use decide::{Action, Subject, decide};
pub use finding::{Finding, TOLERANCE};
pub use grade::Grade;
