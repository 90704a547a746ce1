//! Consistency checkers for client histories.
//!
//! - [`linearizable`]: each key behaves like a single shared register.
//! - [`timestamps_follow_real_time`]: commit timestamps are unique and never run backwards.
//! - [`strictly_serializable`]: list or register transactions are strictly serializable, according to the `adya` crate.
//! - [`no_long_fork`]: no two readers see two writes in opposite orders.
//! - [`own_writes_are_read`]: the only writer of a key reads its own writes through any node.
//! - [`counted_once`]: an increment applies once, however often it is sent.
//! - [`all_or_nothing`]: a transaction's writes are all visible or all absent.
//!
//! The checkers do no I/O. They take observations and return a [`Verdict`] or [`Findings`].

mod atomicity;
mod bits;
mod counters;
mod isolation;
mod long_fork;
mod own_writes;
mod register;
mod timestamps;
mod wgl;

use std::fmt;
use std::time::{Duration, Instant};

pub use atomicity::{MultiKeyWrite, all_or_nothing};
pub use counters::{Increment, counted_once};
pub use isolation::strictly_serializable;
pub use long_fork::{Observation, no_long_fork};
pub use own_writes::{SessionEvent, own_writes_are_read};
pub use timestamps::timestamps_follow_real_time;

use crate::history::{History, Operation};

/// A non-empty list of anomalies or inconclusive checks, one sentence each.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct Findings(pub Vec<String>);

impl Findings {
    fn ok_if_empty(found: Vec<String>) -> Result<(), Findings> {
        if found.is_empty() { Ok(()) } else { Err(Findings(found)) }
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The history is valid.
    Correct,
    /// The history is invalid.
    Violation(Box<Violation>),
    /// The check timed out. This proves nothing, so tests treat it as a failure.
    Unknown {
        /// The key that was being checked.
        key: String,
    },
}

impl Verdict {
    /// Fails the test unless the history is correct.
    ///
    /// # Panics
    /// With the violation, or with the key at which time ran out.
    pub fn assert_correct(&self) {
        match self {
            Verdict::Correct => {}
            Verdict::Violation(violation) => panic!("{violation}"),
            Verdict::Unknown { key } => panic!("the check timed out at key {key:?}"),
        }
    }
}

/// A counterexample that shows why a history is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The affected key.
    pub key: String,
    /// A one-sentence summary.
    pub message: String,
    /// The last operations of the longest valid order, oldest first.
    pub linearized: Vec<Operation>,
    /// The operations that cannot follow.
    pub stuck: Vec<Operation>,
    /// All operations on the key in the same period, including refused ones, in call order.
    pub overlapping: Vec<Operation>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "key {:?}: {}", self.key, self.message)?;
        let parts = [
            ("none of these can come next", &self.stuck),
            ("the longest valid order ends with", &self.linearized),
            ("all operations on the key in this period", &self.overlapping),
        ];
        for (what, operations) in parts {
            writeln!(f, "  {what}:")?;
            for operation in operations {
                writeln!(f, "    {operation}")?;
            }
        }
        Ok(())
    }
}

/// Checks that each key of `history` is linearizable, which makes the whole history linearizable (Herlihy and Wing's
/// locality). Keys are checked in parallel, and all must finish within `budget`.
pub fn linearizable(history: &History, budget: Duration) -> Verdict {
    worst(linearizable_keys(history, budget))
}

/// Like [`linearizable`], but returns one verdict per key.
pub fn linearizable_keys(history: &History, budget: Duration) -> Vec<Verdict> {
    let deadline = Instant::now() + budget;
    let keys: Vec<(String, Vec<Operation>)> = history.by_key().into_iter().collect();
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(keys.len().max(1));
    let next = std::sync::atomic::AtomicUsize::new(0);
    let verdicts = std::sync::Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some((key, operations)) = keys.get(next.fetch_add(1, std::sync::atomic::Ordering::Relaxed)) {
                    let verdict = wgl::check(key, operations, deadline);
                    verdicts.lock().expect("no worker panics while it holds the lock").push(verdict);
                }
            });
        }
    });
    verdicts.into_inner().expect("no worker panics while it holds the lock")
}

/// Returns the most severe verdict. A violation outranks a timeout.
fn worst(verdicts: Vec<Verdict>) -> Verdict {
    let rank = |verdict: &Verdict| match verdict {
        Verdict::Violation(_) => 0,
        Verdict::Unknown { .. } => 1,
        Verdict::Correct => 2,
    };
    verdicts.into_iter().min_by_key(rank).unwrap_or(Verdict::Correct)
}
