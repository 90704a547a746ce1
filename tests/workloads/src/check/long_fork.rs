use std::collections::BTreeMap;

use super::Findings;

/// An atomic read of two keys. Each key is written once, by a different writer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The id of the key pair.
    pub pair: u64,
    /// The read method, for error messages.
    pub how: String,
    /// Whether each write was visible.
    pub seen: [bool; 2],
}

/// Checks that all readers agree on the order of two independent writes: if one saw only the first, none may see only
/// the second.
///
/// # Errors
/// Lists the contradicting observations.
pub fn no_long_fork(observations: &[Observation]) -> Result<(), Findings> {
    let mut only: BTreeMap<u64, [Option<&Observation>; 2]> = BTreeMap::new();
    for observation in observations {
        let one = match observation.seen {
            [true, false] => 0,
            [false, true] => 1,
            [false, false] | [true, true] => continue,
        };
        only.entry(observation.pair).or_default()[one].get_or_insert(observation);
    }
    let forks = only.values().filter_map(|both| match both {
        [Some(first), Some(second)] => {
            Some(format!("pair {}: {} saw only the first write, {} only the second", first.pair, first.how, second.how))
        }
        _ => None,
    });
    Findings::ok_if_empty(forks.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observation(pair: u64, seen: [bool; 2]) -> Observation {
        Observation { pair, how: format!("{seen:?}"), seen }
    }

    #[test]
    fn only_opposite_orders_of_the_same_pair_are_a_fork() {
        let one_order = [[false, false], [true, false], [true, true], [true, false]].map(|seen| observation(1, seen));
        assert_eq!(no_long_fork(&one_order), Ok(()));
        let other_pair = [observation(1, [true, false]), observation(2, [false, true])];
        assert_eq!(no_long_fork(&other_pair), Ok(()));
        let fork = [observation(1, [true, false]), observation(1, [true, true]), observation(1, [false, true])];
        assert_eq!(no_long_fork(&fork).unwrap_err().0.len(), 1);
    }
}
