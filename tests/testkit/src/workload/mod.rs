//! Closed-loop workloads: each client sends its next operation when the previous one completes.

mod bank;
mod increments;
mod loader;
mod mixed;
mod pairs;
mod registers;
mod sessions;
mod txns;
mod wide;

pub use bank::{Bank, BankReport, transfer};
pub use increments::{Gateway, IncrementReport, Increments, SentIncrement};
pub use loader::{Load, LoadReport, OnRow};
pub use mixed::{Mixed, MixedResults};
pub use pairs::{PairCount, PairReport, Pairs};
pub use registers::{Mix, Registers};
pub use sessions::Sessions;
pub use txns::{Kind, Transactions, TxnRecorder};
pub use wide::Wide;

use drover_kv::Error;
use tokio::task::JoinSet;

use crate::history::Completion;
use crate::ledger::Outcome;

/// Classifies an error for a history.
pub fn completion_of(error: &Error) -> Completion {
    if error.is_unknown() { Completion::Unknown } else { Completion::Refused }
}

/// Classifies an error for a ledger.
pub fn outcome_of(error: &Error) -> Outcome {
    if error.is_unknown() { Outcome::Unknown } else { Outcome::Refused }
}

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
pub fn parse_number(value: &[u8]) -> Result<u64, drover_kv::Error> {
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).ok_or_else(|| unexpected_value(value))
}

/// The error for a value that no workload wrote. The nemesis checkers search histories for its first two words.
pub fn unexpected_value(value: &[u8]) -> drover_kv::Error {
    let message = format!("STRANGE VALUE {:?}", bytes::Bytes::copy_from_slice(value));
    drover_kv::Error::definite(drover_kv::Reason::Internal, message)
}
