//! The last step of the demo: a fourth node joins, and the planner gives it replicas and leaders under traffic.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Result;
use drover_client::{Client, NodeId, ReplicaState};
use drover_testkit::Cluster;
use drover_testkit::wait::wait_until;

use crate::scenario::{Records, spinner};

/// The policy of the demo. The default timers would take minutes.
const POLICY: [(&str, &str); 4] =
    [("interval", "500ms"), ("leader_cooldown", "2s"), ("group_cooldown", "5s"), ("mode", "full")];
const TIMEOUT: Duration = Duration::from_secs(180);
/// The statistics window of the demo's nodes.
pub const WINDOW_MS: u32 = 1_000;
/// Nodes average the load over six windows. Until then, the much heavier traffic of the move hides that of this step.
const LOAD_MEMORY: Duration = Duration::from_millis(7 * WINDOW_MS as u64);
/// The smallest data group has a sixth of the records.
const MIN_LOAD_PERCENT: u64 = 10;

/// What the new node took over.
pub struct Growth {
    pub node: NodeId,
    took: Duration,
    /// The node's replicas, and those of the cluster.
    replicas: (usize, usize),
    /// The load of the groups that the node leads, and that of the cluster.
    load: (u64, u64),
    requests: u64,
}

/// Adds a node while a client rewrites and reads the records. Fails at the client's first error or wrong value.
pub async fn add_node(cluster: &mut Cluster, client: &Client, rows: &Records) -> Result<Growth> {
    let bar = spinner("a fourth node is joining");
    let began = Instant::now();
    let mut requests = 0;
    let traffic = async {
        for (key, value) in rows.iter().cycle() {
            let found = client.get(key.clone()).await?.map(|version| version.value);
            anyhow::ensure!(found.as_ref() == Some(value), "{key:?} has the wrong value {found:?}");
            client.put(key.clone(), value.clone()).await?;
            requests += 2;
        }
        anyhow::bail!("there are no records")
    };
    let joined = async {
        let node = cluster.add_node(None).await?;
        for (name, value) in POLICY {
            client.set_balance_policy(name, value, "demo").await?;
        }
        tokio::time::sleep(LOAD_MEMORY.saturating_sub(began.elapsed())).await;
        anyhow::Ok(
            wait_until("the new node to take its share", TIMEOUT, async || share(client, node, began).await).await?,
        )
    };
    let growth = tokio::select! {
        failed = traffic => failed,
        growth = joined => growth,
    }?;
    // Keep the replicas in place for the final comparison.
    client.set_balance_policy("paused", "true", "demo").await?;
    bar.finish_with_message("the fourth node has taken its share");
    Ok(Growth { requests, ..growth })
}

/// The node's share, once it has a quarter of the replicas and serves requests.
async fn share(client: &Client, node: NodeId, began: Instant) -> Result<Growth> {
    tokio::time::sleep(Duration::from_millis(250)).await;
    let groups = client.groups().await?;
    let all: Vec<_> = groups.iter().flat_map(|group| &group.replicas).collect();
    let replicas = (all.iter().filter(|replica| replica.node_id == node.0).count(), all.len());
    let is_idle = all.iter().all(|replica| replica.state() == ReplicaState::Active) && all.len() == 3 * groups.len();
    anyhow::ensure!(is_idle && replicas.0 >= replicas.1 / 4, "{groups:?}");
    let mut load = (0, 0);
    for status in client.status_with_statistics().await?.nodes {
        for statistics in
            status.replicas.iter().filter(|one| one.group_id != 1).filter_map(|one| one.statistics.as_ref())
        {
            let known = statistics.load.ok_or_else(|| anyhow::anyhow!("a group's load is not known yet"))?;
            load = (load.0 + if status.node_id == node.0 { known } else { 0 }, load.1 + known);
        }
    }
    anyhow::ensure!(100 * load.0 > MIN_LOAD_PERCENT * load.1, "the node serves {} of {} units of load", load.0, load.1);
    Ok(Growth { node, took: began.elapsed(), replicas, load, requests: 0 })
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, took, replicas: (held, all), load, requests } = self;
        let seconds = took.as_secs_f64();
        let percent = 100 * load.0 / load.1;
        writeln!(
            f,
            "node joined    after {seconds:.1} s, node {node} has {held} of {all} replicas and serves {percent}% of the load"
        )?;
        write!(f, "during join    {requests} requests, no errors")
    }
}
