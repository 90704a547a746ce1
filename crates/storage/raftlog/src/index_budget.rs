//! Shares the memory for the engine's index among the groups of a node.

/// The size of raft-engine's index record for one entry.
const BYTES_PER_ENTRY: u64 = 48;

/// Returns the highest limit on a log's length with which logs of these `lengths` have an index of at most `bytes`.
pub(crate) fn entries_per_group(mut lengths: Vec<u64>, bytes: u64) -> u64 {
    let budget = bytes / BYTES_PER_ENTRY;
    if lengths.iter().sum::<u64>() <= budget {
        return budget;
    }
    // A log that is shorter than its equal share leaves the rest to the longer ones.
    lengths.sort_unstable();
    let mut left = budget;
    for (position, length) in lengths.iter().enumerate() {
        let share = left / (lengths.len() - position) as u64;
        if *length > share {
            return share;
        }
        left -= length;
    }
    unreachable!("the lengths exceed the budget, so one exceeds its share")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_logs_of_an_index_that_is_too_large_are_limited() {
        let limit = |lengths: &[u64]| entries_per_group(lengths.to_vec(), 100 * BYTES_PER_ENTRY);
        assert_eq!(limit(&[]), 100);
        assert_eq!(limit(&[90, 5, 5]), 100);
        assert_eq!(limit(&[95, 5, 5]), 90);
        assert_eq!(limit(&[60, 10, 60]), 45);
        assert_eq!(limit(&[50; 10]), 10);
    }
}
