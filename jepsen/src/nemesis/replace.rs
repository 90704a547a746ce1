//! Replaces a node that lost its disk with an empty node that has a new ID, following docs/operating/membership.md.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use drover_client::{Error, GroupId, NodeId};
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::act::ACTOR;
use super::{Attempt, Fault, Nemesis, Outcome, Undo};

/// History field for the reason that a replacement failed.
pub const NOT_REPLACED: &str = "not_replaced";
/// Timeout for each replacement step. The old address is free only 30 seconds after the node was last seen, and other
/// faults may be active.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);
/// Interval between attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Nemesis {
    /// Destroys one disk at a time, because a group that loses two of three replicas loses data.
    pub(super) async fn lose_a_disk(&self, fault: Fault, rng: &mut StdRng) -> Result<Attempt> {
        if !self.cluster.reserve_members() {
            return Ok(Attempt::skipped("a membership change is in progress"));
        }
        let done = match fault {
            Fault::Damage => self.damage(rng).await,
            _ => self.replace(rng).await,
        };
        if done.as_ref().is_ok_and(|attempt| attempt.what[NOT_REPLACED].is_null()) {
            self.cluster.release_members();
        }
        done
    }

    /// Wipes and replaces a target node.
    async fn replace(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some(node) = self.choose_one(rng).await else { return Ok(Attempt::skipped("no such node")) };
        if !self.cluster.hold(node)? {
            return Ok(Attempt::skipped("the node is already being replaced"));
        }
        Ok(match self.replace_node(node).await {
            Ok(what) => Attempt::installed(what, Undo::Nothing),
            Err(why) => {
                let what = json!({"node": node, NOT_REPLACED: format!("{why:#}")});
                Attempt { outcome: Outcome::Unclear, what, undo: Undo::Nothing }
            }
        })
    }

    /// Wipes a reserved node and joins a new one at its addresses.
    pub(super) async fn replace_node(&self, node: u64) -> Result<Value> {
        let old = self.cluster.id(node);
        let joined = match self.cluster.wipe(node) {
            Ok(()) => {
                self.until(STEP_TIMEOUT, "the new node did not join", async || self.cluster.join(node).await).await
            }
            Err(error) => Err(error),
        };
        // Without a new ID the node must stay down, or it would return empty under the old one.
        let new = joined?;
        self.cluster.release(node);
        self.cluster.start_node(node)?;
        let convert = |error: Error| anyhow!("{error}");
        let groups = self
            .until(STEP_TIMEOUT, "could not list groups", async || self.client.groups().await.map_err(convert))
            .await?;
        let mut groups_of_old = Vec::new();
        for group in groups.iter().filter(|group| group.replicas.iter().any(|replica| replica.node_id == old)) {
            let id = GroupId(group.group_id);
            groups_of_old.push(id.0);
            // Just remove a replica that was still joining. It would block further membership changes.
            let voted = group.replicas.iter().any(|replica| replica.node_id == old && replica.votes);
            // A request whose response was lost may have succeeded.
            let add = async || match self.client.add_replica(id, NodeId(new), ACTOR).await {
                Err(error) if !self.holds(id, new).await? => Err(convert(error)),
                _ => Ok(()),
            };
            let votes = |members: &[(u64, bool)]| members.iter().any(|(node, votes)| *node == new && *votes);
            if voted {
                self.until(STEP_TIMEOUT, "could not add a replica", add).await?;
                self.until(STEP_TIMEOUT, "the new replica did not become a voter", async || {
                    self.wait_members(id, votes).await
                })
                .await?;
            }
            let remove = async || match self.client.remove_replicas(id, &[NodeId(old)], ACTOR).await {
                Err(error) if self.holds(id, old).await? => Err(convert(error)),
                _ => Ok(()),
            };
            self.until(STEP_TIMEOUT, "could not remove a replica", remove).await?;
            let gone = |members: &[(u64, bool)]| members.iter().all(|(node, _)| *node != old);
            self.until(STEP_TIMEOUT, "the old replica did not leave", async || self.wait_members(id, gone).await)
                .await?;
        }
        // Each join whose response was lost has registered another node at this address.
        let forget = async || {
            let nodes = self.client.nodes().await?;
            let address = nodes.iter().find(|node| node.node_id == new).map(|node| node.grpc_address.clone());
            for node in nodes {
                if node.node_id == old || (node.node_id != new && Some(node.grpc_address) == address) {
                    self.client.remove_node(NodeId(node.node_id), ACTOR).await?;
                }
            }
            anyhow::Ok(())
        };
        self.until(STEP_TIMEOUT, "could not remove the old node", forget).await?;
        Ok(json!({"place": node, "old": old, "new": new, "groups": groups_of_old}))
    }

    /// Whether a group has a replica on the node with this ID.
    async fn holds(&self, group: GroupId, id: u64) -> Result<bool> {
        let groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
        let found = groups.iter().find(|info| info.group_id == group.0);
        Ok(found.is_some_and(|info| info.replicas.iter().any(|replica| replica.node_id == id)))
    }

    /// Retries `done` until it succeeds or `bound` elapses.
    pub(super) async fn until<T, F: Future<Output = Result<T>>>(
        &self,
        bound: Duration,
        what: &str,
        mut done: impl FnMut() -> F,
    ) -> Result<T> {
        let until = Instant::now() + bound;
        loop {
            match done().await {
                Ok(value) => return Ok(value),
                Err(error) => ensure!(Instant::now() < until, "{what} within {} s: {error:#}", bound.as_secs()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
