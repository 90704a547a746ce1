//! The sequential specification: one register with versions.

use super::operation::{Action, Completion, Expect, Reply, Seen};

/// The register between two operations.
///
/// If a write's response was lost, the commit timestamp of the newest version is unknown. `floor` is then only a lower
/// bound, until an operation observes the version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Register {
    value: Option<u64>,
    floor: u64,
    exact: bool,
}

impl Register {
    /// A register that was never written.
    pub const EMPTY: Register = Register { value: None, floor: 0, exact: true };

    /// Returns the state after `action` completes with `completion`, or `None` if that is impossible in this state.
    ///
    /// An operation with an unknown outcome is only tried as taking effect. The search covers the other case by
    /// omitting it.
    pub fn step(self, action: Action, completion: &Completion) -> Option<Register> {
        match (action, completion) {
            (Action::Read, Completion::Answered(Reply::Read(seen))) => self.observe(*seen),
            (Action::Write { value }, Completion::Answered(Reply::Written { commit_ts })) => {
                self.write(Some(value), *commit_ts)
            }
            (Action::Write { value }, Completion::Unknown) => self.write(Some(value), None),
            (Action::Delete, Completion::Answered(Reply::Written { commit_ts })) => self.write(None, *commit_ts),
            (Action::Delete, Completion::Unknown) => self.write(None, None),
            (Action::Cas { expect, update }, Completion::Answered(Reply::Written { commit_ts })) => {
                self.require(expect)?.write(update, *commit_ts)
            }
            (Action::Cas { expect, update }, Completion::Unknown) => self.require(expect)?.write(update, None),
            (Action::Cas { expect, .. }, Completion::Answered(Reply::CompareFailed(seen))) => {
                let after = self.observe(*seen)?;
                // An observed version is exact, so the expectation is decided.
                if after.require(expect).is_none() { Some(after) } else { None }
            }
            // The reply has the wrong kind, or the search should have filtered out the operation.
            (_, Completion::Answered(_) | Completion::Refused) | (Action::Read, Completion::Unknown) => None,
        }
    }

    fn write(self, value: Option<u64>, commit_ts: Option<u64>) -> Option<Register> {
        match commit_ts {
            Some(ts) if ts <= self.floor => None,
            Some(ts) => Some(Register { value, floor: ts, exact: true }),
            None => Some(Register { value, floor: self.floor, exact: false }),
        }
    }

    fn observe(self, seen: Option<Seen>) -> Option<Register> {
        match (seen, self.value) {
            (None, None) => Some(self),
            (Some(seen), Some(value)) if seen.value.is_none_or(|v| v == value) => {
                seen.commit_ts.map_or(Some(self), |ts| self.at(ts))
            }
            (None, Some(_)) | (Some(_), _) => None,
        }
    }

    /// Returns the state if the newest version can have been committed at `commit_ts`.
    fn at(self, commit_ts: u64) -> Option<Register> {
        let fits = if self.exact { commit_ts == self.floor } else { commit_ts > self.floor };
        fits.then_some(Register { floor: commit_ts, exact: true, ..self })
    }

    /// Returns the state if the expectation holds.
    fn require(self, expect: Expect) -> Option<Register> {
        match expect {
            Expect::Absent => self.value.is_none().then_some(self),
            Expect::Present => self.value.is_some().then_some(self),
            Expect::Value(value) => (self.value == Some(value)).then_some(self),
            Expect::Version(commit_ts) => {
                self.value?;
                self.at(commit_ts)
            }
        }
    }
}
