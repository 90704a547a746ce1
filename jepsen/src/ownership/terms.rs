//! Checks that each term has one leader (Election Safety; Ongaro and Ousterhout, 2014, figure 3). A leader must not
//! resume its term after a restart either, because it has forgotten its in-flight writes.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::MAX_PROBLEMS;

/// Problem prefix: leadership of a term began twice.
pub const LED_TWICE: &str = "a term is led twice";

/// A won election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Lead {
    /// The group ID.
    #[serde(deserialize_with = "super::read::number")]
    pub group: u64,
    /// The Raft term.
    pub term: u64,
}

/// Reports terms that appear twice among the (node, election) pairs.
pub(super) fn check_terms(leads: &[(u64, Lead)]) -> Vec<String> {
    if leads.is_empty() {
        return vec!["the logs contain no elections".to_owned()];
    }
    let mut leaders = BTreeMap::new();
    let twice = leads.iter().filter_map(|(node, lead)| {
        let other = leaders.insert(*lead, *node)?;
        let Lead { group, term } = lead;
        Some(format!("{LED_TWICE}: {term} of group {group}, by node {other} and by node {node}"))
    });
    twice.take(MAX_PROBLEMS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_of_a_group_is_led_once() {
        // The (node, group, term) triples, and the expected number of problems.
        let table: [(&[[u64; 3]], usize); 5] = [
            (&[], 1),
            (&[[1, 1, 1], [1, 2, 1], [2, 1, 2], [1, 1, 3]], 0),
            (&[[1, 1, 1], [2, 1, 1]], 1),
            (&[[1, 1, 1], [1, 1, 1]], 1),
            (&[[1, 1, 1], [1, 1, 2], [2, 1, 1], [3, 1, 2]], 2),
        ];
        for (logged, problems) in table {
            let leads: Vec<_> = logged.iter().map(|&[node, group, term]| (node, Lead { group, term })).collect();
            assert_eq!(check_terms(&leads).len(), problems, "{logged:?}");
        }
    }
}
