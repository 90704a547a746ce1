//! The unanswered keep-alives of one stream.
//!
//! etcd's Go client repeats each unanswered request every 500 ms, so a delay multiplies the requests. Those for one
//! lease share a renewal, but only until it starts. A response thus never reports a renewal from before its request.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// The memory of a request, and of a renewal, including spare capacity.
const REQUEST_BYTES: usize = 16;
const RENEWAL_BYTES: usize = 192;

/// Where a renewal leaves the response to all of its requests.
pub(super) type Slot<T> = Arc<OnceLock<T>>;

pub(super) struct Queue<T> {
    /// One entry per request, oldest first.
    requests: VecDeque<Slot<T>>,
    /// The renewals that have not started, by lease.
    waiting: HashMap<i64, Slot<T>>,
    /// The keys of `waiting`, oldest first.
    order: VecDeque<i64>,
    /// The renewals that have an unanswered request.
    renewals: usize,
}

impl<T: Clone> Queue<T> {
    pub fn new() -> Self {
        Self { requests: VecDeque::new(), waiting: HashMap::new(), order: VecDeque::new(), renewals: 0 }
    }

    pub fn push(&mut self, lease: i64) {
        let slot = self.waiting.entry(lease).or_insert_with(|| {
            self.order.push_back(lease);
            self.renewals += 1;
            Slot::default()
        });
        self.requests.push_back(Arc::clone(slot));
    }

    /// Takes the oldest waiting renewal. The caller must fill its slot, and drop it before the next [`Queue::pop`].
    pub fn start(&mut self) -> Option<(i64, Slot<T>)> {
        self.waiting.remove_entry(&self.order.pop_front()?)
    }

    /// The response to the oldest request, once it is known.
    pub fn pop(&mut self) -> Option<T> {
        let response = self.requests.front()?.get()?.clone();
        self.renewals -= usize::from(Arc::strong_count(&self.requests.pop_front()?) == 1);
        if self.is_empty() {
            // Free the capacity that a burst has left.
            *self = Self::new();
        }
        Some(response)
    }

    pub fn has_waiting(&self) -> bool {
        !self.order.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.requests.len() * REQUEST_BYTES + self.renewals * RENEWAL_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_share_only_a_later_renewal_and_each_gets_a_response_in_order() {
        let mut queue = Queue::new();
        [1, 2, 1].into_iter().for_each(|lease| queue.push(lease));
        let (_, first) = queue.start().unwrap();
        [1, 2, 1].into_iter().for_each(|lease| queue.push(lease));
        while let Some((lease, slot)) = queue.start() {
            slot.set(lease * 10).unwrap();
        }
        assert_eq!((queue.pop(), queue.renewals), (None, 3));
        first.set(1).unwrap();
        drop(first);
        let responses = Vec::from_iter(std::iter::from_fn(|| Some((queue.pop()?, queue.renewals))));
        assert_eq!(responses, [(1, 3), (20, 3), (1, 2), (10, 2), (20, 1), (10, 0)]);
    }
}
