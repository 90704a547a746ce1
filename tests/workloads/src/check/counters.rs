use std::collections::{BTreeMap, BTreeSet};

use drover_testkit::ledger::Outcome;

use super::Findings;

/// A transaction that increments some counters and writes a marker key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Increment {
    /// The unique name of the marker.
    pub marker: String,
    /// The keys of the incremented counters.
    pub counters: Vec<String>,
    /// The final outcome.
    pub outcome: Outcome,
}

/// Checks that each counter equals its number of committed increments, and that exactly the committed transactions left
/// markers.
///
/// # Errors
/// Lists wrong counters, missing or unexpected markers, and transactions that were not settled.
pub fn counted_once(
    increments: &[Increment],
    counters: &BTreeMap<String, u64>,
    markers: &BTreeSet<String>,
) -> Result<(), Findings> {
    let mut found = Vec::new();
    let mut expected: BTreeMap<&str, u64> = counters.keys().map(|counter| (counter.as_str(), 0)).collect();
    let mut known: BTreeSet<&str> = BTreeSet::new();
    for increment in increments {
        known.insert(&increment.marker);
        let has_marker = markers.contains(&increment.marker);
        match (increment.outcome, has_marker) {
            (Outcome::Unknown, _) => found.push(format!("the outcome of {} was not settled", increment.marker)),
            (Outcome::Acknowledged, false) => found.push(format!("{} committed but left no marker", increment.marker)),
            (Outcome::Refused, true) => found.push(format!("{} was refused but left a marker", increment.marker)),
            (Outcome::Acknowledged, true) | (Outcome::Refused, false) => {}
        }
        if increment.outcome == Outcome::Acknowledged {
            increment.counters.iter().for_each(|counter| *expected.entry(counter).or_default() += 1);
        }
    }
    for (counter, expected) in expected {
        let actual = counters.get(counter).copied().unwrap_or(0);
        if actual != expected {
            found.push(format!("counter {counter} is {actual}, but {expected} increments committed"));
        }
    }
    found.extend(
        markers
            .iter()
            .filter(|marker| !known.contains(marker.as_str()))
            .map(|marker| format!("unexpected marker {marker}")),
    );
    Findings::ok_if_empty(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_committed_increment_counts_exactly_once() {
        use Outcome::{Acknowledged, Refused, Unknown};
        let increment = |marker: &str, outcome| Increment {
            marker: marker.into(),
            counters: vec!["c".into(), "d".into()],
            outcome,
        };
        let three = [increment("1", Acknowledged), increment("2", Refused), increment("3", Acknowledged)];
        let unsettled = [increment("1", Acknowledged), increment("2", Unknown)];
        let table = [
            ("correct", &three[..], [2, 2], &["1", "3"][..], true),
            ("lost increment", &three, [1, 2], &["1", "3"], false),
            ("duplicate increment", &three, [2, 3], &["1", "3"], false),
            ("lost marker", &three, [2, 2], &["1"], false),
            ("marker of a refused increment", &three, [2, 2], &["1", "2", "3"], false),
            ("unexpected marker", &three, [2, 2], &["1", "3", "4"], false),
            ("unsettled increment", &unsettled, [1, 1], &["1"], false),
        ];
        for (case, increments, [c, d], markers, valid) in table {
            let counters = BTreeMap::from([("c".to_owned(), c), ("d".to_owned(), d)]);
            let markers = markers.iter().map(|marker| (*marker).to_owned()).collect();
            assert_eq!(counted_once(increments, &counters, &markers).is_ok(), valid, "{case}");
        }
        // A missing counter counts as zero.
        assert!(counted_once(&three[..1], &BTreeMap::new(), &BTreeSet::from(["1".to_owned()])).is_err());
    }
}
