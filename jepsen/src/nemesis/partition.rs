//! Nodes that do not hear each other.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::GroupId;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::{Value, json};

use super::act::ACTOR;
use super::{Broken, Fault, Mend, Nemesis, Outcome};
use crate::cluster::{Cluster, DATA_GROUPS};
use crate::net::{halves, ring};

/// How long it may take until the first packet meets what is wrong with the network.
const MEETS: Duration = Duration::from_secs(3);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(100);

impl Nemesis {
    pub(super) async fn partition(&self, fault: Fault, owner: &str, rng: &mut StdRng) -> Result<Broken> {
        let any: Vec<Fault> =
            Fault::ALL.iter().filter(|fault| fault.name().starts_with("partition-")).copied().collect();
        let fault = if fault == Fault::Partition { any[rng.random_range(0..any.len())] } else { fault };
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(rng);
        if matches!(fault, Fault::PartitionOne | Fault::PartitionOneway) {
            let Some(one) = self.choose_one(rng).await else { return Ok(Broken::skipped("no such node")) };
            nodes.sort_by_key(|node| *node != one);
        }
        let group = GroupId(1 + rng.random_range(0..=DATA_GROUPS));
        let middle = nodes.len() / 2;
        let others = |node: u64| nodes.iter().copied().filter(|other| *other != node).collect::<Vec<u64>>();
        let nobody = || Broken::skipped("no leader is known");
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
                None => return Ok(nobody()),
            },
            Fault::PartitionLink => {
                let mut leaders = Vec::new();
                for group in Cluster::groups() {
                    leaders.extend(self.cluster.leader(&self.client, group).await);
                }
                leaders.sort_unstable();
                leaders.dedup();
                match leaders.choose_multiple(rng, 2).copied().collect::<Vec<u64>>()[..] {
                    [one, other] => (halves(&[one], &[other]), json!([one, other])),
                    _ => return Ok(Broken::skipped("one node leads all groups")),
                }
            }
            Fault::PartitionMigration => match self.ends_of_some_move(rng).await? {
                Some((source, target)) if source != target => {
                    (halves(&[source], &[target]), json!({"source": source, "target": target}))
                }
                Some(_) => return Ok(Broken::skipped("one node leads both")),
                None => return Ok(Broken::skipped("no move is under way")),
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
                    None => return Ok(Broken::skipped("every node holds the default group")),
                }
            }
            _ => (halves(&nodes[..1], &nodes[1..]), json!(nodes[0])),
        };
        if cut.is_empty() {
            return Ok(Broken::skipped("there are too few nodes for it"));
        }
        self.cluster.net.change(|faults| faults.cut(owner, cut.clone()))?;
        Ok(self.disturbed(owner, json!({"kind": fault.name(), "who": who, "pairs": cut.len()})).await)
    }

    /// What came of a change of the network that `owner` has made: nothing is broken until a packet has met it.
    pub(super) async fn disturbed(&self, owner: &str, what: Value) -> Broken {
        let until = Instant::now() + MEETS;
        let mut has_met = self.cluster.net.has_met_packets(owner);
        while !has_met && Instant::now() < until {
            tokio::time::sleep(LOOK).await;
            has_met = self.cluster.net.has_met_packets(owner);
        }
        let outcome = if has_met { Outcome::Installed } else { Outcome::Unclear };
        Broken { outcome, what, mend: Mend::Network }
    }

    /// The leaders of the source and of the target of a move. It is begun if none is under way.
    pub(super) async fn ends_of_some_move(&self, rng: &mut StdRng) -> Result<Option<(u64, u64)>> {
        if let Some(ends) = self.ends_of_a_move().await {
            return Ok(Some(ends));
        }
        let Some(asked) = self.draw_move_at_last(rng).await? else { return Ok(None) };
        self.client.start_move(&asked, ACTOR).await.map_err(|error| anyhow!("{error}"))?;
        Ok(self.ends_of_a_move().await)
    }
}
