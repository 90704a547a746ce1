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
//! Everything below `service` is a function of a transaction, whose timestamp is the current time. A queue has one
//! *metadata row*, and an index of *due rows*, keyed by the time at which a message can next be received. A receive
//! takes the rows that are due and moves them to the end of the visibility timeout, so nothing needs a timer.
//! `environment` says when it should postpone a message instead.
//!
//! # Invariants
//!
//! - Every change of a queue rewrites its metadata row, so a transaction needs to validate only that row.
//! - Each message of a standard queue, and each message group of a FIFO queue, has exactly one due row.
//! - Every due row lies between the floor and the ceiling in the queue's metadata.
//! - A receipt handle acts only on the delivery that issued it.
//! - A transaction reads a bounded number of rows and tombstones. Longer work takes several, called *steps*.

mod attributes;
mod digest;
mod environment;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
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
