//! Probes of node admission, quorums and lease settings.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use drover_client::{GroupId, GroupInfo, NewNode, NodeId, Reason};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::replicas::OWNER;
use super::{POLL_INTERVAL, ProbeResult, required};
use crate::cluster::READY_TIMEOUT;
use crate::nemesis::Nemesis;
use crate::nemesis::act::{ACTOR, other_voters};
use crate::net::halves;

/// Settings that make a leader's lease outlast an election among normally configured voters.
const LONG: [&str; 2] = ["--raft-election-max-ms", "4s"];
/// How long a node must be silent to count as dead.
const DEAD: Duration = Duration::from_secs(32);
/// Time for a node to start with [`LONG`] and catch up.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(15);
const FAKE_ADDRESS: &str = "127.0.0.1:1";

/// Describes a node that does not exist.
fn fake_node(rng: &mut StdRng, version: (u16, u16)) -> NewNode {
    NewNode {
        store: rng.random(),
        grpc_address: FAKE_ADDRESS.to_owned(),
        admin_address: "127.0.0.1:2".to_owned(),
        version,
        capabilities: Vec::new(),
    }
}

impl Nemesis {
    /// Removes the fake nodes of probes that other faults interrupted. They would block every later move.
    pub(crate) async fn remove_fake_nodes(&self) -> anyhow::Result<()> {
        let remove = async || {
            for node in self.client.nodes().await? {
                if node.grpc_address == FAKE_ADDRESS {
                    self.client.remove_node(NodeId(node.node_id), ACTOR).await?;
                }
            }
            anyhow::Ok(())
        };
        self.until(READY_TIMEOUT, "the fake nodes were not removed", remove).await
    }

    pub(super) async fn unable(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let version = (env!("CARGO_PKG_VERSION_MAJOR").parse()?, env!("CARGO_PKG_VERSION_MINOR").parse()?);
        let (id, _) = required(self.client.register_node(&fake_node(rng, version), ACTOR).await)?;
        let begun = self.client.start_move(&fixture.move_request, ACTOR).await;
        required(self.client.remove_node(id, ACTOR).await)?;
        match begun {
            Ok(job) => Ok(Some(format!("job {} began although node {id} cannot take part in moves", job.job_id))),
            Err(error) if error.reason == Reason::FailedPrecondition => Ok(None),
            Err(error) => bail!("{error}"),
        }
    }

    pub(super) async fn old_build(&self, rng: &mut StdRng) -> ProbeResult {
        match self.client.register_node(&fake_node(rng, (0, 1)), ACTOR).await {
            Ok((id, _)) => {
                required(self.client.remove_node(id, ACTOR).await)?;
                Ok(Some(format!("node {id} was admitted with a version 0.1 build")))
            }
            Err(error) if error.reason == Reason::FailedPrecondition => Ok(None),
            Err(error) => bail!("{error}"),
        }
    }

    pub(super) async fn old_leader(&self) -> ProbeResult {
        let leadership = self.leadership().await?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leadership.leader], &leadership.others)))?;
        leadership.others.iter().try_for_each(|node| self.cluster.kill(*node))?;
        leadership.others.iter().try_for_each(|node| self.cluster.start_node(*node))?;
        leadership.check_deposed().await
    }

    pub(super) async fn last_majority(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let (lost, _) = self.two_nodes(rng)?;
        self.cluster.kill(lost)?;
        // Wait until the cluster considers the node dead.
        let waited = stop.run_until_cancelled(tokio::time::sleep(DEAD)).await;
        let groups = required(self.client.groups().await)?;
        let lost_id = self.cluster.id(lost);
        let holds = |group: &&GroupInfo| {
            group.group_id != GroupId::DEFAULT.0 && group.replicas.iter().any(|r| r.node_id == lost_id)
        };
        let group = groups.iter().find(holds).context("the node has no data replica")?;
        let follower = other_voters(group).into_iter().find(|node| *node != lost_id).context("no other voter")?;
        let removed = match waited {
            Some(()) => self.client.remove_replicas(GroupId(group.group_id), &[NodeId(follower)], ACTOR).await,
            None => bail!("the run ended first"),
        };
        self.cluster.start_node(lost)?;
        match removed {
            Ok(_) => Ok(Some(format!("group {} removed node {follower} while node {lost} was dead", group.group_id))),
            Err(error) if error.is_unknown() => bail!("{error}"),
            Err(_) => Ok(None),
        }
    }

    pub(super) async fn short_promise(&self) -> ProbeResult {
        let [node, _] = self.successors(self.leader_of(GroupId::DEFAULT).await?)?;
        self.cluster.kill(node)?;
        self.cluster.start_node_with(node, &LONG)?;
        let result = self.depose_restarted(node).await;
        self.cluster.kill(node)?;
        self.cluster.start_node(node)?;
        result
    }

    /// Makes a starting node the default group's leader, isolates it, and checks its timestamps.
    async fn depose_restarted(&self, node: u64) -> ProbeResult {
        let until = Instant::now() + REJOIN_TIMEOUT;
        while let Err(error) = self.lead(GroupId::DEFAULT, node).await {
            ensure!(Instant::now() < until, "node {node} did not take over: {error}");
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        // The oracle needs a ceiling in its own term.
        required(self.client.batch_get(Vec::new(), None).await)?;
        let leadership = self.leadership().await?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leadership.leader], &leadership.others)))?;
        leadership.check_deposed().await
    }
}
