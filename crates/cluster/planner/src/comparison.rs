//! Evaluates the digests that a group's voters took of one span at one log index.

use std::collections::BTreeMap;

use drover_guards::{self as guards, Guard};
use drover_wire::proto::storage::v1::Comparison;

/// The answers to one `DigestSpan`.
#[derive(Debug, Clone, Default)]
pub struct Round {
    /// The entry's log index.
    pub index: u64,
    /// The log index of the group's membership, which must not be joint.
    pub membership: u64,
    /// The number of voters, including those that are down.
    pub voters: usize,
    /// The digests of all voters that are up, by node.
    pub digests: BTreeMap<u64, u128>,
    /// The cursor after the span, or empty at the end of the store.
    pub next: Vec<u8>,
}

impl Round {
    fn majority(&self) -> Option<u128> {
        let all = || self.digests.values().copied();
        all().find(|digest| all().filter(|other| other == digest).count() > self.voters / 2)
    }

    /// The nodes that differ from the majority. If digests differ and there is no majority, those are all.
    pub fn suspects(&self) -> Vec<u64> {
        let majority = self.majority();
        let differ = self.digests.values().min() != self.digests.values().max();
        self.digests.keys().copied().filter(|node| differ && Some(self.digests[node]) != majority).collect()
    }

    /// Returns what the group records after `before`. The cursor never passes a difference.
    pub fn verdict(self, before: Comparison, now_ms: u64) -> Comparison {
        let mut after = Comparison { majority_index: 0, majority_digest: Default::default(), ..before };
        let is_complete = self.digests.len() == self.voters;
        if !self.suspects().is_empty() {
            after.differed_ms = now_ms;
            // A new replica is a copy of the leader, so its digest is no evidence against the other side.
            let found_in = after.disputed_in.take().unwrap_or(self.membership);
            match self.majority().filter(|_| found_in == self.membership || !guards::on(Guard::CopiesSettleNoDispute)) {
                Some(digest) => {
                    after.majority_index = self.index;
                    after.majority_digest = digest.to_be_bytes().to_vec().into();
                }
                None => after.disputed_in = Some(found_in),
            }
        } else if is_complete || after.disputed_in.is_none() {
            let began_ms = if after.cursor.is_empty() { now_ms } else { after.began_ms };
            after.began_ms = if is_complete { began_ms } else { 0 };
            if self.next.is_empty() && after.began_ms != 0 {
                after.compared_ms = after.began_ms;
            }
            after.cursor = self.next.into();
            after.disputed_in = None;
        }
        after
    }
}
