//! Decides where a node gets the catalog from. Does no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_catalog::{Catalog, Meta, ReplicaState, Topology};
use drover_types::{CatalogVersion, GroupId, NodeId};

/// How long a silence counts as the local replica's loss of contact with its group.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time between the starts of two watches, and between the first and the last.
const START_STEP: Duration = Duration::from_millis(200);
const START_WINDOW: Duration = Duration::from_secs(1);

/// How far a copy of the catalog has advanced. The topology and the routes arrive separately.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    pub revision: u64,
    pub routes: CatalogVersion,
}

impl Position {
    pub fn of(meta: &Meta) -> Self {
        Self { revision: meta.revision, routes: meta.version }
    }

    /// Whether this copy is known to have all that the leader had. `leader` is `None` if no leader responded.
    pub fn has_reached(self, leader: Option<Position>) -> bool {
        leader.is_some_and(|leader| self.revision >= leader.revision && self.routes >= leader.routes)
    }
}

/// Which other nodes to watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    None,
    /// The members of the default group, one of which leads it.
    Members,
    /// Every node and seed. The known members may be out of reach, replaced or at new addresses.
    All,
}

impl Scope {
    /// `confirmed` is the result of the last check against the leader. It overrides the replica's own view, because a
    /// replica that cannot store entries still receives heartbeats.
    pub fn new(confirmed: bool, replica_is_current: bool) -> Self {
        match (confirmed, replica_is_current) {
            (true, true) => Self::None,
            (true, false) => Self::Members,
            (false, _) => Self::All,
        }
    }
}

/// The addresses that the node at `me` watches, members of the default group first.
pub(super) fn select(scope: Scope, known: &Topology, seeds: &[String], me: &str) -> Vec<String> {
    let members = known.groups.get(&GroupId::DEFAULT).into_iter().flat_map(|group| group.replicas.keys());
    let members = members.filter_map(|node| known.nodes.get(node)).map(|node| &node.address);
    let addresses: Vec<&String> = match scope {
        Scope::None => Vec::new(),
        Scope::Members => members.collect(),
        Scope::All => members.chain(known.nodes.values().map(|node| &node.address)).chain(seeds).collect(),
    };
    let mut seen = BTreeSet::from([me]);
    addresses.into_iter().filter(|&address| seen.insert(address.as_str())).cloned().collect()
}

/// When to start each of `count` new watches. A watch asks only for what the caches lack at its start, so a later one
/// need not fetch the whole route map again.
pub(super) fn start_delays(count: usize) -> impl Iterator<Item = Duration> {
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    (0..count).map(move |index| START_STEP.min(START_WINDOW / count) * index)
}

/// Whether the replica on `node` can be the only source: its catalog is at least as new as `known`, it is active, and
/// it is in contact with its group. A leaving replica stops receiving entries and may never see its own removal.
pub(super) fn is_current(catalog: &Catalog, known: &Topology, node: NodeId, last_contact: Option<Duration>) -> bool {
    let mine = catalog.group(GroupId::DEFAULT).and_then(|group| group.replicas.get(&node));
    catalog.revision() >= known.revision
        && mine.is_some_and(|replica| replica.state == ReplicaState::Active)
        && last_contact.is_some_and(|silent| silent < CONTACT_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use drover_catalog::{
        Bootstrap, BootstrapNode, CatalogCommand, CatalogCommandKind, CatalogSettings, GroupDescriptor, NodeAddresses,
        RequestId, Route, RouteState,
    };

    use super::*;

    #[test]
    fn a_node_watches_more_peers_the_less_it_can_confirm() {
        let node = |n| (NodeId(n), NodeAddresses { address: format!("n{n}"), admin_address: String::new() });
        let group = GroupDescriptor::new(GroupId::DEFAULT, &[2, 3, 4].map(NodeId).into());
        let known = Topology { revision: 5, nodes: [1, 2, 3, 4].map(node).into(), groups: [(group.id, group)].into() };
        let seeds = ["n4", "seed"].map(str::to_owned);
        let at = |revision, routes| Position { revision, routes: CatalogVersion(routes) };
        let all = "n3 n4 n1 seed";
        let table = [
            (Some(at(5, 2)), true, ""),
            (Some(at(4, 1)), true, ""),
            (Some(at(5, 2)), false, "n3 n4"),
            (Some(at(6, 2)), true, all),
            (Some(at(5, 3)), false, all),
            (None, true, all),
        ];
        for (leader, replica_is_current, expect) in table {
            let scope = Scope::new(at(5, 2).has_reached(leader), replica_is_current);
            assert_eq!(select(scope, &known, &seeds, "n2").join(" "), expect, "{leader:?} {replica_is_current}");
        }
        assert_eq!(select(Scope::All, &Topology::default(), &seeds, "n2"), seeds);
    }

    #[test]
    fn any_number_of_watches_start_within_a_second() {
        let last_ms = [0, 1, 3, 1_000].map(|count| start_delays(count).last().map(|delay| delay.as_millis()));
        assert_eq!(last_ms, [None, Some(0), Some(400), Some(999)]);
    }

    #[test]
    fn the_local_replica_is_the_only_source_only_while_current() {
        let id = |n: u64| NodeId(n);
        let node = |n: u64| (id(n), BootstrapNode { address: format!("n{n}:1"), admin_address: format!("n{n}:2") });
        let route = Route {
            id: drover_types::RouteId(1),
            interval: drover_types::Interval::all(),
            group: GroupId::DEFAULT,
            shard: drover_types::ShardId(1),
            state: RouteState::Active,
        };
        let mut catalog = Catalog::default();
        let run = |catalog: &mut Catalog, n: u8, kind| {
            let command = CatalogCommand::new(RequestId([n; 16]), "test".to_owned(), kind);
            catalog.apply(&command).unwrap();
        };
        let bootstrap = Bootstrap {
            settings: CatalogSettings::default(),
            routes: vec![route],
            groups: [(GroupId::DEFAULT, [1, 2].map(id).into())].into(),
            nodes: [1, 2].map(node).into(),
        };
        run(&mut catalog, 1, CatalogCommandKind::Bootstrap(Box::new(bootstrap)));
        let now = Some(Duration::ZERO);
        let long_ago = Some(CONTACT_TIMEOUT);
        let known = catalog.topology();
        let newer = Topology { revision: known.revision + 1, ..known.clone() };
        let table = [
            (&known, 1, now, true),
            (&known, 1, long_ago, false),
            (&known, 1, None, false),
            (&known, 9, now, false),
            (&newer, 1, now, false),
            (&Topology::default(), 1, now, true),
        ];
        for (known, node, contact, up_to_date) in table {
            assert_eq!(
                is_current(&catalog, known, id(node), contact),
                up_to_date,
                "{} {node} {contact:?}",
                known.revision
            );
        }
        assert!(!is_current(&Catalog::default(), &Topology::default(), id(1), now));
    }
}
