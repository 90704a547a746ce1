//! Links that fail without Raft noticing.

use std::time::{Duration, Instant};

use drover_client::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::wait::eventually;

use crate::cli::Cli;
use crate::health::shows;

const LEADER: NodeId = NodeId(1);

async fn start() -> Cluster {
    let cluster = Cluster::builder().data_groups(1).with_proxies().start().await.unwrap();
    cluster.lead_all(LEADER).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_to_which_no_node_can_connect_yields() {
    let cluster = start().await;
    let cli = Cli::of(&cluster);
    let began = Instant::now();
    cluster.firewall(LEADER);
    for group in cluster.groups() {
        cluster.leader_after(LEADER, group, TIMEOUT).await.unwrap();
    }
    assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
    for node in [2, 3].map(NodeId) {
        cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT).put("k", "v").await.unwrap();
    }
    let at_leader = format!("health --endpoints {}", cluster.node(LEADER).grpc_address());
    shows(&cli, &at_leader, 1, "degraded\n", "nodes 2, 3 cannot connect to node 1").await;
    eventually("node 1 to fail its probe", async || {
        let probe =
            http_get(&cluster.node(LEADER).admin_address(), "/readyz").await.map_err(|error| error.to_string())?;
        if probe.status == 503 { Ok(()) } else { Err(probe.body) }
    })
    .await;

    cluster.heal();
    shows(&cli, "health", 0, "healthy\n", "").await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_alone_connects_its_followers_cannot_be_lost() {
    let cluster = start().await;
    let cli = Cli::of(&cluster);
    cluster.cut_link(NodeId(2), NodeId(3));
    let at_leader = |line| format!("{line} --endpoints {}", cluster.node(LEADER).grpc_address());
    shows(&cli, &at_leader("health"), 1, "degraded\n", "node 2 cannot connect to node 3").await;
    shows(&cli, &at_leader("health --json"), 1, "{", r#""survives":{"nodes":0,"#).await;
    shows(&cli, &at_leader("node can-stop 1"), 1, "node 1 cannot stop", "is connected to a majority").await;
    shows(&cli, &at_leader("node can-stop 3"), 0, "node 3 can stop", "").await;
    // The console shows this answer. A follower learns of the other one through the leader.
    for node in [LEADER, NodeId(2)] {
        eventually("the console's status", async || {
            let status = http_get(&cluster.node(node).admin_address(), "/v1/status").await;
            let body = status.map_err(|error| error.to_string())?.body;
            let is_right = ["link_down", "no further loss of a node"].iter().all(|part| body.contains(part));
            if is_right && !body.contains("node_down") { Ok(()) } else { Err(body) }
        })
        .await;
    }
    cluster.heal();
    shows(&cli, &at_leader("health --json"), 0, "{", r#""survives":{"nodes":1,"#).await;
}
