//! Leader cache: chooses the node that receives a group's next request.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use drover_types::{GroupId, NodeId};
use parking_lot::Mutex;

use crate::retry::Suspicion;

/// How long a suspected node is tried last.
const SUSPICION_TTL: Duration = Duration::from_secs(5);

/// The last known leader and the suspected nodes of each group.
#[derive(Debug, Default)]
pub struct Leaders {
    groups: Mutex<HashMap<GroupId, GroupLeaders>>,
}

#[derive(Debug, Default)]
struct GroupLeaders {
    /// The node that last responded as leader.
    last_leader: Option<NodeId>,
    suspected: Vec<Suspect>,
}

/// A node that neither responded as leader nor gave a leader hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Suspect {
    node: NodeId,
    suspicion: Suspicion,
    until: Instant,
}

impl Leaders {
    /// The node that last responded as leader of `group`.
    pub fn last_leader(&self, group: GroupId) -> Option<NodeId> {
        self.groups.lock().get(&group)?.last_leader
    }

    /// Records that `node` responded as leader of `group`.
    pub fn set_leader(&self, group: GroupId, node: NodeId) {
        let mut groups = self.groups.lock();
        let cached = groups.entry(group).or_default();
        cached.last_leader = Some(node);
        cached.suspected.retain(|suspected| suspected.node != node);
    }

    /// Marks `node` as suspected after a failed attempt.
    pub fn suspect(&self, group: GroupId, node: NodeId, suspicion: Suspicion, now: Instant) {
        let mut groups = self.groups.lock();
        let cached = groups.entry(group).or_default();
        if cached.last_leader == Some(node) && suspicion == Suspicion::NotLeading {
            cached.last_leader = None;
        }
        cached.suspected.retain(|suspected| suspected.node != node);
        cached.suspected.push(Suspect { node, suspicion, until: now + SUSPICION_TTL });
    }

    /// Whether this node recently failed to reach `node`.
    pub fn is_unreachable(&self, group: GroupId, node: NodeId, now: Instant) -> bool {
        let groups = self.groups.lock();
        let mut suspected = groups.get(&group).into_iter().flat_map(|cached| &cached.suspected);
        suspected.any(|suspected| {
            suspected.node == node && suspected.suspicion == Suspicion::Unreachable && suspected.until > now
        })
    }

    /// Picks the node to try next: the believed leader or one of `members`, which must not be empty.
    pub fn pick(&self, group: GroupId, believed: Option<NodeId>, members: &[NodeId], now: Instant) -> NodeId {
        let mut groups = self.groups.lock();
        let Some(cached) = groups.get_mut(&group) else { return believed.unwrap_or(members[0]) };
        cached.suspected.retain(|suspected| suspected.until > now);
        choose(believed, members, &cached.suspected)
    }
}

/// Picks the first unsuspected node. If all are suspected, prefers reachable nodes, then the oldest suspicion.
fn choose(believed: Option<NodeId>, members: &[NodeId], suspected: &[Suspect]) -> NodeId {
    let suspicion =
        |node: NodeId| suspected.iter().find(|suspected| suspected.node == node).map(|one| (one.suspicion, one.until));
    let first = believed.unwrap_or(members[0]);
    members.iter().copied().fold(first, |best, node| if suspicion(node) < suspicion(best) { node } else { best })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(2);
    const A: NodeId = NodeId(3);
    const B: NodeId = NodeId(4);
    const C: NodeId = NodeId(5);

    #[test]
    fn a_suspected_node_is_tried_last() {
        use Suspicion::{NotLeading, Unreachable};
        let now = Instant::now();
        // Suspected nodes, believed leader, expected choice.
        type Row<'a> = (&'a [(NodeId, Suspicion)], Option<NodeId>, NodeId);
        let table: [Row<'_>; 8] = [
            (&[], None, A),
            (&[], Some(C), C),
            (&[(A, NotLeading)], None, B),
            (&[(A, NotLeading)], Some(A), B),
            (&[(A, NotLeading), (B, NotLeading)], Some(A), C),
            (&[(C, NotLeading), (A, NotLeading), (B, NotLeading)], Some(A), C),
            (&[(C, Unreachable), (B, NotLeading), (A, NotLeading)], Some(C), B),
            (&[(B, Unreachable), (C, Unreachable), (A, Unreachable)], Some(A), B),
        ];
        for (suspected, believed, expect) in table {
            let leaders = Leaders::default();
            for ((node, suspicion), ms) in suspected.iter().zip(0..) {
                leaders.suspect(GROUP, *node, *suspicion, now + Duration::from_millis(ms));
            }
            assert_eq!(leaders.pick(GROUP, believed, &[A, B, C], now), expect, "{suspected:?}, {believed:?}");
            let later = now + SUSPICION_TTL * 2;
            assert_eq!(leaders.pick(GROUP, believed, &[A, B, C], later), believed.unwrap_or(A), "suspicions expire");
        }
    }

    #[test]
    fn a_response_clears_the_suspicion_and_a_refusal_clears_the_cached_leader() {
        let leaders = Leaders::default();
        let now = Instant::now();
        leaders.set_leader(GROUP, A);
        leaders.suspect(GROUP, A, Suspicion::Unreachable, now);
        assert_eq!((leaders.last_leader(GROUP), leaders.is_unreachable(GROUP, A, now)), (Some(A), true));
        leaders.set_leader(GROUP, A);
        assert!(!leaders.is_unreachable(GROUP, A, now));
        leaders.suspect(GROUP, A, Suspicion::NotLeading, now);
        assert_eq!((leaders.last_leader(GROUP), leaders.is_unreachable(GROUP, A, now)), (None, false));
    }
}
