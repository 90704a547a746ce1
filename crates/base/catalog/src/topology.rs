//! The cluster topology, and how a node reconciles its local replicas with it.

use std::collections::BTreeMap;

use drover_guards::{self as guards, Guard};
use drover_types::{GroupId, NodeId, ReplicaId};

use crate::{Catalog, GroupDescriptor, ReplicaState};

/// Node addresses and desired replica placement at one catalog revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    /// The catalog revision. Zero if the topology is unknown.
    pub revision: u64,
    /// The addresses of each node.
    pub nodes: BTreeMap<NodeId, NodeAddresses>,
    /// The desired replicas of each group, and the [tombstones](GroupDescriptor::tombstone) of removed groups.
    pub groups: BTreeMap<GroupId, GroupDescriptor>,
}

/// A node's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddresses {
    /// The address for clients and other nodes.
    pub address: String,
    /// The address for health checks and metrics. May be empty.
    pub admin_address: String,
}

/// A node's local replica state for a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holding {
    /// The node holds this replica.
    Held(ReplicaId),
    /// The node holds no replica. This is the last one it held.
    Gone(ReplicaId),
}

/// A node's next action for one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostingStep {
    /// Open a new, empty replica that catches up from the group.
    Open {
        /// The replica's group.
        group: GroupId,
        /// The replica id.
        replica: ReplicaId,
    },
    /// Open the first replica of a new group, and initialize the group with it as the only voter.
    Found {
        /// The replica's group.
        group: GroupId,
        /// The replica id.
        replica: ReplicaId,
    },
    /// Stop a replica and delete its data, because the group has permanently removed it.
    Destroy {
        /// The replica's group.
        group: GroupId,
        /// The replica id.
        replica: ReplicaId,
    },
    /// The catalog lists a voter on this node, but the node does not have it. The node cannot recreate it, because an
    /// empty replica would have lost its votes and acknowledged entries.
    Lost {
        /// The replica's group.
        group: GroupId,
        /// The replica id.
        replica: ReplicaId,
    },
}

impl Catalog {
    /// The current node addresses and desired replica placement.
    pub fn topology(&self) -> Topology {
        let addresses = |entry: &crate::NodeEntry| NodeAddresses {
            address: entry.address.clone(),
            admin_address: entry.admin_address.clone(),
        };
        let groups = self.groups().cloned().chain(self.removed_groups().map(GroupDescriptor::tombstone));
        Topology {
            revision: self.revision(),
            nodes: self.nodes().map(|entry| (entry.id, addresses(entry))).collect(),
            groups: groups.map(|group| (group.id, group)).collect(),
        }
    }
}

/// Computes the steps for `node`, given the replicas that it holds or previously held.
///
/// This is safe with an arbitrarily stale topology. A replica is destroyed only if its id was allocated and is no
/// longer listed, which is permanent. A replica that was destroyed or may have voted is never recreated.
pub fn hosting_steps(node: NodeId, have: &BTreeMap<GroupId, Holding>, topology: &Topology) -> Vec<HostingStep> {
    let step = |descriptor: &GroupDescriptor| {
        let group = descriptor.id;
        let (held, gone) = match have.get(&group) {
            Some(Holding::Held(replica)) => (Some(*replica), None),
            Some(Holding::Gone(replica)) => (None, Some(*replica)),
            None => (None, None),
        };
        match (descriptor.replicas.get(&node), held) {
            (None, None) => None,
            // The topology predates the replica's destruction.
            (Some(listed), None) if gone.is_some_and(|gone| listed.id <= gone) && guards::on(Guard::GoneStaysGone) => {
                None
            }
            (Some(listed), None) if descriptor.founder().is_some() => {
                Some(HostingStep::Found { group, replica: listed.id })
            }
            (Some(listed), None) if listed.state == ReplicaState::Joining || !guards::on(Guard::VotersNotReopened) => {
                Some(HostingStep::Open { group, replica: listed.id })
            }
            (Some(listed), None) => Some(HostingStep::Lost { group, replica: listed.id }),
            (Some(listed), Some(replica)) if listed.id == replica => None,
            // The local replica's id was allocated but is no longer listed, so it was dropped.
            (_, Some(replica)) if replica < descriptor.next_replica || !guards::on(Guard::DestroyOnlyDropped) => {
                Some(HostingStep::Destroy { group, replica })
            }
            // The topology is older than the replica.
            (_, Some(_)) => None,
        }
    };
    topology.groups.values().filter_map(step).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::apply::tests::{V1, World, nodes, register};
    use crate::{CatalogCommandKind as Kind, Replica, ReplicaRole};

    const ME: NodeId = NodeId(4);
    const GROUP: GroupId = GroupId(2);

    fn topology(listed: Option<(u64, ReplicaState)>, next: u64) -> Topology {
        let mut group = GroupDescriptor::new(GROUP, &nodes([1, 2, 3]));
        group.next_replica = ReplicaId(next);
        if let Some((id, state)) = listed {
            let role = if state == ReplicaState::Joining { ReplicaRole::Learner } else { ReplicaRole::Voter };
            group.replicas.insert(ME, Replica { id: ReplicaId(id), role, state });
        }
        Topology { revision: 1, nodes: BTreeMap::new(), groups: BTreeMap::from([(GROUP, group)]) }
    }

    #[test]
    fn every_difference_has_a_step() {
        use ReplicaState::{Active, Joining, Leaving};
        let group = GROUP;
        let open = |n| Some(HostingStep::Open { group, replica: ReplicaId(n) });
        let destroy = |n| Some(HostingStep::Destroy { group, replica: ReplicaId(n) });
        let lost = |n| Some(HostingStep::Lost { group, replica: ReplicaId(n) });
        // Columns: listed replica, next replica id, held replica, expected step.
        let table = [
            (None, 4, None, None),
            (Some((4, Joining)), 5, None, open(4)),
            (Some((4, Active)), 5, None, lost(4)),
            (Some((4, Leaving)), 5, None, lost(4)),
            (Some((4, Joining)), 5, Some(4), None),
            (Some((4, Active)), 5, Some(4), None),
            (Some((4, Leaving)), 5, Some(4), None),
            // Dropped.
            (None, 5, Some(4), destroy(4)),
            // Dropped, and the node has since been assigned a new replica.
            (Some((5, Joining)), 6, Some(4), destroy(4)),
            (Some((5, Active)), 6, Some(4), destroy(4)),
            // The topology is older than the replica.
            (None, 4, Some(4), None),
            (Some((4, Leaving)), 5, Some(6), None),
            (None, 6, Some(6), None),
        ];
        for (listed, next, held, step) in table {
            let held = held.map(|id| (GROUP, Holding::Held(ReplicaId(id)))).into_iter().collect();
            let steps = hosting_steps(ME, &held, &topology(listed, next));
            assert_eq!(steps, step.into_iter().collect::<Vec<_>>(), "{listed:?} {next} {held:?}");
        }
        // A destroyed replica is not reopened, but its successor is opened.
        for (listed, step) in [(4, None), (5, None), (6, open(6))] {
            let gone = BTreeMap::from([(GROUP, Holding::Gone(ReplicaId(5)))]);
            let steps = hosting_steps(ME, &gone, &topology(Some((listed, Joining)), 7));
            assert_eq!(steps, step.into_iter().collect::<Vec<_>>(), "{listed}");
        }
        let held = BTreeMap::from([(GroupId(9), Holding::Held(ReplicaId(1)))]);
        assert_eq!(hosting_steps(ME, &held, &topology(None, 4)), [], "a group that is not known yet");
    }

    proptest! {
        /// Whatever order a node sees topologies in, it never destroys a listed replica and never opens one that is a
        /// voter or was destroyed.
        #[test]
        fn stale_topologies_are_safe(events in proptest::collection::vec((0u8..4, any::<prop::sample::Index>()), 1..40)) {
            let mut world = World::stable();
            world.run(register(5, V1)).unwrap();
            let group = GROUP;
            let mut seen = vec![world.catalog.topology()];
            let mut have: BTreeMap<GroupId, Holding> = BTreeMap::new();
            let mut destroyed: BTreeSet<ReplicaId> = BTreeSet::new();
            let mut voted: BTreeSet<ReplicaId> = BTreeSet::new();
            for (event, index) in events {
                let mine = world.catalog.group(group).and_then(|g| g.replicas.get(&ME).copied());
                match (event, mine) {
                    (0, None) => drop(world.run(Kind::AddReplica { group, node: ME })),
                    (1, Some(r)) => drop(world.run(Kind::RemoveReplicas { group, nodes: [ME].into() }).map(|_| r)),
                    (2, Some(r)) if r.state == ReplicaState::Leaving => {
                        world.run(Kind::DropReplica { group, node: ME, replica: r.id }).unwrap();
                    }
                    // A replica is promoted only after catching up, so the node must hold it.
                    (2, Some(r)) if have.get(&group) == Some(&Holding::Held(r.id)) && r.state == ReplicaState::Joining => {
                        voted.insert(r.id);
                        world.run(Kind::PromoteReplica { group, node: ME, replica: r.id }).unwrap();
                    }
                    _ => {
                        let now = world.catalog.group(group).unwrap().replicas.get(&ME).map(|r| r.id);
                        for step in hosting_steps(ME, &have, index.get(&seen)) {
                            match step {
                                HostingStep::Open { replica, .. } => {
                                    prop_assert!(now != Some(replica) || !voted.contains(&replica), "{} votes", replica);
                                    prop_assert!(!destroyed.contains(&replica), "{} was destroyed", replica);
                                    have.insert(group, Holding::Held(replica));
                                }
                                HostingStep::Destroy { replica, .. } => {
                                    prop_assert_ne!(now, Some(replica));
                                    destroyed.insert(replica);
                                    have.insert(group, Holding::Gone(replica));
                                }
                                HostingStep::Lost { .. } => {}
                                HostingStep::Found { .. } => prop_assert!(false, "the group already runs"),
                            }
                        }
                    }
                }
                seen.push(world.catalog.topology());
            }
        }
    }
}
