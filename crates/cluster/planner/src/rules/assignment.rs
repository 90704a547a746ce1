//! Assigns leaders to nodes as evenly as the replicas allow.
//!
//! The busiest node may share no group with the idlest, so the search follows chains: A hands a group to B, and B
//! another to C. Each chain lowers the sum of the squared counts, and the sum is minimal once no chain is left.

use std::collections::{BTreeMap, VecDeque};

/// A leadership that may move. Nodes are indexes into the counts.
pub(super) struct Choice {
    pub leader: usize,
    pub successors: Vec<usize>,
}

/// Returns the node for each of `choices`. `counts` includes the leaderships that cannot move.
pub(super) fn assign(counts: Vec<usize>, choices: &[Choice]) -> Vec<usize> {
    let mut held = vec![Vec::new(); counts.len()];
    for (index, choice) in choices.iter().enumerate() {
        held[choice.leader].push(index);
    }
    let owners = choices.iter().map(|choice| choice.leader).collect();
    let mut search = Search { choices, owners, held, is_final: vec![false; counts.len()], counts };
    while let Some(busiest) =
        (0..search.counts.len()).filter(|node| !search.is_final[*node]).max_by_key(|node| search.counts[*node])
    {
        search.relieve(busiest);
    }
    search.owners
}

struct Search<'a> {
    choices: &'a [Choice],
    owners: Vec<usize>,
    held: Vec<Vec<usize>>,
    counts: Vec<usize>,
    is_final: Vec<bool>,
}

impl Search<'_> {
    /// Shifts one leadership along the shortest chain from `start` to a node that has at least two fewer.
    fn relieve(&mut self, start: usize) {
        let mut reached_by = BTreeMap::from([(start, None)]);
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            let known = queue.len();
            // The latest arrivals come first: passing one on costs no further transfer.
            for &index in self.held[node].iter().rev() {
                let choice = &self.choices[index];
                for &next in choice.successors.iter().chain([&choice.leader]).filter(|next| !self.is_final[**next]) {
                    reached_by.entry(next).or_insert_with(|| {
                        queue.push_back(next);
                        Some(index)
                    });
                }
            }
            let idlest = queue.range(known..).copied().min_by_key(|next| self.counts[*next]);
            if let Some(mut to) = idlest.filter(|end| self.counts[*end] + 2 <= self.counts[start]) {
                self.counts[start] -= 1;
                self.counts[to] += 1;
                while let Some(index) = reached_by[&to] {
                    let from = std::mem::replace(&mut self.owners[index], to);
                    self.held[from].retain(|other| *other != index);
                    self.held[to].push(index);
                    to = from;
                }
                return;
            }
        }
        // These nodes reach only each other and are within one of the highest count, so no later chain can use them.
        for node in reached_by.into_keys() {
            self.is_final[node] = true;
        }
    }
}
