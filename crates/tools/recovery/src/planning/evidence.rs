//! Checks that inspections belong together, and selects the best replica of each group.

use std::collections::{BTreeMap, BTreeSet};

use drover_catalog::keyspace::Keyspaces;
use drover_types::{CatalogVersion, GroupId, NodeId};

use crate::error::{RecoveryError, refused};
use crate::inspection::{CatalogSummary, Inspection, Replica};
use crate::plan::{NextIds, Range};

pub struct Evidence<'a> {
    pub nodes: BTreeMap<NodeId, &'a Inspection>,
    /// The replica with the highest log position, for each group that was not removed. A diverged one comes last.
    pub best: BTreeMap<GroupId, (NodeId, &'a Replica)>,
    /// The catalog of the default group's best replica.
    pub catalog: Option<&'a CatalogSummary>,
}

impl<'a> Evidence<'a> {
    pub fn collect(inspections: &'a [Inspection]) -> Result<Self, RecoveryError> {
        let mut nodes = BTreeMap::new();
        for one in inspections {
            let Inspection { node, cluster, .. } = &inspections[0];
            if one.cluster != *cluster {
                let why = format!("node {node} belongs to cluster {cluster}, but node {} to {}", one.node, one.cluster);
                return Err(refused(why, "pass the files of one cluster"));
            }
            if nodes.insert(one.node, one).is_some() {
                return Err(refused(format!("two files describe node {}", one.node), "pass only its newest file"));
            }
        }
        let mut best = BTreeMap::new();
        for (node, replica) in nodes.values().flat_map(|one| one.replicas.iter().map(|replica| (one.node, replica))) {
            check_stores(&nodes, node, replica)?;
            let best = best.entry(replica.group).or_insert((node, replica));
            let rank = |one: &Replica| (!one.diverged, one.position, one.complete);
            if rank(replica) > rank(best.1) {
                *best = (node, replica);
            }
        }
        let catalog = best.get(&GroupId::DEFAULT).and_then(|(_, replica)| replica.catalog.as_ref());
        best.retain(|group, _| !catalog.is_some_and(|catalog| catalog.removed_groups.contains(group)));
        if best.is_empty() {
            return Err(refused("no node has a usable replica", "inspect more nodes, or restore a backup"));
        }
        Ok(Self { nodes, best, catalog })
    }

    pub fn replicas(&self) -> impl Iterator<Item = &'a Replica> {
        self.nodes.values().flat_map(|node| &node.replicas)
    }

    pub fn catalogs(&self) -> impl Iterator<Item = &'a CatalogSummary> {
        self.replicas().filter_map(|replica| replica.catalog.as_ref())
    }

    /// How many of `voters` still have the replica that `best` knows, with all that it acknowledged.
    pub fn surviving(&self, best: &Replica, voters: &BTreeSet<NodeId>) -> usize {
        let voters = best.members.iter().filter(|member| voters.contains(&member.node));
        let survivors = voters.filter(|member| {
            let mut replicas = self.nodes.get(&member.node).into_iter().flat_map(|node| &node.replicas);
            replicas.any(|one| one.group == best.group && one.id == member.replica && one.complete)
        });
        survivors.count()
    }

    /// Whether the best replica could win an election among the survivors, and so has every committed entry.
    pub fn is_intact(&self, group: GroupId) -> bool {
        self.best.get(&group).is_some_and(|(_, best)| {
            !best.voters.is_empty() && best.voters.iter().all(|voters| 2 * self.surviving(best, voters) > voters.len())
        })
    }

    /// The newest keyspaces. In a tie a node's file wins, because the catalog's last entries may not have committed.
    pub fn keyspaces(&self) -> &'a Keyspaces {
        let saved = self.nodes.values().map(|node| &node.keyspaces);
        let all = self.catalog.map(|catalog| &catalog.keyspaces).into_iter().chain(saved);
        all.max_by_key(|keyspaces| keyspaces.version()).expect("a node has survived")
    }

    /// Whether the owner of `range` may have seen a map whose keyspaces no survivor knows.
    pub fn is_ahead_of_keyspaces(&self, range: &Range) -> bool {
        let known = self.catalog.map_or(CatalogVersion::FIRST, |one| one.version).max(self.keyspaces().version());
        let mut owned = self.best.get(&range.group).into_iter().flat_map(|(_, replica)| &replica.owned);
        !self.is_intact(GroupId::DEFAULT)
            && !owned.any(|one| one.rows.interval.covers(&range.interval) && one.version <= known)
    }

    /// Every recorded address, the most reliable first.
    fn addresses(&self) -> impl Iterator<Item = (NodeId, &'a str)> {
        let registered = self.catalog.into_iter().chain(self.catalogs()).flat_map(|catalog| &catalog.nodes);
        let members = self.replicas().flat_map(|replica| &replica.members);
        registered.map(|node| (node.id, &*node.address)).chain(members.map(|member| (member.node, &*member.address)))
    }

    pub fn address(&self, node: NodeId) -> Option<&'a str> {
        self.addresses().find(|(id, address)| *id == node && !address.is_empty()).map(|(_, address)| address)
    }

    pub fn known_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.addresses().map(|(node, _)| node).chain(self.nodes.keys().copied())
    }

    /// The groups that the catalog lists or a survivor has files of, including removed ones.
    pub fn known_groups(&self) -> impl Iterator<Item = GroupId> {
        let listed = self.catalog.into_iter().flat_map(|catalog| &catalog.groups).map(|group| group.id);
        let unusable = self.nodes.values().flat_map(|node| &node.faults).filter_map(|fault| fault.group);
        listed.chain(unusable).chain(self.replicas().map(|replica| replica.group)).chain([GroupId::DEFAULT])
    }

    pub fn next_version(&self) -> CatalogVersion {
        let owned = self.replicas().flat_map(|replica| &replica.owned).map(|owned| owned.version);
        let released = self.replicas().flat_map(|replica| &replica.releases).map(|release| release.version);
        let highest = owned.chain(released).chain(self.catalogs().map(|catalog| catalog.version)).max();
        CatalogVersion(highest.unwrap_or_default().max(self.keyspaces().version()).0.saturating_add(1))
    }

    /// Ids above all that any replica has seen. The catalog alone may be older than the groups.
    pub fn next_ids(&self) -> NextIds {
        let above = |allocated: fn(&NextIds) -> u64, seen: &mut dyn Iterator<Item = u64>| {
            let allocated = self.catalogs().map(|catalog| allocated(&catalog.next));
            allocated.fold(seen.max().unwrap_or(0).saturating_add(1), u64::max)
        };
        let owned = || self.replicas().flat_map(|replica| &replica.owned);
        let imports = || self.replicas().flat_map(|replica| &replica.imports);
        let targets = self.replicas().flat_map(|replica| &replica.releases).map(|release| release.target);
        let partners = targets.chain(owned().filter_map(|one| one.moving_to)).chain(imports().map(|one| one.source));
        let rows = owned().map(|one| &one.rows).chain(imports().map(|one| &one.rows));
        let mut next = NextIds::default();
        next.node.0 = above(|next| next.node.0, &mut self.known_nodes().map(|node| node.0));
        next.group.0 = above(|next| next.group.0, &mut self.known_groups().chain(partners).map(|group| group.0));
        next.route.0 = above(|next| next.route.0, &mut owned().map(|owned| owned.route.0));
        next.shard.0 = above(|next| next.shard.0, &mut rows.map(|rows| rows.shard.0));
        next.job.0 = above(|next| next.job.0, &mut self.replicas().map(|replica| replica.highest_job.0));
        next
    }
}

/// Refuses a node that was wiped and started under its old id. It would count as a voter without having the entries.
fn check_stores(nodes: &BTreeMap<NodeId, &Inspection>, holder: NodeId, replica: &Replica) -> Result<(), RecoveryError> {
    for known in replica.catalog.iter().flat_map(|catalog| &catalog.nodes) {
        if nodes.get(&known.id).zip(known.store).is_some_and(|(found, store)| found.store.0 != store) {
            let why = format!("node {holder} has recorded a different data directory for node {}", known.id);
            return Err(refused(why, "leave out the file of each node that was started on an empty disk"));
        }
    }
    Ok(())
}
