//! Amazon SQS's JSON API on a served keyspace (`docs/internals/design/0031-sqs.md`).
//!
//! # Model
//!
//! ```text
//! service ──── operations ──── queue ──── rows
//! grants,      JSON in         sends, deliveries,
//! waiting      and out         groups, counts
//! ```
//!
//! Everything below `service` is a function of a transaction, whose timestamp decides what is due. A queue is an index
//! of *due rows* in order of time. A receive takes those that are due and moves them into the future, so nothing needs a
//! timer. `conditions` says when it should postpone a message instead.
//!
//! # Invariants
//!
//! - Every change of a queue rewrites its head, which is the only row that a transaction validates.
//! - Each message of a standard queue, and each group of a FIFO queue, has exactly one due row.
//! - Every due row lies between the head's floor and ceiling.
//! - A receipt acts only on the delivery that issued it.
//! - A transaction reads a bounded number of rows and tombstones. Longer work takes several.

mod attributes;
mod conditions;
mod digest;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
mod name;
mod operations;
mod queue;
mod receipt;
mod request;
mod rows;
mod service;
mod settings;
mod sweep;
#[cfg(test)]
mod tests;
mod view;

pub use service::api;
pub use view::{report_backlogs, view};
