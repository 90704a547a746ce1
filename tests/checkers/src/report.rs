//! The result of a check.

use serde::{Deserialize, Serialize};

/// An anomaly in a history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of anomaly.
    pub name: String,
    /// A human-readable explanation.
    pub explanation: String,
    /// The indices of the events involved.
    pub events: Vec<u64>,
}

impl Finding {
    /// Creates a finding.
    pub fn new(name: &str, explanation: impl Into<String>, events: Vec<u64>) -> Self {
        Self { name: name.to_owned(), explanation: explanation.into(), events }
    }
}

/// What a checker found.
#[derive(Debug, Default)]
#[must_use]
pub struct Report {
    /// The anomalies.
    pub findings: Vec<Finding>,
    /// Why the check was inconclusive.
    pub unknown: Option<String>,
    /// The number of changes left unchecked because the history says too little about them.
    pub omitted: u64,
}

impl Report {
    /// Succeeds if the history is valid.
    ///
    /// # Errors
    /// Describes the first anomaly, or why the check was inconclusive.
    pub fn into_result(self) -> Result<(), String> {
        let Some(Finding { name, explanation, events }) = self.findings.first() else {
            return self.unknown.map_or(Ok(()), Err);
        };
        Err(format!("{name} at events {events:?} (anomaly 1 of {}): {explanation}", self.findings.len()))
    }

    /// Panics unless the history is valid.
    #[track_caller]
    pub fn assert_valid(self) {
        if let Err(why) = self.into_result() {
            panic!("{why}");
        }
    }
}

impl From<Vec<Finding>> for Report {
    fn from(findings: Vec<Finding>) -> Self {
        Report { findings, ..Report::default() }
    }
}
