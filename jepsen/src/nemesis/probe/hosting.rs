//! Questions about replicas that come to a node, or leave it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_client::{GroupId, NodeId};
use drover_guards::{CrashPoint, Place};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_util::sync::CancellationToken;

use super::history::GOES_ON;
use super::replicas::{COMES_HERE, GONE, OWNER};
use super::{Armed, COMES, Held, LOOK, SOON, Told, drivers, told};
use crate::cluster::{Cluster, State};
use crate::nemesis::Nemesis;
use crate::nemesis::act::{ACTOR, other_voters};
use crate::net::halves;

/// How long a replica may take to vote whose node is down.
const VOTES: Duration = Duration::from_secs(4);
/// How a node says that it removes a replica.
const GOES: &str = "the group goes on without the replica here";
/// How a leader says that it takes a step towards other members.
const CHANGES: &str = "the group's members change";

/// What a node tells that was started again and hears nobody.
pub(super) struct Back {
    said: String,
    pub figures: String,
}

/// Nobody else changes the members of groups until this is dropped, as it is when a question takes too long.
struct Reserved<'a>(&'a Cluster);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.release_members();
    }
}

/// A replica of a data group that does not lead.
struct Follower {
    group: GroupId,
    /// Its node, as the harness counts them.
    node: u64,
    /// The same as the cluster does.
    id: NodeId,
}

impl Follower {
    fn votes(&self, members: &[(u64, bool)]) -> bool {
        members.contains(&(self.id.0, true))
    }
}

impl Nemesis {
    /// Asks a question for which the members of groups change.
    pub(super) async fn with_members(&self, asked: impl Future<Output = Told>) -> Told {
        ensure!(self.cluster.reserve_members(), "the members of groups change already");
        let _reserved = Reserved(&self.cluster);
        asked.await
    }

    async fn follower(&self, rng: &mut StdRng) -> Result<Follower> {
        let mut groups = told(self.client.groups().await)?;
        groups.retain(|group| group.group_id != GroupId::DEFAULT.0);
        let group = groups.choose(rng).context("there are no groups")?;
        let id = *other_voters(group).choose(rng).context("nobody else votes")?;
        let node = self.cluster.nodes().into_iter().find(|node| self.cluster.id(*node) == id);
        Ok(Follower {
            group: GroupId(group.group_id),
            node: node.context("that node is none of ours")?,
            id: NodeId(id),
        })
    }

    async fn take_out(&self, follower: &Follower) -> Result<()> {
        told(self.client.remove_replicas(follower.group, &[follower.id], ACTOR).await)?;
        self.wait_members(follower.group, |members| members.iter().all(|(node, _)| *node != follower.id.0)).await
    }

    async fn put_in(&self, follower: &Follower) -> Result<()> {
        told(self.client.add_replica(follower.group, follower.id, ACTOR).await).map(drop)
    }

    /// A replica is to come to a node that is down, so that it has nothing of the log.
    pub(super) async fn early_vote(&self, rng: &mut StdRng) -> Told {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        self.take_out(&follower).await?;
        self.cluster.kill(node)?;
        let added = self.put_in(&follower).await;
        let early = tokio::time::timeout(VOTES, self.wait_members(group, |members| follower.votes(members))).await;
        self.cluster.start_node(node)?;
        added?;
        if matches!(early, Ok(Ok(()))) {
            return Ok(Some(format!("node {id} votes in group {group}, and has nothing of its log")));
        }
        self.wait_members(group, |members| follower.votes(members)).await.map(|()| None)
    }

    /// Has a node end at a `place` to which `change` brings it. If it does not come there, it runs when this returns.
    pub(super) async fn ends_at(
        &self,
        node: u64,
        place: Place,
        change: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let point = CrashPoint::from(place).to_string();
        let armed = Armed::by(&self.cluster, node, point.clone())?;
        let ends = async {
            let until = Instant::now() + COMES;
            while self.cluster.state(node) != State::Down {
                ensure!(Instant::now() < until, "node {node} does not come to {point}");
                tokio::time::sleep(LOOK).await;
            }
            Ok(())
        };
        let (changed, ended) = tokio::join!(change, ends);
        drop(armed);
        self.cluster.had_to_end(node, &point);
        changed.and(ended).or_else(|why| self.cluster.start_node(node).and(Err(why)))
    }

    /// The same, and starts it again where it hears nobody. That an entry is committed is noted with the next one, so it knows the catalog
    /// as it was before what it has acted on.
    pub(super) async fn comes_back_behind(
        &self,
        node: u64,
        place: Place,
        change: impl Future<Output = Result<()>>,
    ) -> Result<Back> {
        self.ends_at(node, place, change).await?;
        let cut = self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())));
        let since = self.cluster.has_said(node);
        self.cluster.start_node(node)?;
        cut?;
        tokio::time::sleep(SOON).await;
        let (said, figures) = (self.cluster.said_since(node, since), self.cluster.metrics(node).await);
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        Ok(Back { said, figures: figures.unwrap_or_default() })
    }

    /// The one who hears of nothing is the only other voter when the replica is gone.
    pub(super) async fn old_members(&self, rng: &mut StdRng) -> Told {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        let leader = self.leads(group).await?;
        let behind = self.cluster.replicas(group.0).into_iter().find(|other| ![leader, node].contains(other));
        let behind = behind.context("it has no three replicas")?;
        let others = self.through(leader).await?;
        let unheard = Held::at(self, "topology.heard", &[behind])?;
        others.take_out(&follower).await?;
        let since = self.cluster.has_said(behind);
        let led = others.lead(group, behind).await;
        tokio::time::sleep(GOES_ON * 2).await;
        let changes = self.lines(behind, since, CHANGES).into_iter().any(|line| line["group"] == group.to_string());
        drop(unheard);
        self.put_in(&follower).await?;
        self.wait_members(group, |members| follower.votes(members)).await?;
        led?;
        Ok(changes.then(|| format!("node {behind} wants node {id} back in group {group}, from which it was removed")))
    }

    /// Of five nodes the last one leads a group that has one node in common with the default group, and reaches only those that are not
    /// in its group. A replica comes to the first one, and nobody who knows of it may take it out.
    pub(super) async fn deposed(&self, stop: &CancellationToken) -> Told {
        let group = GroupId(3);
        let [one, other, old] = self.cluster.replicas(group.0)[..] else { bail!("it has no three replicas") };
        ensure!(one > 1 && !drivers(&self.cluster).contains(&old), "it takes five nodes");
        let newcomer = Follower { group, node: 1, id: NodeId(self.cluster.id(1)) };
        self.lead(GroupId::DEFAULT, newcomer.node).await?;
        self.lead(group, old).await?;
        let others = self.through(newcomer.node).await?;
        let unasked = Held::at(self, "members.differ", &[old])?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[old], &[one, other])))?;
        others.put_in(&newcomer).await?;
        others.wait_members(group, |members| newcomer.votes(members)).await?;
        unasked.comes().await?;
        let stays = Held::at(self, "members.differ", &[newcomer.node, one, other])?;
        told(others.client.remove_replicas(group, &[newcomer.id], ACTOR).await)?;
        stays.comes().await?;
        drop(unasked);
        let is_gone = |members: &[(u64, bool)]| members.iter().all(|(node, _)| *node != newcomer.id.0);
        let early = tokio::time::timeout(VOTES, others.wait_members(group, is_gone)).await;
        ensure!(!stop.is_cancelled(), "its leader may have taken it out");
        drop(stays);
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        others.wait_members(group, is_gone).await?;
        let id = newcomer.id;
        Ok(matches!(early, Ok(Ok(())))
            .then(|| format!("node {id} has lost its replica of group {group} while it voted")))
    }

    pub(super) async fn just_come(&self, rng: &mut StdRng) -> Told {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        self.take_out(&follower).await?;
        let said = self.comes_back_behind(node, Place::ReplicaAddOpened, self.put_in(&follower)).await?.said;
        if said.contains(GOES) {
            return Ok(Some(format!("node {id} removes its replica of group {group}, which is wanted there")));
        }
        self.wait_members(group, |members| follower.votes(members)).await.map(|()| None)
    }

    pub(super) async fn just_gone(&self, rng: &mut StdRng) -> Told {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        let said = self.comes_back_behind(node, Place::ReplicaRemoveCleared, self.take_out(&follower)).await;
        self.put_in(&follower).await?;
        self.wait_members(group, |members| follower.votes(members)).await?;
        let said = said?.said;
        let is_missed = [GONE, COMES_HERE].iter().any(|words| said.contains(words));
        Ok(is_missed.then(|| format!("node {id} wants a replica of group {group} back that it has removed")))
    }
}
