//! Vote counts, with which one poll of a node confirms the leaders of all groups that it follows
//! (`docs/internals/design/0054-leadership-proofs.md`).
//!
//! A replica turns to another leader or candidate only by saving a vote. A node counts the votes that it saves, and
//! returns the count with each heartbeat that it accepts. While the count is unchanged, the node still follows every
//! leader that it acknowledged at that count.

use std::sync::atomic::{AtomicU64, Ordering};

use drover_guards::{self as guards, Guard};
use drover_types::NodeId;
use drover_wire::proto::v1::VoteCount;
use parking_lot::Mutex;

/// Counts the votes that one process has begun to save, in all groups.
#[derive(Debug)]
pub struct VoteCounter {
    process: u64,
    votes: AtomicU64,
}

impl VoteCounter {
    /// Starts at zero. `process` must be random, because it tells this counter from those before a restart.
    pub fn new(process: u64) -> Self {
        Self { process, votes: AtomicU64::new(0) }
    }

    /// Counts a vote. The caller must not have saved it yet: a candidate can use it as soon as it is saved.
    pub fn count(&self) {
        self.votes.fetch_add(u64::from(guards::on(Guard::VotesCounted)), Ordering::SeqCst);
    }

    /// Returns the current count, without a clock.
    pub fn read(&self) -> VoteCount {
        VoteCount { process: self.process, votes: self.votes.load(Ordering::SeqCst), clock_unix_ms: 0 }
    }
}

#[derive(Debug, Clone, Copy)]
struct Acknowledgement {
    node: NodeId,
    /// The acknowledged term, or zero after [`Acknowledgements::forget`].
    term: u64,
    /// The acknowledged count. Its `clock_unix_ms` is the node's latest clock reading since the last
    /// [`Acknowledgements::take_clocks`], or zero.
    count: VoteCount,
}

/// The last heartbeat that each follower has accepted from one replica, with the follower's count from just before.
#[derive(Debug, Default)]
pub struct Acknowledgements(Mutex<Vec<Acknowledgement>>);

impl Acknowledgements {
    /// Records that `node` read `count`, and then accepted this replica as the leader of `term`.
    pub fn record(&self, node: NodeId, term: u64, mut count: VoteCount) {
        let mut all = self.0.lock();
        for earlier in all.extract_if(.., |earlier| earlier.node == node) {
            count.clock_unix_ms = count.clock_unix_ms.max(earlier.count.clock_unix_ms);
        }
        all.push(Acknowledgement { node, term, count });
    }

    /// Drops the acknowledgement of `node`, until it accepts another heartbeat.
    pub fn forget(&self, node: NodeId) {
        self.0.lock().iter_mut().filter(|known| known.node == node).for_each(|known| known.term = 0);
    }

    /// The nodes that have acknowledged `term`.
    pub fn nodes(&self, term: u64) -> Vec<NodeId> {
        self.0.lock().iter().filter(|known| known.term == term).map(|known| known.node).collect()
    }

    /// Returns the node whose count this is, if that node had cast no vote above `term` when it read the count. A count
    /// below the acknowledged one was read before the acknowledgement, and terms only rise. Also notes its clock.
    pub fn follower(&self, term: u64, count: VoteCount) -> Option<NodeId> {
        let mut all = self.0.lock();
        let known = all.iter_mut().find(|known| known.count.process == count.process)?;
        known.count.clock_unix_ms = known.count.clock_unix_ms.max(count.clock_unix_ms);
        (known.term == term && count.votes <= known.count.votes).then_some(known.node)
    }

    /// Passes `each` the latest wall clock, in Unix milliseconds, of each node that has shown one since the last call.
    pub fn take_clocks(&self, mut each: impl FnMut(NodeId, u64)) {
        for known in self.0.lock().iter_mut().filter(|known| known.count.clock_unix_ms != 0) {
            each(known.node, std::mem::take(&mut known.count.clock_unix_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_confirms_a_term_until_its_node_votes_or_restarts() {
        let counter = VoteCounter::new(7);
        let acknowledgements = Acknowledgements::default();
        let earlier = counter.read();
        counter.count();
        acknowledgements.record(NodeId(2), 5, counter.read());
        for count in [earlier, counter.read()] {
            assert_eq!(acknowledgements.follower(5, count), Some(NodeId(2)));
        }
        assert_eq!(
            acknowledgements.follower(4, counter.read()),
            None,
            "another leader may have come between the terms"
        );
        assert_eq!(acknowledgements.follower(5, VoteCounter::new(8).read()), None);
        counter.count();
        assert_eq!(acknowledgements.follower(5, counter.read()), None);
    }

    #[test]
    fn the_latest_clock_of_a_node_is_taken_once_even_if_the_node_has_voted() {
        let acknowledgements = Acknowledgements::default();
        let count = |votes, clock_unix_ms| VoteCount { process: 7, votes, clock_unix_ms };
        acknowledgements.record(NodeId(2), 5, count(1, 100));
        assert_eq!(acknowledgements.follower(5, count(2, 900)), None);
        acknowledgements.forget(NodeId(2));
        assert_eq!((acknowledgements.nodes(5), acknowledgements.follower(5, count(1, 100))), (vec![], None));
        acknowledgements.record(NodeId(2), 5, count(2, 200));
        let mut clocks = Vec::new();
        (0..2).for_each(|_| acknowledgements.take_clocks(|node, ms| clocks.push((node, ms))));
        assert_eq!(clocks, [(NodeId(2), 900)]);
    }
}
