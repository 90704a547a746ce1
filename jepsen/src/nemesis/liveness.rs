//! Faults that leave a connected, healthy majority. Each targets a node that leads every group, and lasts until the
//! majority serves again or the time runs out. [`crate::analysis`] checks the recorded samples.
//!
//! The default group owns no keys. Every write depends on it for a timestamp.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use drover_client::{Client, NodeId};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::json;
use tokio::task::JoinSet;

use super::{Attempt, Fault, Nemesis, Outcome, Undo};
use crate::analysis::{EPISODE, EPISODE_LIMIT_MS, Episode, Sample, Series};
use crate::cluster::{Cluster, RANGES, READY_TIMEOUT};
use crate::net::halves;
use crate::run::millis;

/// The longest round trip that the default settings support.
const ROUND_TRIP_MS: u32 = 200;
const NETWORK_RECOVERY_MS: u64 = 5_000;
const DISK_RECOVERY_MS: u64 = 10_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// How long the workloads pause after a disk stalls.
const IDLE_TIME: Duration = Duration::from_secs(4);
/// The size of the Raft log's queue in runs with `stalled-disk`. It is small, so that a few writes fill it.
pub const LOG_QUEUE_BYTES: u32 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scenario {
    /// Every link is slow.
    SlowLinks,
    /// Only the leader's links are slow.
    SlowLeader,
    /// One node is down, and the leader reaches only one member of the remaining majority.
    MinorityLeader,
    /// The leader can send but receives nothing.
    DeafLeader,
    /// Two majorities share one node.
    Bridge,
    /// The leader's syncs of files with this suffix hang.
    StalledDisk(&'static str),
}

impl Scenario {
    fn of(fault: Fault) -> &'static [Scenario] {
        match fault {
            Fault::SlowLinks => &[Scenario::SlowLinks, Scenario::SlowLeader],
            Fault::PartialPartition => &[Scenario::MinorityLeader, Scenario::DeafLeader, Scenario::Bridge],
            Fault::StalledDisk => &[Scenario::StalledDisk(".raftlog"), Scenario::StalledDisk("")],
            _ => &[],
        }
    }

    /// Returns the nodes that belong to a connected, healthy majority. The first of `nodes` is the leader.
    fn majority(self, nodes: &[u64]) -> &[u64] {
        match self {
            Scenario::SlowLinks | Scenario::SlowLeader | Scenario::Bridge => nodes,
            Scenario::MinorityLeader => &nodes[1..nodes.len() - 1],
            Scenario::DeafLeader | Scenario::StalledDisk(_) => &nodes[1..],
        }
    }
}

impl Nemesis {
    /// Injects the fault's next scenario, and samples every data group through every node of the majority.
    pub(super) async fn sample_liveness(&self, fault: Fault, owner: &str, rng: &mut StdRng) -> Result<Attempt> {
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(rng);
        let leader = nodes[0];
        self.lead_all_groups(leader).await?;
        let keys = self.key_per_group().await?;
        let scenario = self.next_of(Scenario::of(fault)).context("the fault has no liveness scenario")?;
        let mut clients = Vec::new();
        for node in scenario.majority(&nodes) {
            clients.push((*node, self.cluster.client(Some(*node), REQUEST_TIMEOUT).await?));
        }

        self.inject(scenario, owner, &nodes)?;
        let injected = Instant::now();
        let stalls = fault == Fault::StalledDisk;
        let recovery_ms = if stalls { DISK_RECOVERY_MS } else { NETWORK_RECOVERY_MS };
        if stalls {
            self.fill_log_queue(&keys[0].1).await;
        }
        let mut samplers = JoinSet::new();
        for (node, client) in clients {
            for (group, key) in &keys {
                let series = Series { node, group: *group, samples: Vec::new() };
                samplers.spawn(sample(client.clone(), format!("{key}/{node}"), series, injected, recovery_ms));
            }
        }
        let fault = format!("{scenario:?} on nodes {nodes:?}");
        let episode = Episode { fault, recovery_ms, series: samplers.join_all().await };
        let took_effect = match stalls {
            true => self.cluster.control(leader)?.hung_syncs()? > 0,
            false => self.cluster.net.has_met_packets(owner),
        };
        let outcome = if took_effect { Outcome::Installed } else { Outcome::Unclear };
        Ok(Attempt { outcome, what: json!({EPISODE: episode}), undo: Undo::Everything })
    }

    async fn lead_all_groups(&self, node: u64) -> Result<()> {
        self.cluster.wait_ready(READY_TIMEOUT).await?;
        for group in Cluster::groups() {
            let transfer = async || Ok(self.client.transfer_leader(group, NodeId(self.cluster.id(node))).await?);
            self.until(READY_TIMEOUT, "leadership was not transferred", transfer).await?;
        }
        Ok(())
    }

    /// Returns each data group with a key prefix that no workload uses.
    async fn key_per_group(&self) -> Result<Vec<(u64, String)>> {
        let routes = self.client.routes().await?.routes;
        let with_owner = |range: &&str| {
            let key = format!("{range}~live");
            let route = routes.iter().rfind(|route| &route.start[..] <= key.as_bytes());
            Ok((route.context("the route map is empty")?.group_id, key))
        };
        RANGES.iter().map(with_owner).collect()
    }

    fn inject(&self, scenario: Scenario, owner: &str, nodes: &[u64]) -> Result<()> {
        let net = &self.cluster.net;
        let leader = nodes[0];
        let middle = nodes.len() / 2;
        let cut = |links| net.change(|faults| faults.cut(owner, links));
        match scenario {
            Scenario::SlowLinks => net.slow_links(owner, nodes, ROUND_TRIP_MS),
            Scenario::SlowLeader => net.slow_links(owner, &[leader], ROUND_TRIP_MS),
            Scenario::MinorityLeader => {
                self.cluster.kill(nodes[nodes.len() - 1])?;
                cut(halves(&[leader], &nodes[2..]))
            }
            Scenario::DeafLeader => cut(nodes[1..].iter().map(|node| (*node, leader)).collect()),
            Scenario::Bridge => cut(halves(&nodes[..middle], &nodes[middle + 1..])),
            Scenario::StalledDisk(suffix) => self.cluster.control(leader)?.hang_syncs(suffix),
        }
    }

    /// Overfills the stalled leader's log queue through one group. Until then, the followers' disks commit its entries.
    ///
    /// The other groups stay idle for a while. A write would block their Raft tasks too, and so cause a failover even
    /// if the node never noticed the stall.
    async fn fill_log_queue(&self, prefix: &str) {
        let _paused = self.traffic.write().await;
        let mut puts = JoinSet::new();
        for n in 0..24 {
            let client = self.client.clone();
            let key = format!("{prefix}/fill/{n}");
            puts.spawn(async move { client.put(key, vec![0; LOG_QUEUE_BYTES as usize / 16]).await });
        }
        // The writes that do not fit are expected to time out.
        tokio::join!(puts.join_all(), tokio::time::sleep(IDLE_TIME));
    }
}

/// Writes and reads `key` until the series shows a recovery or the episode ends.
async fn sample(client: Client, key: String, mut series: Series, injected: Instant, recovery_ms: u64) -> Series {
    while !series.has_recovered(recovery_ms) && millis(injected) < EPISODE_LIMIT_MS {
        let began_ms = millis(injected);
        let served = async {
            client.put(key.clone(), began_ms.to_string()).await?;
            client.get(key.clone()).await
        };
        series.samples.push(Sample { began_ms, error: served.await.err().map(|error| error.to_string()) });
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    series
}
