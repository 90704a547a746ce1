//! The load and size of routes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use drover_types::{Error, NodeId};
use drover_wire::proto::v1::GetStatusRequest;

use crate::{Client, ClusterStatus, NodeStatus, Role, Route, RouteStatistics};

/// A route and what its group's leader has measured.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct HotRoute {
    /// The route.
    pub route: Route,
    /// The group's leader, if it responded.
    pub leader: Option<NodeId>,
    /// `None` if the leader did not report the route with its current bounds.
    pub statistics: Option<RouteStatistics>,
    /// Whether the group's loads cover all windows. Otherwise they are early estimates.
    pub complete: bool,
}

impl Client {
    /// Like [`Client::status`], but each group's leader adds its load and size statistics.
    ///
    /// # Errors
    /// Always definite.
    pub async fn status_with_statistics(&self) -> Result<ClusterStatus, Error> {
        let request = GetStatusRequest { statistics: true };
        self.read_any_node(|node, _| async move { node.cluster().get_status(request).await }).await
    }

    /// Returns all routes, by descending recent load, then average load, then size. Routes of unknown load come last.
    /// Statistics are per route, so this covers all keyspaces, and its keys are route keys.
    ///
    /// # Errors
    /// Always definite. An unavailable group is not an error: its routes have no statistics.
    pub async fn hot_routes(&self) -> Result<Vec<HotRoute>, Error> {
        let cluster = self.with_keyspace(None);
        let (routes, status) = tokio::try_join!(cluster.routes(), self.status_with_statistics())?;
        Ok(rank(routes.routes, &status.nodes))
    }
}

fn rank(routes: Vec<Route>, nodes: &[NodeStatus]) -> Vec<HotRoute> {
    let mut leaders = BTreeMap::new();
    for node in nodes {
        for replica in node.replicas.iter().filter(|replica| replica.role() == Role::Leader) {
            // A deposed leader may not know it yet.
            let known = leaders.entry(replica.group_id).or_insert((node, replica));
            if replica.term > known.1.term {
                *known = (node, replica);
            }
        }
    }
    let measured = routes.into_iter().map(|route| {
        let leader = leaders.get(&route.group_id);
        let group = leader.and_then(|(_, replica)| replica.statistics.as_ref());
        let is_same = |found: &&RouteStatistics| found.start == route.start && found.end == route.end;
        let statistics = group.and_then(|group| group.routes.iter().find(is_same)).cloned();
        let complete = statistics.is_some() && group.is_some_and(|group| group.complete);
        HotRoute { route, leader: leader.map(|(node, _)| NodeId(node.node_id)), statistics, complete }
    });
    let mut ranked: Vec<HotRoute> = measured.collect();
    ranked
        .sort_by_key(|hot| Reverse(hot.statistics.as_ref().map(|found| (found.recent_load, found.load, found.bytes))));
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupStatistics, ReplicaStatus};

    #[test]
    fn routes_are_ranked_by_the_newest_leader_and_changed_routes_are_unknown() {
        let leader = |node_id, term, loads: [u64; 3]| {
            let routes = ["a", "b", "c"].into_iter().zip(loads).map(|(start, load)| RouteStatistics {
                start: start.into(),
                recent_load: Some(load),
                ..Default::default()
            });
            let statistics = Some(GroupStatistics { routes: routes.collect(), ..Default::default() });
            let replica = ReplicaStatus { role: Role::Leader.into(), term, statistics, ..Default::default() };
            NodeStatus { node_id, replicas: vec![replica], ..Default::default() }
        };
        let route = |start: &'static str| Route { start: start.into(), ..Default::default() };
        let routes = vec![Route { end: Some("aa".into()), ..route("a") }, route("b"), route("c")];
        let ranked = rank(routes, &[leader(1, 4, [9; 3]), leader(2, 5, [9, 0, 7]), leader(3, 3, [9; 3])]);
        let loads: Vec<_> = ranked.iter().map(|hot| hot.statistics.as_ref()?.recent_load).collect();
        assert_eq!((loads, ranked[0].leader), (vec![Some(7), Some(0), None], Some(NodeId(2))));
    }
}
