//! Chooses the nodes for replicas and the groups for ranges, and says why the others were rejected.

use std::collections::BTreeSet;

use bytesize::ByteSize;
use drover_catalog::{GroupState, PolicySetting, Route, features};
use drover_types::{GroupId, NodeId};

use crate::cluster::{Group, Node, UNLISTED};
use crate::figures::{Figures, TARGET_PERCENT, is_below};
use crate::round::{Proposal, Round};
use crate::{Rule, Step};

/// The number of rejected candidates that a message names.
const SHOWN: usize = 5;
/// The Raft log limit of a node that does not report its own.
const DEFAULT_LOG_BYTES: u64 = 1 << 30;
/// A link adds no data to a node, so it needs no margin on the disk, like the changes of this rule. A copy must still
/// fit, because a failed link falls back to one.
const LINK_RULE: Rule = Rule::Replicas;

/// Why a node is no target. Completes a sentence that starts with the node.
pub(crate) type Rejection = &'static str;

/// Lists the first few rejections, or returns `none` if there was no candidate.
pub(crate) fn summarize(mut rejections: impl Iterator<Item = String>, none: &str) -> String {
    let shown: Vec<String> = rejections.by_ref().take(SHOWN).collect();
    match rejections.next() {
        _ if shown.is_empty() => none.to_owned(),
        Some(_) => format!("{}, and more", shown.join(", ")),
        None => shown.join(", "),
    }
}

impl<'a> Round<'a> {
    /// Refuses unless the node can store `bytes` more, in its store and its Raft log, without using its reserve.
    /// Redundancy and operators' requests may fill a disk that far. The other rules must leave a margin.
    pub fn check_disk(&self, node: &Node, bytes: u64, rule: Rule) -> Result<(), Rejection> {
        let status = node.status.ok_or("does not answer")?;
        let added = self.usage(node).incoming_bytes.saturating_add(bytes);
        if status.disk_full || self.missing_bytes(node, bytes).is_some() {
            return Err("has too little free disk space");
        }
        let capacity = status.disk_used_bytes.saturating_add(status.disk_free_bytes);
        if rule > Rule::Replicas && !is_below(status.disk_used_bytes.saturating_add(added), TARGET_PERCENT, capacity) {
            return Err("would use over 75% of its disk");
        }
        let limit = self.cluster.small_disk_limit(node).filter(|_| rule > Rule::Replicas);
        if limit.is_some_and(|limit| !is_below(bytes, TARGET_PERCENT, limit)) {
            return Err("has too small a disk for a second copy of so large a replica");
        }
        Ok(())
    }

    /// The free space that the node lacks to store `bytes` more.
    pub fn missing_bytes(&self, node: &Node, bytes: u64) -> Option<u64> {
        let status = node.status?;
        let log_limit = if status.raftlog_max_bytes == 0 { DEFAULT_LOG_BYTES } else { status.raftlog_max_bytes };
        let needs = [status.disk_reserve_bytes, self.usage(node).incoming_bytes, bytes, bytes.min(log_limit)];
        needs.into_iter().fold(0, u64::saturating_add).checked_sub(status.disk_free_bytes)
    }

    /// Refuses unless the node can take a replica of `bytes`.
    pub fn check_node(&self, node: &Node, bytes: u64, rule: Rule) -> Result<(), Rejection> {
        node.unfit.map_or_else(|| self.check_disk(node, bytes, rule), Err)
    }

    /// The best node for a new replica of `group`, which has or will have replicas on `members`.
    pub fn choose_node(
        &self,
        group: &Group,
        members: &[NodeId],
        replaces: Option<NodeId>,
        rule: Rule,
    ) -> Result<NodeId, String> {
        let cluster = self.cluster;
        let bytes = group.replica_bytes()?;
        let zones = cluster.zones(members, replaces);
        let shared = replaces.map_or(0, |old| zones.sharing(cluster.node(old).zone));
        let given_up = replaces.map_or(UNLISTED, |old| zones.added_rank(cluster.node(old)));
        let check = |node: &Node| {
            self.check_node(node, bytes, rule)?;
            match rule {
                _ if rule <= Rule::Replicas => Ok(()),
                Rule::Zones if zones.sharing(node.zone) >= shared => Err("is in no better zone"),
                Rule::LeaderZones if zones.added_rank(node) >= given_up => Err("is in no better zone"),
                Rule::LeaderZones if self.usage(node).replicas >= self.replica_limit(node) => {
                    Err("is at its limit of replicas")
                }
                _ if zones.sharing(node.zone) > shared => Err("shares a zone with another replica"),
                _ if cluster.failed_join(group, node.id).is_some() => Err("recently failed to join the group"),
                _ => Ok(()),
            }
        };
        let rank = |node: &&Node| {
            let is_substitute = !group.placement.first_nodes.contains(&node.id);
            let is_tight = self.check_disk(node, bytes, Rule::Disk).is_err();
            (
                cluster.failed_join(group, node.id),
                is_substitute,
                zones.sharing(node.zone),
                is_tight,
                zones.added_rank(node),
                self.usage(node).replicas >= self.replica_limit(node),
                self.budget.check_join(node.id, rule).is_err(),
                self.usage(node).replicas,
            )
        };
        let is_spare = |node: &&Node| !members.contains(&node.id) && !group.descriptor.replicas.contains_key(&node.id);
        let best = cluster.nodes.iter().filter(|node| check(node).is_ok()).filter(is_spare).min_by_key(rank);
        best.map(|node| node.id).ok_or_else(|| {
            let spare = cluster.nodes.iter().filter(is_spare);
            let rejections = spare.filter_map(|node| Some(format!("node {} {}", node.id, check(node).err()?)));
            let why = summarize(rejections, "there are too few nodes, and each already has one");
            format!("no node can take a replica of group {} ({}): {why}", group.id, ByteSize(bytes))
        })
    }

    /// Proposes a new replica on the best node.
    pub fn addition(&self, group: &Group, replaces: Option<NodeId>, rule: Rule) -> Proposal {
        group.check_source()?;
        let copies = group.placement.state != GroupState::Creating;
        if copies {
            self.budget.check_change(group, rule)?;
        }
        let node = self.choose_node(group, &group.members, replaces, rule)?;
        if copies {
            self.budget.check_join(node, rule)?;
        }
        Ok(Step::AddReplica { group: group.id, node, replaces })
    }

    /// The replicas at which the node gets no new groups. Its own figure can only raise the policy's default.
    pub fn replica_limit(&self, node: &Node) -> usize {
        let policy = self.cluster.policy;
        let setting = PolicySetting::MaxReplicasPerNode;
        let resources = node.status.and_then(|status| status.resources.as_ref());
        let own = resources.filter(|_| !policy.values.contains_key(&setting)).map_or(0, |it| it.replica_limit);
        policy.count(setting).max(usize::try_from(own).unwrap_or(usize::MAX))
    }

    /// Refuses unless the node can be part of a new group that is to receive `bytes`.
    pub fn check_first_node(&self, node: &Node, bytes: u64, rule: Rule) -> Result<(), Rejection> {
        self.check_node(node, bytes, rule)?;
        let limit = self.replica_limit(node);
        if self.usage(node).replicas < limit {
            Ok(())
        } else if node.groups.len() < limit {
            Err("reaches its replica limit with the planned changes (see max_replicas_per_node)")
        } else {
            Err("has reached its replica limit (max_replicas_per_node, or else by --memory and the open file limit)")
        }
    }

    /// The nodes for a new group, including `founder`: `replicas` of them if possible, and at least `least`.
    /// [`Rule::CpuSplit`] prefers the nodes with the least work.
    pub fn choose_first_nodes(
        &self,
        founder: Option<NodeId>,
        least: usize,
        bytes: u64,
        rule: Rule,
    ) -> Result<Vec<NodeId>, String> {
        let cluster = self.cluster;
        let check = |node: &Node| self.check_first_node(node, bytes, rule);
        let mut chosen = Vec::from_iter(founder);
        for _ in chosen.len()..cluster.policy.count(PolicySetting::Replicas) {
            let zones = cluster.zones(&chosen, None);
            let fit = cluster.nodes.iter().filter(|node| !chosen.contains(&node.id) && check(node).is_ok());
            let best = fit.min_by_key(|node| {
                let is_tight = self.check_disk(node, bytes, Rule::Disk).is_err();
                let delays_split = rule == Rule::Split && self.budget.check_move(&[node.id]).is_err();
                let place = (zones.sharing(node.zone), is_tight, zones.added_rank(node));
                let work = (rule == Rule::CpuSplit)
                    .then(|| node.level_with(0.0).map_or(u64::MAX, |level| (1e3 * level) as u64));
                (place, delays_split, work, self.usage(node).replicas, node.leads.len())
            });
            chosen.extend(best.map(|node| node.id));
        }
        if chosen.len() >= least {
            return Ok(chosen);
        }
        let rejections =
            cluster.nodes.iter().filter_map(|node| Some(format!("node {} {}", node.id, check(node).err()?)));
        let why = summarize(rejections, "the policy allows no more replicas");
        Err(format!("too few nodes can take a new group ({} of {least}): {why}", chosen.len()))
    }

    /// Whether the migrator tries to link a range of `bytes`.
    pub fn may_link(&self, bytes: u64) -> bool {
        let cluster = self.cluster;
        cluster.catalog.at_least(features::LINKED_MOVES) && bytes >= cluster.observations.migrator.min_link_bytes
    }

    /// Whether a new group on the nodes of `source` could link `bytes` of it.
    pub fn can_link_in_place(&self, source: &Group, bytes: u64) -> bool {
        let fits = |node: &NodeId| self.check_first_node(self.cluster.node(*node), bytes, LINK_RULE).is_ok();
        self.may_link(bytes)
            && !source.is_changing()
            && source.live_voters() == source.members.len()
            && source.members.iter().all(fits)
    }

    /// Whether a move of `bytes` would link the source's files instead of copying rows.
    pub fn links(&self, source: &Group, target: &Group, bytes: u64) -> bool {
        self.may_link(bytes) && target.is_empty() && self.cluster.catalog.replicas_to_link(source.id, target.id).is_ok()
    }

    /// The founder becomes the first leader, so it is the node that leads least in the best zone for leaders.
    pub fn choose_founder(&self, nodes: &BTreeSet<NodeId>) -> Result<NodeId, String> {
        let nodes = nodes.iter().map(|node| self.cluster.node(*node));
        let founder = nodes.min_by_key(|node| (node.rank, node.leads.len(), node.load.unwrap_or(u64::MAX)));
        founder.map(|node| node.id).ok_or_else(|| "a group needs at least one node".to_owned())
    }

    /// The groups that accept moves from `source`.
    pub fn other_groups(&self, source: GroupId) -> impl Iterator<Item = &'a Group<'a>> + Clone + use<'a> {
        let groups = self.cluster.groups.values().filter(|group| group.placement.state == GroupState::Active);
        groups.filter(move |group| group.id != source && group.id != GroupId::DEFAULT)
    }

    /// Refuses unless a range of `bytes` fits on the disks of `target` and is as safe there as in `source`.
    pub fn check_target(&self, source: &Group, target: &Group, bytes: u64, rule: Rule) -> Result<(), String> {
        let cluster = self.cluster;
        let id = target.id;
        let is_optional = rule > Rule::Replicas;
        let enough = if is_optional { usize::MAX } else { cluster.policy.count(PolicySetting::Replicas) };
        let needed = source.members.len().min(enough);
        if target.members.len() < needed || target.live_voters() < source.live_voters().min(needed) {
            return Err(format!("group {id} has fewer live replicas than group {}", source.id));
        }
        if is_optional
            && cluster.zones(&target.members, None).distinct() < cluster.zones(&source.members, None).distinct()
        {
            return Err(format!("group {id} spans fewer zones than group {}", source.id));
        }
        let rule = if self.links(source, target, bytes) { rule.min(LINK_RULE) } else { rule };
        // A lost node must not block an operator's request.
        let nodes = target.members.iter().map(|node| cluster.node(*node));
        for node in nodes.filter(|node| is_optional || node.status.is_some()) {
            self.check_disk(node, bytes, rule).map_err(|why| format!("node {} of group {id} {why}", node.id))?;
        }
        Ok(())
    }

    /// Whether `target` stays well below the limits with `added`. `None` if that is unknown.
    pub fn fits(&self, target: &Group, added: Figures) -> Option<bool> {
        target.figures.plus(added).are_below(TARGET_PERCENT, self.cluster.limits)
    }

    /// The best group for a route of a retiring group.
    pub fn choose_successor(&self, source: &Group, route: &Route) -> Result<&'a Group<'a>, String> {
        let bytes = source.route_bytes(route)?;
        let figures = source.record.route_figures(route);
        let check = |target: &Group| self.check_target(source, target, bytes, Rule::Retire);
        let best = self.other_groups(source.id).filter(|target| check(target).is_ok()).min_by_key(|target| {
            let is_weaker = self.check_target(source, target, bytes, Rule::Split).is_err();
            let is_full = self.fits(target, figures) == Some(false);
            let waits = self.check_move_to(target).is_err();
            (
                self.check_free(target).is_err(),
                is_weaker,
                is_full,
                target.placement.pinned,
                waits,
                target.record.state_bytes,
            )
        });
        best.ok_or_else(|| {
            let rejections = self.other_groups(source.id).filter_map(|target| check(target).err());
            let why = summarize(rejections, "no other group accepts moves");
            format!("no group can take route {} ({}): {why}", route.id, ByteSize(bytes))
        })
    }
}
