//! Adds and removes replicas, and forces snapshot transfers.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, GroupInfo, NodeId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::act::ACTOR;
use super::{Attempt, Nemesis, Outcome, Undo};

/// Timeout for a membership change.
pub(super) const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the node IDs of a group's replicas.
fn holders_of(group: &GroupInfo) -> Vec<u64> {
    group.replicas.iter().map(|replica| replica.node_id).collect()
}

impl Nemesis {
    /// Adds a replica. Healing removes an old one later, so that other faults can hit the enlarged group.
    pub(super) async fn members(&self, rng: &mut StdRng) -> Result<Attempt> {
        let groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        let Some(group) = groups.choose(rng) else { return Ok(Attempt::skipped("no groups")) };
        let id = GroupId(group.group_id);
        let holders = holders_of(group);
        let Some(leaving) = holders.choose(rng).copied() else {
            return Ok(Attempt::skipped("the group has no replicas"));
        };
        if holders.len() > self.cluster.replicas(id.0).len() {
            // An earlier round added a replica but failed to remove one.
            self.remove_replica(id, leaving).await?;
            return Ok(Attempt::installed(json!({"group": id.0, "goes": leaving}), Undo::Nothing));
        }
        let free: Vec<u64> = self.cluster.ids().into_iter().filter(|node| !holders.contains(node)).collect();
        let Some(joining) = free.choose(rng).copied() else { return Ok(Attempt::skipped("every node has a replica")) };
        let added = self.client.add_replica(id, NodeId(joining), ACTOR).await;
        added.map_err(|error| anyhow!("{error}"))?;
        let exists = self.wait_members(id, |members| members.contains(&(joining, true))).await.is_ok();
        let outcome = if exists { Outcome::Installed } else { Outcome::Unclear };
        let what = json!({"group": id.0, "comes": joining, "votes": exists});
        Ok(Attempt { outcome, what, undo: Undo::Shrink { group: id, leaving } })
    }

    /// Removes a surplus replica, from `goes` unless that node was replaced. Returns the node ID, or `None` if the
    /// group has no surplus.
    pub(super) async fn shrink(&self, group: GroupId, leaving: u64) -> Result<Option<u64>> {
        let groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        let found = groups.iter().find(|info| info.group_id == group.0);
        let holders = found.map(holders_of).unwrap_or_default();
        let leaving = holders.iter().find(|node| **node == leaving).or(holders.first()).copied();
        let Some(leaving) = leaving.filter(|_| holders.len() > self.cluster.replicas(group.0).len()) else {
            return Ok(None);
        };
        self.remove_replica(group, leaving).await.map(|()| Some(leaving))
    }

    /// Removes a replica of a group.
    async fn remove_replica(&self, group: GroupId, leaving: u64) -> Result<()> {
        let removed = self.client.remove_replicas(group, &[NodeId(leaving)], ACTOR).await;
        removed.map_err(|error| anyhow!("{error}"))?;
        self.wait_members(group, |members| members.iter().all(|(node, _)| *node != leaving)).await
    }

    pub(super) async fn wait_members(&self, group: GroupId, condition: impl Fn(&[(u64, bool)]) -> bool) -> Result<()> {
        let until = Instant::now() + MEMBERSHIP_TIMEOUT;
        loop {
            let groups = self.client.groups().await.unwrap_or_default();
            let found = groups.iter().find(|info| info.group_id == group.0);
            let members: Vec<(u64, bool)> =
                found.map(|info| info.replicas.iter().map(|r| (r.node_id, r.votes)).collect()).unwrap_or_default();
            if found.is_some() && condition(&members) {
                return Ok(());
            }
            if Instant::now() > until {
                return Err(anyhow!("membership change of group {group} timed out: {members:?}"));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Kills a node so that it falls behind the log that its peers retain.
    pub(super) async fn leave_behind(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some(node) = self.choose_one(rng).await else { return Ok(Attempt::skipped("no such node")) };
        let id = self.cluster.id(node);
        let had = self.logs(|replica, of| (of == id).then_some((replica.group_id, replica.last_log_index))).await?;
        self.cluster.kill(node)?;
        let undo = Undo::StartBehind { node, had };
        Ok(Attempt { outcome: Outcome::Unclear, what: json!({"node": node}), undo })
    }

    /// Collects the results of `pick` for every replica and its node ID.
    pub(super) async fn logs(
        &self,
        pick: impl Fn(&drover_client::ReplicaStatus, u64) -> Option<(u64, u64)>,
    ) -> Result<Vec<(u64, u64)>> {
        let status = self.client.status().await.map_err(|error| anyhow!("{error}"))?;
        let replicas = status.nodes.iter().flat_map(|node| node.replicas.iter().map(|r| (r, node.node_id)));
        Ok(replicas.filter_map(|(replica, node)| pick(replica, node)).collect())
    }
}
