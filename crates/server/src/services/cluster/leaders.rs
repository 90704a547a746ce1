//! Finds the leaders of groups, including those that have no replica on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_report::health::leader_of;
use drover_types::{GroupId, NodeId};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::status::Nodes;

/// The leaders that the local replicas know, or that the groups' members report within `timeout`. The dispatcher's
/// cache is no substitute: only requests fill and correct it.
pub(super) async fn find(nodes: &Nodes, groups: &[GroupId], timeout: Duration) -> BTreeMap<GroupId, NodeId> {
    let directory = &nodes.view().directory;
    let local = |group| directory.running(group).filter(|replica| !replica.is_withdrawn())?.known_leader();
    let mut leaders: BTreeMap<_, _> = groups.iter().filter_map(|group| Some((*group, local(*group)?))).collect();
    let unknown: Vec<GroupId> = groups.iter().copied().filter(|group| !leaders.contains_key(group)).collect();
    let mut members = BTreeSet::new();
    for group in &unknown {
        members.extend(directory.members(*group).iter().copied());
    }
    let calls: FuturesUnordered<_> =
        members.into_iter().map(|node| async move { nodes.statuses(&[node]).await }).collect();
    let reports = calls.take_until(tokio::time::sleep(timeout)).concat().await;
    leaders.extend(unknown.into_iter().filter_map(|group| {
        let members = directory.members(group);
        let reports = reports.iter().filter(|status| members.contains(&NodeId(status.node_id)));
        Some((group, NodeId(leader_of(reports, group.0)?.0)))
    }));
    leaders
}
