//! The result of the search on one key.

use std::fmt;

use super::operation::Operation;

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
