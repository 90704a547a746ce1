//! Each term of a group is led once: by one node (Election Safety; Ongaro and Ousterhout, 2014, figure 3), and not again after a restart,
//! in which it has forgotten the writes that are under way.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::MOST;

/// Begins the problem that it is not so.
pub const LED_TWICE: &str = "a term is led twice";

/// A replica begins to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Lead {
    /// What it leads.
    #[serde(deserialize_with = "super::read::number")]
    pub group: u64,
    /// In which term.
    pub term: u64,
}

/// What is wrong with what the nodes have said, each with its number.
pub(super) fn check_terms(leads: &[(u64, Lead)]) -> Vec<String> {
    if leads.is_empty() {
        return vec!["the logs say nothing of who leads".to_owned()];
    }
    let mut leaders = BTreeMap::new();
    let twice = leads.iter().filter_map(|(node, lead)| {
        let (other, Lead { group, term }) = (leaders.insert(*lead, *node)?, lead);
        Some(format!("{LED_TWICE}: {term} of group {group}, by node {other} and by node {node}"))
    });
    twice.take(MOST).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_term_of_a_group_is_led_once() {
        // Node, group and term; how many problems that is.
        let table: [(&[[u64; 3]], usize); 5] = [
            (&[], 1),
            (&[[1, 1, 1], [1, 2, 1], [2, 1, 2], [1, 1, 3]], 0),
            (&[[1, 1, 1], [2, 1, 1]], 1),
            (&[[1, 1, 1], [1, 1, 1]], 1),
            (&[[1, 1, 1], [1, 1, 2], [2, 1, 1], [3, 1, 2]], 2),
        ];
        for (said, problems) in table {
            let leads: Vec<_> = said.iter().map(|&[node, group, term]| (node, Lead { group, term })).collect();
            assert_eq!(check_terms(&leads).len(), problems, "{said:?}");
        }
    }
}
