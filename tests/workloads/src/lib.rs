//! Workloads whose results show whether a cluster is consistent.
//!
//! # Model
//!
//! Workloads are closed loops: each client sends its next operation when the previous one completes. [`Registers`],
//! [`Transactions`] and [`Bank`] run through a [`WorkloadClient`], as do their counterparts in the nemesis suite, and
//! `drover-checkers` checks them. The others use features of the native client, and [`check`] checks them.
//!
//! # Invariants
//!
//! - An operation counts as refused only after a definite error.
//! - A value that no workload wrote fails the test.

mod bank;
pub mod check;
mod client;
mod increments;
mod mixed;
mod native;
mod pairs;
pub mod perform;
mod registers;
mod sessions;
mod txns;
mod wide;

pub use bank::{Bank, BankReport};
pub use client::{OnConflict, Snapshot, Step, Transfer, WorkloadClient};
pub use increments::{Gateway, IncrementReport, Increments, SentIncrement};
pub use mixed::{Mixed, MixedResults};
pub use native::parse_list;
pub use pairs::{PairCount, PairReport, Pairs};
pub use registers::{Mix, Registers, choose_expectation};
pub use sessions::Sessions;
use tokio::task::JoinSet;
pub use txns::Transactions;
pub use wide::Wide;

/// Starts the message of an [`unexpected_value`] error, so that a check can find it in a history.
pub const UNEXPECTED_VALUE: &str = "UNEXPECTED VALUE";

/// Collects the results of all tasks, in completion order.
///
/// # Panics
/// If a task panics.
async fn join<T: 'static>(mut tasks: JoinSet<T>) -> Vec<T> {
    let mut all = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(results) => all.push(results),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
    all
}

/// Parses a value that a workload wrote as a decimal number.
///
/// # Errors
/// With [`unexpected_value`] if it is anything else.
pub fn parse_number(value: &[u8]) -> Result<u64, drover_types::Error> {
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).ok_or_else(|| unexpected_value(value))
}

/// Like [`parse_number`], for the workloads that record no history.
fn number(value: &[u8]) -> u64 {
    parse_number(value).expect("only numbers are written to these keys")
}

/// The error for a value that no workload wrote.
pub fn unexpected_value(value: &[u8]) -> drover_types::Error {
    let message = format!("{UNEXPECTED_VALUE} {:?}", bytes::Bytes::copy_from_slice(value));
    drover_types::Error::definite(drover_types::Reason::Internal, message)
}
