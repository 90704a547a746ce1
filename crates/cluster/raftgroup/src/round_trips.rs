//! Measures the network's part of a commit, from the heartbeats of all leaders on a node.
//!
//! Load delays some responses and distance delays all, so only each peer's fastest recent response counts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drover_types::NodeId;

/// How long a response counts.
const WINDOW: Duration = Duration::from_secs(2);
/// Busy groups need no heartbeats, but a peer gets one this often to be measured.
const SPACING: Duration = Duration::from_millis(200);

struct Response {
    took: Duration,
    at: Instant,
}

/// Each peer's recent responses, oldest and fastest first.
#[derive(Default)]
pub(crate) struct RoundTrips(BTreeMap<NodeId, Vec<Response>>);

impl RoundTrips {
    pub fn record(&mut self, from: NodeId, sent: Instant, now: Instant) {
        let responses = self.0.entry(from).or_default();
        let took = now - sent;
        // An earlier, slower response can never be the fastest again.
        responses.retain(|earlier| earlier.took < took && now - earlier.at < WINDOW);
        responses.push(Response { took, at: now });
    }

    pub fn is_fresh(&self, node: NodeId, now: Instant) -> bool {
        self.0.get(&node).and_then(|responses| responses.last()).is_some_and(|last| now - last.at < SPACING)
    }

    /// The nearest `followers` that form a quorum with the leader, and the round trip to them, which is zero if none do.
    pub fn to_quorum(
        &self,
        followers: impl Iterator<Item = NodeId>,
        now: Instant,
        is_quorum: impl Fn(&[NodeId]) -> bool,
    ) -> (Duration, Vec<NodeId>) {
        let fastest = |node| Some((self.0.get(&node)?.iter().find(|response| now - response.at < WINDOW)?.took, node));
        let mut nearest = Vec::from_iter(followers.filter_map(fastest));
        nearest.sort_unstable();
        let (took, nodes): (Vec<_>, Vec<_>) = nearest.into_iter().unzip();
        let needed = (0..=nodes.len()).find(|count| is_quorum(&nodes[..*count])).unwrap_or(0);
        (took[..needed].last().copied().unwrap_or_default(), nodes[..needed].to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_recent_responses_of_a_quorum_count() {
        let mut trips = RoundTrips::default();
        let start = Instant::now();
        let ms = Duration::from_millis;
        for (from, sent, took) in [(2, 0, 1), (3, 0, 90), (2, 100, 30), (3, 200, 70), (3, 300, 200), (4, 0, 2)] {
            trips.record(NodeId(from), start + ms(sent), start + ms(sent + took));
        }
        // The time, the followers that a quorum needs, the expected round trip.
        for row @ (now, needed, expected) in [(500, 0, 0), (500, 1, 1), (500, 2, 70), (2_200, 1, 70), (2_200, 2, 0)] {
            let (found, _) = trips.to_quorum((2..=3).map(NodeId), start + ms(now), |nodes| nodes.len() >= needed);
            assert_eq!(found, ms(expected), "{row:?}");
        }
        assert_eq!([2, 3, 5].map(|node| trips.is_fresh(NodeId(node), start + ms(500))), [false, true, false]);
    }
}
