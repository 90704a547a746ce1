//! Measures the network's part of a commit, from heartbeats.
//!
//! Load delays some responses and distance delays all, so only each replica's fastest recent response counts.

use std::time::{Duration, Instant};

use drover_keys::NodeId;

/// How long a response counts.
const WINDOW: Duration = Duration::from_secs(2);

struct Response {
    from: NodeId,
    took: Duration,
    at: Instant,
}

/// Recent responses to a leader's heartbeats.
#[derive(Default)]
pub(crate) struct RoundTrips {
    responses: Vec<Response>,
    to_quorum: Duration,
}

impl RoundTrips {
    pub fn record(&mut self, from: NodeId, sent: Instant, now: Instant) {
        let took = now - sent;
        // An earlier, slower response can never be the fastest again.
        self.responses.retain(|earlier| earlier.from != from || earlier.took < took);
        self.responses.push(Response { from, took, at: now });
    }

    /// Finds the round trip to the nearest replicas that form a quorum with the leader.
    pub fn update(&mut self, now: Instant, is_quorum: impl Fn(&[NodeId]) -> bool) {
        self.responses.retain(|response| now - response.at < WINDOW);
        self.responses.sort_by_key(|response| response.took);
        let nearest: Vec<_> = self.responses.iter().map(|response| response.from).collect();
        let needed = (0..=nearest.len()).find(|count| is_quorum(&nearest[..*count])).unwrap_or(0);
        self.to_quorum = self.responses[..needed].last().map_or(Duration::ZERO, |response| response.took);
    }

    /// The result of the last update. Zero for a sole voter, or without a quorum.
    pub fn to_quorum(&self) -> Duration {
        self.to_quorum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_recent_responses_of_a_quorum_count() {
        let (mut trips, start, ms) = (RoundTrips::default(), Instant::now(), Duration::from_millis);
        for (from, sent, took) in [(2, 0, 1), (3, 0, 90), (2, 100, 30), (3, 200, 70), (3, 300, 200)] {
            trips.record(NodeId(from), start + ms(sent), start + ms(sent + took));
        }
        // The time, the followers that a quorum needs, the expected round trip.
        for row @ (now, needed, expected) in [(500, 0, 0), (500, 1, 1), (500, 2, 70), (2_200, 1, 70), (2_200, 2, 0)] {
            trips.update(start + ms(now), |nodes| (2..=3).filter(|id| nodes.contains(&NodeId(*id))).count() >= needed);
            assert_eq!(trips.to_quorum(), ms(expected), "{row:?}");
        }
    }
}
