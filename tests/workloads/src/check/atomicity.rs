use std::collections::BTreeMap;

use bytes::Bytes;
use drover_testkit::ledger::Outcome;

use super::Findings;

/// A transaction that wrote one value to several keys, as their only writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MultiKeyWrite {
    /// The keys.
    pub keys: Vec<String>,
    /// The value.
    pub value: String,
    /// The outcome that the client saw.
    pub outcome: Outcome,
}

/// Checks atomicity: an acknowledged transaction has all its keys in `rows`, a refused one has none, and any other has
/// all or none. `rows` must come from one snapshot.
///
/// # Errors
/// Lists the transactions that violate this.
pub fn all_or_nothing(written: &[MultiKeyWrite], rows: &BTreeMap<Bytes, Bytes>) -> Result<(), Findings> {
    let mut found = Vec::new();
    for MultiKeyWrite { keys, value, outcome } in written {
        let present: Vec<&String> =
            keys.iter().filter(|key| rows.get(key.as_bytes()).is_some_and(|row| row == value)).collect();
        let valid = match outcome {
            Outcome::Acknowledged => present.len() == keys.len(),
            Outcome::Refused => present.is_empty(),
            Outcome::Unknown => present.is_empty() || present.len() == keys.len(),
        };
        if !valid {
            found.push(format!("{value} ({outcome:?}) was written to {keys:?}, but is present in {present:?}"));
        }
    }
    Findings::ok_if_empty(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_transactions_are_detected() {
        use Outcome::{Acknowledged, Refused, Unknown};
        let all = &["a", "b"][..];
        let table = [
            (Acknowledged, all, true),
            (Acknowledged, &["a"][..], false),
            (Acknowledged, &[], false),
            (Refused, &[], true),
            (Refused, &["b"], false),
            (Refused, all, false),
            (Unknown, all, true),
            (Unknown, &[], true),
            (Unknown, &["b"], false),
        ];
        for (outcome, present, valid) in table {
            let written = [MultiKeyWrite { keys: vec!["a".into(), "b".into()], value: "v".into(), outcome }];
            let mut rows: BTreeMap<Bytes, Bytes> =
                present.iter().map(|key| (Bytes::from_static(key.as_bytes()), Bytes::from_static(b"v"))).collect();
            assert_eq!(all_or_nothing(&written, &rows).is_ok(), valid, "{outcome:?} {present:?}");
            // A key with a different value does not count as present.
            rows.values_mut().for_each(|row| *row = Bytes::from_static(b"w"));
            assert_eq!(all_or_nothing(&written, &rows).is_ok(), outcome != Acknowledged, "{outcome:?} {present:?}");
        }
    }
}
