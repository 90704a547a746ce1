//! Probes of node admission, quorums and lease settings.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use drover_client::{GroupId, GroupInfo, NewNode, NodeId, Reason};
use rand::Rng;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::replicas::OWNER;
use super::{POLL_INTERVAL, ProbeResult, required};
use crate::nemesis::Nemesis;
use crate::nemesis::act::{ACTOR, other_voters};
use crate::net::halves;

/// Settings that make a voter's promise expire before the lease of a normally configured leader.
const SHORT: [&str; 6] =
    ["--raft-election-min-ms", "200ms", "--raft-election-max-ms", "400ms", "--raft-lease-margin-ms", "50ms"];
/// The log fragment for rejecting those settings.
const REFUSED: &str = "have incompatible lease settings";
/// How long a node must be silent to count as dead.
const DEAD: Duration = Duration::from_secs(32);
/// Time for a node to start and be rejected.
const REJECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes a node that does not exist.
fn fake_node(rng: &mut StdRng, version: (u16, u16)) -> NewNode {
    NewNode {
        store: rng.random(),
        grpc_address: "127.0.0.1:1".to_owned(),
        admin_address: "127.0.0.1:2".to_owned(),
        version,
        capabilities: Vec::new(),
    }
}

impl Nemesis {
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

    pub(super) async fn short_promise(&self, rng: &mut StdRng) -> ProbeResult {
        let (node, _) = self.two_nodes(rng)?;
        let log_offsets =
            || -> Vec<u64> { self.cluster.nodes().iter().map(|node| self.cluster.log_len(*node)).collect() };
        let since = log_offsets();
        self.cluster.kill(node)?;
        self.cluster.start_node_with(node, &SHORT)?;
        let refused = || {
            let nodes = self.cluster.nodes().into_iter().zip(&since);
            nodes.into_iter().any(|(node, since)| self.cluster.log_since(node, *since).contains(REFUSED))
        };
        let until = Instant::now() + REJECT_TIMEOUT;
        while !refused() && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        let was_refused = refused();
        self.cluster.kill(node)?;
        self.cluster.start_node(node)?;
        match was_refused {
            true => Ok(None),
            false if self.is_alone() => {
                Ok(Some(format!("node {node} was accepted, but its election timeout is shorter than the lease")))
            }
            false => bail!("no node logged a rejection of node {node}"),
        }
    }
}
