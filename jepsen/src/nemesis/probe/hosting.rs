//! Probes of adding and removing replicas.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_client::{GroupId, NodeId};
use drover_guards::{CrashPoint, Place};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use super::history::RESUME_TIME;
use super::replicas::{ADDING_REPLICA, GONE, OWNER};
use super::{Armed, Held, POLL_INTERVAL, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::cluster::{Cluster, State};
use crate::nemesis::Nemesis;
use crate::nemesis::act::{ACTOR, other_voters};
use crate::net::halves;

/// How long to watch for a membership change that must not happen.
const WATCH_TIME: Duration = Duration::from_secs(4);
/// A node's log message when it removes a replica.
const REMOVING_REPLICA: &str = "removing the local replica";
/// A leader's log message for a membership step.
const CHANGING_MEMBERS: &str = "changing group membership";

/// The log and metrics of a node that restarted in isolation.
pub(super) struct Restarted {
    logged: String,
    pub metrics: String,
}

/// Releases the membership reservation on drop, including when a probe times out.
struct Reserved<'a>(&'a Cluster);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.release_members();
    }
}

/// A replica of a data group that does not lead.
struct Follower {
    group: GroupId,
    /// The harness's node number.
    node: u64,
    /// The node's cluster ID.
    id: NodeId,
}

impl Follower {
    fn votes(&self, members: &[(u64, bool)]) -> bool {
        members.contains(&(self.id.0, true))
    }
}

impl Nemesis {
    /// Runs a probe while holding the membership reservation.
    pub(super) async fn with_members(&self, probe: impl Future<Output = ProbeResult>) -> ProbeResult {
        ensure!(self.cluster.reserve_members(), "a membership change is in progress");
        let _reserved = Reserved(&self.cluster);
        probe.await
    }

    async fn follower(&self, rng: &mut StdRng) -> Result<Follower> {
        let mut groups = required(self.client.groups().await)?;
        groups.retain(|group| group.group_id != GroupId::DEFAULT.0);
        let group = groups.choose(rng).context("there are no groups")?;
        let id = *other_voters(group).choose(rng).context("no other voter")?;
        let node = self.cluster.nodes().into_iter().find(|node| self.cluster.id(*node) == id);
        Ok(Follower {
            group: GroupId(group.group_id),
            node: node.context("the harness does not manage this node")?,
            id: NodeId(id),
        })
    }

    async fn remove_follower(&self, follower: &Follower) -> Result<()> {
        required(self.client.remove_replicas(follower.group, &[follower.id], ACTOR).await)?;
        self.wait_members(follower.group, |members| members.iter().all(|(node, _)| *node != follower.id.0)).await
    }

    async fn add_follower(&self, follower: &Follower) -> Result<()> {
        required(self.client.add_replica(follower.group, follower.id, ACTOR).await).map(drop)
    }

    /// Adds a replica on a node that is down and so cannot receive the log.
    pub(super) async fn early_vote(&self, rng: &mut StdRng) -> ProbeResult {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        self.remove_follower(&follower).await?;
        self.cluster.kill(node)?;
        let added = self.add_follower(&follower).await;
        let early = tokio::time::timeout(WATCH_TIME, self.wait_members(group, |members| follower.votes(members))).await;
        self.cluster.start_node(node)?;
        added?;
        if matches!(early, Ok(Ok(()))) {
            return Ok(Some(format!("node {id} became a voter of group {group} with an empty log")));
        }
        self.wait_members(group, |members| follower.votes(members)).await.map(|()| None)
    }

    /// Crashes a node at `place`, which `change` makes it reach. On failure, the node is left running.
    pub(super) async fn crash_at(
        &self,
        node: u64,
        place: Place,
        change: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let point = CrashPoint::from(place).to_string();
        let armed = Armed::by(&self.cluster, node, point.clone())?;
        let ends = async {
            let until = Instant::now() + WAIT_TIMEOUT;
            while self.cluster.state(node) != State::Down {
                ensure!(Instant::now() < until, "node {node} did not reach {point}");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        let (changed, ended) = tokio::join!(change, ends);
        drop(armed);
        self.cluster.excuse_exit(node, &point);
        changed.and(ended).or_else(|why| self.cluster.start_node(node).and(Err(why)))
    }

    /// Crashes a node at `place` and restarts it in isolation. The commit index is persisted with the next entry, so
    /// the node returns with a catalog older than the one it acted on.
    pub(super) async fn crash_and_isolate(
        &self,
        node: u64,
        place: Place,
        change: impl Future<Output = Result<()>>,
    ) -> Result<Restarted> {
        self.crash_at(node, place, change).await?;
        let cut = self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())));
        let since = self.cluster.log_len(node);
        self.cluster.start_node(node)?;
        cut?;
        tokio::time::sleep(REQUEST_TIMEOUT).await;
        let logged = self.cluster.log_since(node, since);
        let metrics = self.cluster.metrics(node).await;
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        Ok(Restarted { logged, metrics: metrics.unwrap_or_default() })
    }

    /// Removes a replica, then transfers leadership to the only other voter, whose topology is stale.
    pub(super) async fn old_members(&self, rng: &mut StdRng) -> ProbeResult {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        let leader = self.leader_of(group).await?;
        let behind = self.cluster.replicas(group.0).into_iter().find(|other| ![leader, node].contains(other));
        let behind = behind.context("needs three replicas")?;
        let others = self.through(leader).await?;
        let unheard = Held::at(self, "topology.heard", &[behind])?;
        others.remove_follower(&follower).await?;
        let since = self.cluster.log_len(behind);
        let led = others.lead(group, behind).await;
        tokio::time::sleep(RESUME_TIME * 2).await;
        let changes =
            self.lines(behind, since, CHANGING_MEMBERS).into_iter().any(|line| line["group"] == group.to_string());
        drop(unheard);
        self.add_follower(&follower).await?;
        self.wait_members(group, |members| follower.votes(members)).await?;
        led?;
        Ok(changes.then(|| format!("node {behind} tried to add the removed node {id} back to group {group}")))
    }

    /// Node 5 leads a group that shares one node with the default group, and is cut off from its followers only. Node 1
    /// then gains a replica and is asked to drop it, while every node that knows of it is paused.
    pub(super) async fn deposed(&self, stop: &CancellationToken) -> ProbeResult {
        let group = GroupId(3);
        let [one, other, old] = self.cluster.replicas(group.0)[..] else { bail!("needs three replicas") };
        ensure!(one > 1 && !drivers(&self.cluster).contains(&old), "needs five nodes");
        let newcomer = Follower { group, node: 1, id: NodeId(self.cluster.id(1)) };
        self.lead(GroupId::DEFAULT, newcomer.node).await?;
        self.lead(group, old).await?;
        let others = self.through(newcomer.node).await?;
        let unasked = Held::at(self, "members.differ", &[old])?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[old], &[one, other])))?;
        others.add_follower(&newcomer).await?;
        others.wait_members(group, |members| newcomer.votes(members)).await?;
        unasked.reached().await?;
        let stays = Held::at(self, "members.differ", &[newcomer.node, one, other])?;
        required(others.client.remove_replicas(group, &[newcomer.id], ACTOR).await)?;
        stays.reached().await?;
        drop(unasked);
        let is_gone = |members: &[(u64, bool)]| members.iter().all(|(node, _)| *node != newcomer.id.0);
        let early = tokio::time::timeout(WATCH_TIME, others.wait_members(group, is_gone)).await;
        ensure!(!stop.is_cancelled(), "the current leader may have removed the replica");
        drop(stays);
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        others.wait_members(group, is_gone).await?;
        let id = newcomer.id;
        Ok(matches!(early, Ok(Ok(())))
            .then(|| format!("node {id} lost its replica of group {group} while still a voter")))
    }

    pub(super) async fn just_added(&self, rng: &mut StdRng) -> ProbeResult {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        self.remove_follower(&follower).await?;
        let logged = self.crash_and_isolate(node, Place::ReplicaAddOpened, self.add_follower(&follower)).await?.logged;
        if logged.contains(REMOVING_REPLICA) {
            return Ok(Some(format!("node {id} removed a replica of group {group} that the catalog assigns to it")));
        }
        self.wait_members(group, |members| follower.votes(members)).await.map(|()| None)
    }

    pub(super) async fn just_removed(&self, rng: &mut StdRng) -> ProbeResult {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        let logged = self.crash_and_isolate(node, Place::ReplicaRemoveCleared, self.remove_follower(&follower)).await;
        self.add_follower(&follower).await?;
        self.wait_members(group, |members| follower.votes(members)).await?;
        let logged = logged?.logged;
        let is_missed = [GONE, ADDING_REPLICA].iter().any(|words| logged.contains(words));
        Ok(is_missed.then(|| format!("node {id} tried to restore its removed replica of group {group}")))
    }
}
