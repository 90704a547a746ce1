//! Lets one number from a node confirm the leaders of all its groups (`docs/internals/design/0054-leadership-proofs.md`).
//!
//! A replica turns to another leader or candidate only by saving a vote. A node counts the votes that it saves, and
//! returns the count with each heartbeat that it accepts. While the count is unchanged, the node still follows every
//! leader that it acknowledged at that count.

use std::sync::atomic::{AtomicU64, Ordering};

use drover_guards::{self as guards, Guard};
use drover_keys::NodeId;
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

    /// Returns the current count.
    pub fn read(&self) -> VoteCount {
        VoteCount { process: self.process, votes: self.votes.load(Ordering::SeqCst) }
    }
}

#[derive(Debug, Clone, Copy)]
struct Acknowledgement {
    node: NodeId,
    term: u64,
    count: VoteCount,
}

/// The last heartbeat that each follower has accepted from one replica, with the follower's count from just before.
#[derive(Debug, Default)]
pub struct Acknowledgements(Mutex<Vec<Acknowledgement>>);

impl Acknowledgements {
    /// Records that `node` read `count`, and then accepted this replica as the leader of `term`.
    pub fn record(&self, node: NodeId, term: u64, count: VoteCount) {
        let mut all = self.0.lock();
        all.retain(|earlier| earlier.node != node);
        all.push(Acknowledgement { node, term, count });
    }

    /// Drops the acknowledgement of `node`, until it accepts another heartbeat.
    pub fn forget(&self, node: NodeId) {
        self.0.lock().retain(|earlier| earlier.node != node);
    }

    /// The nodes that have acknowledged `term`.
    pub fn nodes(&self, term: u64) -> Vec<NodeId> {
        self.0.lock().iter().filter(|known| known.term == term).map(|known| known.node).collect()
    }

    /// Returns the node whose count this is, if that node had cast no vote above `term` when it read the count. A count
    /// below the acknowledged one was read before the acknowledgement, and terms only rise.
    pub fn follower(&self, term: u64, count: VoteCount) -> Option<NodeId> {
        let all = self.0.lock();
        let known = all.iter().find(|known| known.count.process == count.process)?;
        (known.term == term && count.votes <= known.count.votes).then_some(known.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_confirms_a_term_until_its_node_votes_or_restarts() {
        let (counter, acknowledgements) = (VoteCounter::new(7), Acknowledgements::default());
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
}
