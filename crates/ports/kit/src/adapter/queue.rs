//! Decides which waiting items run together. Does no I/O.
//!
//! A running batch owns its keys. An item waits while any of its keys is owned, or wanted by an earlier item that still
//! waits, so an item with many keys cannot starve.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use bytes::Bytes;

pub(crate) type Keys = BTreeSet<Bytes>;

/// Items that may start as one batch, and the keys that it owns until [`Queue::finish`].
#[derive(Debug, PartialEq)]
pub(crate) struct Ready<T> {
    pub keys: Keys,
    pub items: Vec<T>,
}

pub(crate) struct Queue<T> {
    owned: HashSet<Bytes>,
    /// In order of arrival.
    waiting: VecDeque<(Keys, T)>,
    /// The keys of all waiting items.
    wanted: HashSet<Bytes>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { owned: HashSet::new(), waiting: VecDeque::new(), wanted: HashSet::new() }
    }
}

impl<T> Queue<T> {
    pub fn arrive(&mut self, keys: Keys, item: T) -> Option<Ready<T>> {
        if !self.try_own(&keys) {
            self.wait(keys, item);
            return None;
        }
        Some(Ready { keys, items: vec![item] })
    }

    /// Takes `keys` until [`Queue::finish`], unless an item with those keys would have to wait.
    pub fn try_own(&mut self, keys: &Keys) -> bool {
        let is_free = !self.is_blocked(keys);
        if is_free {
            self.owned.extend(keys.iter().cloned());
        }
        is_free
    }

    /// Takes the waiting items that need only keys of the batch that owns `owned`.
    pub fn join(&mut self, owned: &Keys) -> Vec<T> {
        let joined = self.take(owned, |queue, keys| keys.is_subset(owned) && !queue.is_wanted(keys));
        joined.into_iter().map(|(_, item)| item).collect()
    }

    /// Frees the keys of a batch, and returns the batches that can start now.
    pub fn finish(&mut self, owned: &Keys) -> Vec<Ready<T>> {
        for key in owned {
            self.owned.remove(key);
        }
        let batches = group(self.take(owned, |queue, keys| !queue.is_blocked(keys)));
        self.owned.extend(batches.iter().flat_map(|batch| &batch.keys).cloned());
        batches
    }

    /// Removes and returns the items that satisfy `may_start`. During each call, the queue holds only the earlier items
    /// that still wait. Does nothing if no item wants any of the `offered` keys.
    fn take(&mut self, offered: &Keys, may_start: impl Fn(&Self, &Keys) -> bool) -> Vec<(Keys, T)> {
        let mut taken = Vec::new();
        if self.is_wanted(offered) {
            self.wanted.clear();
            for (keys, item) in std::mem::take(&mut self.waiting) {
                if may_start(self, &keys) { taken.push((keys, item)) } else { self.wait(keys, item) }
            }
        }
        taken
    }

    fn wait(&mut self, keys: Keys, item: T) {
        self.wanted.extend(keys.iter().cloned());
        self.waiting.push_back((keys, item));
    }

    fn is_wanted(&self, keys: &Keys) -> bool {
        keys.iter().any(|key| self.wanted.contains(key))
    }

    fn is_blocked(&self, keys: &Keys) -> bool {
        self.is_wanted(keys) || keys.iter().any(|key| self.owned.contains(key))
    }
}

/// Puts items that share a key in one batch, where they keep their order.
fn group<T>(items: Vec<(Keys, T)>) -> Vec<Ready<T>> {
    // A union-find forest. The root of each tree is its earliest item.
    let mut parents: Vec<usize> = (0..items.len()).collect();
    let root = |parents: &[usize], mut index: usize| {
        while parents[index] != index {
            index = parents[index];
        }
        index
    };
    let mut first_users = HashMap::new();
    for (index, (keys, _)) in items.iter().enumerate() {
        for key in keys {
            let ours = root(&parents, index);
            let theirs = root(&parents, *first_users.entry(key).or_insert(index));
            parents[ours.max(theirs)] = ours.min(theirs);
        }
    }
    let mut batches: Vec<_> = items.iter().map(|_| Ready { keys: Keys::new(), items: Vec::new() }).collect();
    for (index, (keys, item)) in items.into_iter().enumerate() {
        let batch = &mut batches[root(&parents, index)];
        batch.keys.extend(keys);
        batch.items.push(item);
    }
    batches.retain(|batch| !batch.items.is_empty());
    batches
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keys(letters: &str) -> Keys {
        letters.bytes().map(|letter| vec![letter].into()).collect()
    }

    #[test]
    fn waiters_that_share_keys_become_one_batch() {
        let mut queue = Queue::default();
        assert!(queue.arrive(keys("abc"), 0).is_some());
        for (item, letters) in [(1, "a"), (2, "b"), (3, "c"), (4, "abd"), (5, "d")] {
            assert_eq!(queue.arrive(keys(letters), item), None);
        }
        assert!(queue.arrive(keys("e"), 6).is_some());
        let expected =
            [Ready { keys: keys("abd"), items: vec![1, 2, 4, 5] }, Ready { keys: keys("c"), items: vec![3] }];
        assert_eq!(queue.finish(&keys("abc")), expected);
    }

    proptest! {
        #[test]
        fn every_item_runs_once_and_in_order_on_each_key(events in prop::collection::vec(("[a-e]{0,3}", 0..4, 0..9usize), 0..40)) {
            let mut queue = Queue::default();
            let mut running = Vec::<Ready<usize>>::new();
            let mut finished = Vec::new();
            for (item, (letters, event, pick)) in events.iter().enumerate() {
                running.extend(queue.arrive(keys(letters), item));
                let mut batch = running.swap_remove(pick % running.len());
                prop_assert!(running.iter().all(|other| other.keys.is_disjoint(&batch.keys)));
                if *event == 0 {
                    running.extend(queue.finish(&batch.keys));
                    finished.extend(batch.items);
                    continue;
                }
                if *event == 1 {
                    batch.items.extend(queue.join(&batch.keys));
                }
                running.push(batch);
            }
            while let Some(batch) = running.pop() {
                running.extend(queue.finish(&batch.keys));
                finished.extend(batch.items);
            }
            prop_assert_eq!(finished.len(), events.len());
            prop_assert!(queue.owned.is_empty() && queue.wanted.is_empty());
            for letter in 'a'..='e' {
                prop_assert!(finished.iter().filter(|item| events[**item].0.contains(letter)).is_sorted());
            }
        }
    }
}
