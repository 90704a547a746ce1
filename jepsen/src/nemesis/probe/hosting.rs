//! Questions about replicas that come to a node, or leave it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use drover_client::{GroupId, NodeId};
use drover_guards::{CrashPoint, Place};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::replicas::{COMES_HERE, GONE, OWNER};
use super::{COMES, LOOK, SOON, Told, told};
use crate::cluster::State;
use crate::nemesis::Nemesis;
use crate::nemesis::act::{ACTOR, other_voters};
use crate::net::halves;

/// How long a replica may take to vote whose node is down.
const VOTES: Duration = Duration::from_secs(4);
/// How a node says that it removes a replica.
const GOES: &str = "the group goes on without the replica here";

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
        let told = asked.await;
        self.cluster.release_members();
        told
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

    /// Has a node end at a `place` to which `change` brings it, and starts it again where it hears nobody; what it says then.
    /// That an entry is committed is noted with the next one, so it knows the catalog as it was before what it has acted on.
    async fn comes_back_behind(
        &self,
        node: u64,
        place: Place,
        change: impl Future<Output = Result<()>>,
    ) -> Result<String> {
        let point = CrashPoint::from(place).to_string();
        self.cluster.arm(node, std::slice::from_ref(&point))?;
        let ends = async {
            let until = Instant::now() + COMES;
            while self.cluster.state(node) != State::Down {
                ensure!(Instant::now() < until, "node {node} does not come to {point}");
                tokio::time::sleep(LOOK).await;
            }
            Ok(())
        };
        let (changed, ended) = tokio::join!(change, ends);
        self.cluster.arm(node, &[])?;
        self.cluster.had_to_end(node, &point);
        let cut = self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())));
        let since = self.cluster.has_said(node);
        self.cluster.start_node(node)?;
        changed.and(ended).and(cut)?;
        tokio::time::sleep(SOON).await;
        let said = self.cluster.said_since(node, since);
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        Ok(said)
    }

    pub(super) async fn just_come(&self, rng: &mut StdRng) -> Told {
        let follower = self.follower(rng).await?;
        let Follower { group, node, id } = follower;
        self.take_out(&follower).await?;
        let said = self.comes_back_behind(node, Place::ReplicaAddOpened, self.put_in(&follower)).await?;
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
        let said = said?;
        let is_missed = [GONE, COMES_HERE].iter().any(|words| said.contains(words));
        Ok(is_missed.then(|| format!("node {id} wants a replica of group {group} back that it has removed")))
    }
}
