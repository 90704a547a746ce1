//! Undoes injected faults.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::members::MEMBERSHIP_TIMEOUT;
use super::{Fault, Nemesis, Outcome, Undo};
use crate::cluster::State;

impl Nemesis {
    pub(super) async fn undo(&self, fault: Fault, owner: &str, undo: Undo) -> Result<Value> {
        match undo {
            Undo::Nothing => Ok(json!({})),
            Undo::Everything => self.cluster.heal().map(|()| json!({})),
            Undo::Start(nodes) => {
                nodes.iter().try_for_each(|node| self.cluster.start_node(*node))?;
                Ok(json!({"nodes": nodes}))
            }
            Undo::Resume(nodes) => {
                for node in &nodes {
                    self.cluster.resume(*node)?;
                }
                Ok(json!({"nodes": nodes}))
            }
            Undo::Thaw(nodes, since) => self.thaw(&nodes, since).await,
            Undo::LetGo(node, points) => {
                self.cluster.resume_at(node, points)?;
                Ok(json!({"node": node}))
            }
            Undo::Network => {
                self.cluster.net.change(|faults| faults.heal(owner))?;
                Ok(json!({}))
            }
            Undo::Clocks(clock, nodes) => {
                self.reset_clocks(clock, &nodes)?;
                Ok(json!({"nodes": nodes}))
            }
            Undo::Replug(nodes) => {
                // Keep the nodes reserved until the remount succeeds, so that none starts on the bare mount point.
                if let Some(disks) = &self.cluster.disks {
                    nodes.iter().try_for_each(|node| disks.replug(*node))?;
                }
                nodes.iter().for_each(|node| self.cluster.release(*node));
                nodes.iter().try_for_each(|node| self.cluster.start_node(*node))?;
                Ok(json!({"nodes": nodes}))
            }
            Undo::Free(nodes) => {
                if let Some(disks) = &self.cluster.disks {
                    nodes.iter().try_for_each(|node| disks.free(*node))?;
                }
                // A node that could not write has exited.
                nodes.iter().try_for_each(|node| self.cluster.start_node(*node))?;
                self.excuse_exits(&nodes);
                Ok(json!({"nodes": nodes}))
            }
            Undo::ClearIo(nodes) => {
                self.clear_io_faults(&nodes)?;
                Ok(json!({"nodes": nodes}))
            }
            Undo::Restart(nodes) => {
                nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
                self.excuse_exits(&nodes);
                nodes.iter().try_for_each(|node| self.cluster.start_node(*node))?;
                Ok(json!({"nodes": nodes}))
            }
            Undo::Shrink { group, leaving } => {
                let shrink = async || {
                    ensure!(self.cluster.reserve_members(), "a membership change is in progress");
                    let gone = self.shrink(group, leaving).await;
                    self.cluster.release_members();
                    gone
                };
                let gone = self.until(MEMBERSHIP_TIMEOUT, "no replica was removed", shrink).await?;
                let what = json!({"group": group.0, "goes": gone});
                if gone.is_some() {
                    self.record("start", fault, 0, json!({"outcome": Outcome::Installed, "what": what.clone()}));
                }
                Ok(what)
            }
            Undo::StartBehind { node, had } => {
                let leader = i32::from(drover_client::Role::Leader);
                let is_leader = |replica: &drover_client::ReplicaStatus| replica.role == leader;
                let purged = self
                    .logs(|replica, _| is_leader(replica).then_some((replica.group_id, replica.purged_index)))
                    .await;
                if self.cluster.state(node) == State::Down {
                    self.cluster.start_node(node)?;
                }
                let purged = purged?;
                let behind: Vec<u64> = had
                    .iter()
                    .filter(|(group, last)| purged.iter().any(|(other, index)| other == group && index > last))
                    .map(|(group, _)| *group)
                    .collect();
                if !behind.is_empty() {
                    let what = json!({"outcome": Outcome::Installed, "what": {"behind_in_groups": behind}});
                    self.record("start", fault, 0, what);
                }
                Ok(json!({"node": node, "behind_in_groups": behind}))
            }
        }
    }
}
