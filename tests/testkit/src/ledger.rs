//! Tracks the outcomes of writes to write-once keys. Acknowledged writes must be present, refused writes must be
//! absent, and the others may be either.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use bytes::Bytes;
use drover_types::Error;

/// The outcome of a write, as its client saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The write is in flight, or its outcome is unknown.
    Unknown,
    /// The write was applied.
    Acknowledged,
    /// The write was not applied and never will be.
    Refused,
}

/// Classifies an error for a ledger.
pub fn outcome_of(error: &Error) -> Outcome {
    if error.is_unknown() { Outcome::Unknown } else { Outcome::Refused }
}

/// One write.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Record {
    value: Bytes,
    outcome: Outcome,
}

/// The writes of all clients. Every key is written by one client, once (retries with an idempotency key count as one).
#[derive(Debug, Default)]
pub struct Ledger {
    records: Mutex<BTreeMap<Bytes, Record>>,
}

impl Ledger {
    /// Creates an empty ledger.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a write. Use this before sending it.
    ///
    /// # Panics
    /// If the key was written before.
    pub fn attempt(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let record = Record { value: value.into(), outcome: Outcome::Unknown };
        let before = self.lock().insert(key.into(), record);
        assert!(before.is_none(), "a key of a ledger is written once");
    }

    /// Records the outcome of a write.
    ///
    /// # Panics
    /// If the key was not attempted.
    pub fn end(&self, key: &[u8], outcome: Outcome) {
        self.lock().get_mut(key).expect("the write was attempted").outcome = outcome;
    }

    /// Returns the counts of acknowledged, refused and unknown writes.
    pub fn tally(&self) -> (usize, usize, usize) {
        let records = self.lock();
        let count = |outcome| records.values().filter(|record| record.outcome == outcome).count();
        (count(Outcome::Acknowledged), count(Outcome::Refused), count(Outcome::Unknown))
    }

    /// Compares the ledger with `found`, which must hold all rows of the ledger's keys from one snapshot.
    pub fn audit(&self, found: &BTreeMap<Bytes, Bytes>) -> Audit {
        let records = self.lock();
        let mut audit = Audit::default();
        for (key, record) in records.iter() {
            match (record.outcome, found.get(key)) {
                (Outcome::Acknowledged, Some(value)) if *value == record.value => audit.found += 1,
                (Outcome::Acknowledged, None) => audit.lost.push(key.clone()),
                (Outcome::Refused, Some(_)) => audit.refused_found.push(key.clone()),
                (Outcome::Refused, None) | (Outcome::Unknown, None) => {}
                (Outcome::Unknown, Some(value)) if *value == record.value => audit.unknown_found += 1,
                (Outcome::Acknowledged | Outcome::Unknown, Some(_)) => audit.changed.push(key.clone()),
            }
        }
        audit.unexpected = found.keys().filter(|key| !records.contains_key(*key)).cloned().collect();
        audit
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<Bytes, Record>> {
        self.records.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// The result of an audit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audit {
    /// Acknowledged writes that are present.
    pub found: usize,
    /// Writes with an unknown outcome that are present.
    pub unknown_found: usize,
    /// Acknowledged writes that are missing.
    pub lost: Vec<Bytes>,
    /// Refused writes that are present.
    pub refused_found: Vec<Bytes>,
    /// Keys that have the wrong value.
    pub changed: Vec<Bytes>,
    /// Keys that no client wrote.
    pub unexpected: Vec<Bytes>,
}

impl Audit {
    /// Whether the audit found no violation.
    pub fn is_clean(&self) -> bool {
        [&self.lost, &self.refused_found, &self.changed, &self.unexpected].into_iter().all(Vec::is_empty)
    }

    /// Fails the test if the audit found a violation.
    ///
    /// # Panics
    /// With the affected keys.
    pub fn assert_clean(&self) {
        assert!(self.is_clean(), "{self}");
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "found {} acknowledged and {} unacknowledged writes", self.found, self.unknown_found)?;
        let faults = [
            ("acknowledged but lost", &self.lost),
            ("refused but present", &self.refused_found),
            ("with the wrong value", &self.changed),
            ("present but never written", &self.unexpected),
        ];
        for (name, keys) in faults.into_iter().filter(|(_, keys)| !keys.is_empty()) {
            let first: Vec<String> = keys.iter().take(5).map(|key| drover_types::escape(key)).collect();
            write!(f, "; {} {name}, starting with: {}", keys.len(), first.join(" "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audit(outcome: Outcome, found: &[(&'static str, &'static str)]) -> Audit {
        let ledger = Ledger::new();
        ledger.attempt("k", "v");
        ledger.end(b"k", outcome);
        ledger.audit(&found.iter().map(|(key, value)| (Bytes::from(*key), Bytes::from(*value))).collect())
    }

    #[test]
    fn the_audit_checks_rows_against_each_outcome() {
        let present = &[("k", "v")][..];
        let changed = &[("k", "w")][..];
        let table = [
            (Outcome::Acknowledged, present, true),
            (Outcome::Acknowledged, &[], false),
            (Outcome::Acknowledged, changed, false),
            (Outcome::Refused, &[], true),
            (Outcome::Refused, present, false),
            (Outcome::Refused, changed, false),
            (Outcome::Unknown, &[], true),
            (Outcome::Unknown, present, true),
            (Outcome::Unknown, changed, false),
            (Outcome::Unknown, &[("other", "v")], false),
        ];
        for (outcome, found, clean) in table {
            let audit = audit(outcome, found);
            assert_eq!(audit.is_clean(), clean, "{outcome:?} {found:?}: {audit}");
        }
    }

    #[test]
    fn an_unfinished_write_has_an_unknown_outcome() {
        let ledger = Ledger::new();
        ledger.attempt("k", "v");
        assert_eq!(ledger.tally(), (0, 0, 1));
    }
}
