use std::collections::BTreeMap;

use drover_testkit::ledger::Outcome;

use super::Findings;

/// One step of a sequential session that is the only writer of its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEvent {
    /// An atomic write of a unique value to some keys.
    Wrote {
        /// The keys.
        keys: Vec<String>,
        /// The value written to each key.
        value: u64,
        /// The outcome that the session saw.
        outcome: Outcome,
    },
    /// A read of one key.
    Read {
        /// The key.
        key: String,
        /// The value returned.
        value: Option<u64>,
        /// The read method, for error messages.
        how: String,
    },
}

/// Checks that every read returns the last acknowledged write of its key, or a write with an unknown outcome. Refused,
/// stale and foreign values are errors, as is a missing value after an acknowledged write.
///
/// # Errors
/// Lists the invalid reads.
pub fn own_writes_are_read(session: &[SessionEvent]) -> Result<(), Findings> {
    // Per key: the last acknowledged write, and the writes that may still apply.
    let mut keys: BTreeMap<&str, (Option<u64>, Vec<u64>)> = BTreeMap::new();
    let mut found = Vec::new();
    for event in session {
        match event {
            SessionEvent::Wrote { outcome: Outcome::Refused, .. } => {}
            SessionEvent::Wrote { keys: written, value, outcome } => {
                for key in written {
                    let (last, pending) = keys.entry(key).or_default();
                    match outcome {
                        Outcome::Acknowledged => *last = Some(*value),
                        Outcome::Unknown | Outcome::Refused => pending.push(*value),
                    }
                }
            }
            SessionEvent::Read { key, value, how } => {
                let nothing = (None, Vec::new());
                let (last, pending) = keys.get(key.as_str()).unwrap_or(&nothing);
                let is_valid = value == last || value.is_some_and(|value| pending.contains(&value));
                if !is_valid {
                    found.push(format!(
                        "{how} of {key:?} returned {value:?}; last acknowledged: {last:?}, unknown outcome: {pending:?}"
                    ));
                }
            }
        }
    }
    Findings::ok_if_empty(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrote(value: u64, outcome: Outcome) -> SessionEvent {
        SessionEvent::Wrote { keys: vec!["a".into(), "b".into()], value, outcome }
    }

    fn read(key: &str, value: Option<u64>) -> SessionEvent {
        SessionEvent::Read { key: key.into(), value, how: "a read".into() }
    }

    #[test]
    fn reads_return_the_last_acknowledged_or_an_unknown_write() {
        use Outcome::{Acknowledged, Refused, Unknown};
        let table = [
            ("nothing before the first write", vec![read("a", None)], true),
            ("a value that was never written", vec![read("a", Some(9))], false),
            ("an acknowledged one", vec![wrote(1, Acknowledged), read("a", Some(1)), read("b", Some(1))], true),
            ("not the acknowledged one", vec![wrote(1, Acknowledged), read("b", None)], false),
            ("an older one", vec![wrote(1, Acknowledged), wrote(2, Acknowledged), read("a", Some(1))], false),
            ("a refused one", vec![wrote(1, Acknowledged), wrote(2, Refused), read("a", Some(2))], false),
            ("the one before a refused one", vec![wrote(1, Acknowledged), wrote(2, Refused), read("a", Some(1))], true),
            ("an unknown one", vec![wrote(1, Acknowledged), wrote(2, Unknown), read("a", Some(2))], true),
            (
                "the one before an unknown one",
                vec![wrote(1, Acknowledged), wrote(2, Unknown), read("a", Some(1))],
                true,
            ),
            ("nothing after an unknown one", vec![wrote(1, Acknowledged), wrote(2, Unknown), read("a", None)], false),
        ];
        for (case, session, valid) in table {
            assert_eq!(own_writes_are_read(&session).is_ok(), valid, "{case}");
        }
    }
}
