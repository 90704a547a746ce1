//! The client's cached view of routes, leaders and nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use drover_types::NodeId;
use drover_wire::proto::v1::Route;

use crate::keyspace::Locations;
use crate::node::Node;

#[derive(Debug, Clone)]
struct RouteEntry {
    start: Bytes,
    /// Index into `leaders`.
    group: usize,
}

/// Indexes nodes by id. If a node has two addresses, prefers one that is not in backoff, then the last to respond.
fn by_id(nodes: &[Arc<Node>]) -> HashMap<NodeId, Arc<Node>> {
    let mut named: Vec<_> = nodes.iter().filter_map(|node| Some((node.id()?, node.clone()))).collect();
    named.sort_by_key(|(_, node)| (!node.is_in_backoff(), node.last_response()));
    named.into_iter().collect()
}

/// An immutable snapshot of routes and nodes. Only the cached leaders change in place.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    /// The routes, sorted by start key. They tile the key space.
    routes: Vec<RouteEntry>,
    /// The cached leader of each group, or zero if unknown.
    leaders: Vec<AtomicU64>,
    nodes: Vec<Arc<Node>>,
    by_id: HashMap<NodeId, Arc<Node>>,
    /// The round-robin position. It outlives a refresh, or retries could keep choosing the same node.
    next: Arc<AtomicUsize>,
    pub(crate) locations: Locations,
}

impl Topology {
    /// Builds a snapshot. Keys below the first route have no cached leader.
    pub(crate) fn new(nodes: Vec<Arc<Node>>, routes: &[Route], locations: Locations) -> Self {
        let mut slots: HashMap<u64, usize> = HashMap::new();
        let mut leaders = Vec::new();
        let mut entries: Vec<RouteEntry> = routes
            .iter()
            .map(|route| {
                let group = *slots.entry(route.group_id).or_insert_with(|| {
                    leaders.push(AtomicU64::new(route.leader));
                    leaders.len() - 1
                });
                RouteEntry { start: route.start.clone(), group }
            })
            .collect();
        entries.sort_by(|a, b| a.start.cmp(&b.start));
        let by_id = by_id(&nodes);
        Self { routes: entries, leaders, locations, nodes, by_id, next: Arc::default() }
    }

    /// Returns a copy with the same nodes but different routes.
    pub(crate) fn with_routes(&self, routes: &[Route], locations: Locations) -> Self {
        Self { next: Arc::clone(&self.next), ..Self::new(self.nodes.clone(), routes, locations) }
    }

    /// Returns a copy with the same routes and leaders but different nodes.
    pub(crate) fn with_nodes(&self, nodes: Vec<Arc<Node>>) -> Self {
        let leaders = self.leaders.iter().map(|leader| AtomicU64::new(leader.load(Ordering::Relaxed))).collect();
        let by_id = by_id(&nodes);
        Self {
            routes: self.routes.clone(),
            leaders,
            locations: self.locations.clone(),
            nodes,
            by_id,
            next: Arc::clone(&self.next),
        }
    }

    pub(crate) fn nodes(&self) -> &[Arc<Node>] {
        &self.nodes
    }

    /// The cached leader of the group that owns `key`.
    fn leader_slot(&self, key: &[u8]) -> Option<&AtomicU64> {
        let key = &*self.locations.forward(key);
        let after = self.routes.partition_point(|route| route.start.as_ref() <= key);
        self.routes.get(after.checked_sub(1)?).map(|route| &self.leaders[route.group])
    }

    /// Picks the node for `key`: the cached leader unless it just failed, otherwise the next node in round-robin order.
    pub(crate) fn pick(&self, key: &[u8], avoid: Option<&Arc<Node>>) -> Option<Arc<Node>> {
        self.pick_preferring(self.leader_slot(key).map(|slot| NodeId(slot.load(Ordering::Relaxed))), avoid)
    }

    /// Like [`Topology::pick`], for any `leader`. Without one, the nodes take turns.
    pub(crate) fn pick_preferring(&self, leader: Option<NodeId>, avoid: Option<&Arc<Node>>) -> Option<Arc<Node>> {
        let allowed = |node: &Arc<Node>| !avoid.is_some_and(|avoid| Arc::ptr_eq(avoid, node));
        let usable = |node: &Arc<Node>| allowed(node) && !node.is_in_backoff();
        if let Some(node) = leader.and_then(|id| self.by_id.get(&id)).filter(|node| usable(node)) {
            return Some(node.clone());
        }
        self.round_robin(usable).or_else(|| self.round_robin(allowed)).or_else(|| self.round_robin(|_| true)).cloned()
    }

    fn round_robin(&self, usable: impl Fn(&Arc<Node>) -> bool) -> Option<&Arc<Node>> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        (0..self.nodes.len()).map(|i| &self.nodes[(first.wrapping_add(i)) % self.nodes.len()]).find(|node| usable(node))
    }

    /// Caches the leader of the group that owns `key`. Returns false if the leader's address is unknown.
    pub(crate) fn learn_leader(&self, key: &[u8], leader: NodeId) -> bool {
        if let Some(slot) = self.leader_slot(key)
            && slot.load(Ordering::Relaxed) != leader.0
        {
            slot.store(leader.0, Ordering::Relaxed);
        }
        self.knows(leader)
    }

    /// Clears the cached leader for `key` if it is `node`, which just timed out and may have been deposed without
    /// knowing. Calls then go round-robin until a response names the leader.
    pub(crate) fn invalidate_leader(&self, key: &[u8], node: NodeId) {
        if let Some(slot) = self.leader_slot(key) {
            // The exchange fails harmlessly if the cached leader has already changed.
            let _ = slot.compare_exchange(node.0, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Whether the node's address is known.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.by_id.contains_key(&node)
    }

    /// Whether the address of every cached leader is known.
    pub(crate) fn knows_all_leaders(&self) -> bool {
        let known = |slot: &AtomicU64| match slot.load(Ordering::Relaxed) {
            0 => true,
            id => self.knows(NodeId(id)),
        };
        self.leaders.iter().all(known)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::node::Caller;

    fn node(id: u64) -> Arc<Node> {
        at(&format!("host{id}:1"), id)
    }

    fn at(address: &str, id: u64) -> Arc<Node> {
        Node::new(address, Some(NodeId(id)), Duration::from_secs(1), &Caller::default()).unwrap()
    }

    fn route(start: &str, group_id: u64, leader: u64) -> Route {
        Route { start: Bytes::copy_from_slice(start.as_bytes()), group_id, leader, ..Route::default() }
    }

    fn three_groups() -> Topology {
        let nodes = (1..=3).map(node).collect();
        // Unsorted on purpose; group 7 has two routes.
        Topology::new(
            nodes,
            &[route("m", 8, 2), route("", 7, 1), route("t", 7, 1), route("p", 9, 0)],
            Locations::default(),
        )
    }

    fn picked(topology: &Topology, key: &str) -> u64 {
        topology.pick(key.as_bytes(), None).unwrap().id().unwrap().0
    }

    #[tokio::test]
    async fn a_key_goes_to_the_cached_leader_of_its_route() {
        let topology = three_groups();
        for (key, leader) in [("", 1), ("a", 1), ("lzz", 1), ("m", 2), ("o", 2), ("t", 1), ("zz", 1)] {
            assert_eq!(picked(&topology, key), leader, "{key}");
        }
    }

    #[tokio::test]
    async fn nodes_are_picked_round_robin_without_a_cached_leader() {
        let topology = three_groups();
        let mut seen: Vec<u64> = (0..3).map(|_| picked(&topology, "p")).collect();
        seen.sort_unstable();
        assert_eq!(seen, [1, 2, 3]);
    }

    #[tokio::test]
    async fn a_hint_moves_all_routes_of_the_group_and_no_other() {
        let topology = three_groups();
        assert!(topology.learn_leader(b"a", NodeId(3)));
        assert_eq!(picked(&topology, "a"), 3);
        assert_eq!(picked(&topology, "z"), 3);
        assert_eq!(picked(&topology, "m"), 2);
        assert!(topology.knows_all_leaders());
        assert!(!topology.learn_leader(b"m", NodeId(99)));
        assert!(!topology.knows_all_leaders());
    }

    #[tokio::test]
    async fn invalidating_the_leader_falls_back_to_round_robin_until_a_hint() {
        let topology = three_groups();
        topology.invalidate_leader(b"a", NodeId(2));
        assert_eq!(picked(&topology, "a"), 1, "node 2 is not the cached leader");
        topology.invalidate_leader(b"a", NodeId(1));
        let mut seen: Vec<u64> = (0..3).map(|_| picked(&topology, "a")).collect();
        seen.sort_unstable();
        assert_eq!((seen, picked(&topology, "m")), (vec![1, 2, 3], 2));
        assert!(topology.learn_leader(b"a", NodeId(3)));
        assert_eq!(picked(&topology, "a"), 3);
    }

    #[tokio::test]
    async fn a_node_with_two_addresses_uses_the_working_one() {
        for (failed, works) in [(0, "new:1"), (1, "old:1")] {
            let both = [at("old:1", 1), at("new:1", 1)];
            both[failed].back_off();
            assert_eq!(by_id(&both)[&NodeId(1)].address(), works);
        }
    }

    #[tokio::test]
    async fn a_failed_node_is_skipped_while_another_is_available() {
        let topology = three_groups();
        let leader = topology.pick(b"m", None).unwrap();
        for _ in 0..6 {
            assert_ne!(topology.pick(b"m", Some(&leader)).unwrap().id(), leader.id());
        }
        leader.back_off();
        assert_ne!(topology.pick(b"m", None).unwrap().id(), leader.id());
        let alone = Topology::new(vec![leader.clone()], &[], Locations::default());
        assert_eq!(alone.pick(b"m", Some(&leader)).unwrap().id(), leader.id());
    }
}
