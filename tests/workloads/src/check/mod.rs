//! Checks the workloads that return typed observations instead of a history.
//!
//! Each check is a pure function of what the clients saw and the final data. An acknowledged write must be visible, and
//! a refused one must not be.

mod atomicity;
mod counters;
mod long_fork;
mod own_writes;

pub use atomicity::{MultiKeyWrite, all_or_nothing};
pub use counters::{Increment, counted_once};
pub use long_fork::{Observation, no_long_fork};
pub use own_writes::{SessionEvent, own_writes_are_read};

/// A non-empty list of anomalies or inconclusive checks, one sentence each.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct Findings(pub Vec<String>);

impl Findings {
    fn ok_if_empty(found: Vec<String>) -> Result<(), Findings> {
        if found.is_empty() { Ok(()) } else { Err(Findings(found)) }
    }
}
