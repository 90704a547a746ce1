//! Network partitions.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::GroupId;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::{Value, json};

use super::act::ACTOR;
use super::{Attempt, Fault, Nemesis, Outcome, Undo};
use crate::cluster::{Cluster, DATA_GROUPS};
use crate::net::{halves, ring};

/// How long to wait for a network fault to affect a packet.
const PACKET_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Nemesis {
    pub(super) async fn partition(&self, fault: Fault, owner: &str, rng: &mut StdRng) -> Result<Attempt> {
        let any: Vec<Fault> =
            Fault::ALL.iter().filter(|fault| fault.name().starts_with("partition-")).copied().collect();
        let fault = if fault == Fault::Partition { any[rng.random_range(0..any.len())] } else { fault };
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(rng);
        if matches!(fault, Fault::PartitionOne | Fault::PartitionOneway) {
            let Some(one) = self.choose_one(rng).await else { return Ok(Attempt::skipped("no such node")) };
            nodes.sort_by_key(|node| *node != one);
        }
        let group = GroupId(1 + rng.random_range(0..=DATA_GROUPS));
        let middle = nodes.len() / 2;
        let others = |node: u64| nodes.iter().copied().filter(|other| *other != node).collect::<Vec<u64>>();
        let no_leader = || Attempt::skipped("no leader is known");
        let (cut, who) = match fault {
            Fault::PartitionHalves => (halves(&nodes[..middle], &nodes[middle..]), json!(nodes[..middle])),
            Fault::PartitionRing => (ring(&nodes), json!(nodes)),
            Fault::PartitionBridge => (halves(&nodes[..middle], &nodes[middle + 1..]), json!(nodes[middle])),
            Fault::PartitionOneway => {
                let node = nodes[0];
                let hears = rng.random_bool(0.5);
                let pairs = others(node).into_iter().map(|other| if hears { (node, other) } else { (other, node) });
                (pairs.collect(), json!({"node": node, "hears": hears}))
            }
            Fault::PartitionLeader => match self.cluster.leader(&self.client, group).await {
                Some(leader) => (halves(&[leader], &others(leader)), json!({"leader": leader, "group": group.0})),
                None => return Ok(no_leader()),
            },
            Fault::PartitionLink => {
                let mut leaders = Vec::new();
                for group in Cluster::groups() {
                    leaders.extend(self.cluster.leader(&self.client, group).await);
                }
                leaders.sort_unstable();
                leaders.dedup();
                match leaders.sample(rng, 2).copied().collect::<Vec<u64>>()[..] {
                    [one, other] => (halves(&[one], &[other]), json!([one, other])),
                    _ => return Ok(Attempt::skipped("one node leads all groups")),
                }
            }
            Fault::PartitionMigration => match self.ensure_move_leaders(rng).await? {
                Some((source, target)) if source != target => {
                    (halves(&[source], &[target]), json!({"source": source, "target": target}))
                }
                Some(_) => return Ok(Attempt::skipped("one node leads both")),
                None => return Ok(Attempt::skipped("no move is running")),
            },
            Fault::PartitionDefault => {
                let groups = self.client.groups().await.map_err(|error| anyhow!("{error}"))?;
                let default = groups.iter().find(|info| info.group_id == GroupId::DEFAULT.0);
                let holders: Vec<u64> =
                    default.into_iter().flat_map(|info| info.replicas.iter().map(|replica| replica.node_id)).collect();
                let (with, without): (Vec<u64>, Vec<u64>) =
                    nodes.iter().partition(|node| holders.contains(&self.cluster.id(**node)));
                match without.first() {
                    Some(node) => (halves(&[*node], &with), json!({"node": node})),
                    None => return Ok(Attempt::skipped("every node holds the default group")),
                }
            }
            _ => (halves(&nodes[..1], &nodes[1..]), json!(nodes[0])),
        };
        if cut.is_empty() {
            return Ok(Attempt::skipped("too few nodes"));
        }
        self.cluster.net.change(|faults| faults.cut(owner, cut.clone()))?;
        Ok(self.disturbed(owner, json!({"kind": fault.name(), "who": who, "pairs": cut.len()})).await)
    }

    /// Waits for the network fault of `owner` to affect a packet. Only then does it count as installed.
    pub(super) async fn disturbed(&self, owner: &str, what: Value) -> Attempt {
        let until = Instant::now() + PACKET_TIMEOUT;
        let mut has_met = self.cluster.net.has_met_packets(owner);
        while !has_met && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            has_met = self.cluster.net.has_met_packets(owner);
        }
        let outcome = if has_met { Outcome::Installed } else { Outcome::Unclear };
        Attempt { outcome, what, undo: Undo::Network }
    }

    /// Returns the source and target leaders of a move, starting one if none is running.
    pub(super) async fn ensure_move_leaders(&self, rng: &mut StdRng) -> Result<Option<(u64, u64)>> {
        if let Some(ends) = self.move_leaders().await {
            return Ok(Some(ends));
        }
        let Some(request) = self.find_move(rng).await? else { return Ok(None) };
        self.client.start_move(&request, ACTOR).await.map_err(|error| anyhow!("{error}"))?;
        Ok(self.move_leaders().await)
    }
}
