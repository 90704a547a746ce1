//! Three data directories of release 0.8, whose replicas have forked or are far behind.
//!
//! `release-0.8/record-nodes.sh` wrote them.

use drover_client::{ClusterId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use serde::Deserialize;

use super::{resume_at, unpack};
use crate::cli::Cli;
use crate::compat::recorded;
use crate::forks::{export, wait_problems};

/// What the release reported before it was killed.
#[derive(Deserialize)]
struct Expected {
    killed_at_ms: i64,
    /// The output of `scan`.
    rows: String,
}

/// Starts the nodes of an archive, and checks their rows.
async fn open(archive: &str) -> Cluster {
    let builder = Cluster::builder().data_groups(1).set("cluster.id", ClusterId([8; 16]).to_string());
    let cluster = builder.prepare().unwrap();
    let expected: Expected = unpack(&recorded("0.8", archive), &cluster);
    resume_at(&cluster, expected.killed_at_ms);
    cluster.nodes().iter().for_each(|node| node.start().unwrap());
    // A node with a forked replica is not ready.
    for node in [NodeId(2), NodeId(3)] {
        cluster.node(node).wait_ready(TIMEOUT).await.unwrap();
    }
    assert_eq!(Cli::of(&cluster).text("scan --timeout 1m").await, expected.rows);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_fork_of_release_0_8_is_reported_exported_and_repaired() {
    let cluster = open("fork.tar.gz").await;
    let cli = Cli::of(&cluster);
    wait_problems(&cli, &["forked", "node_outdated", "replica_stopped"]).await;
    assert_eq!(export(&cluster).await, 20);

    cli.text("balance set interval 500ms").await;
    cli.text("balance set mode repair").await;
    cluster.node(NodeId(2)).wait_log("gave up its replicas", 2 * TIMEOUT).await.unwrap();
    wait_problems(&cli, &["forked"]).await;
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_catches_up_from_the_log_that_release_0_8_held_for_it() {
    let cluster = open("held-log.tar.xz").await;
    cluster.assert_replicas_equal().await.unwrap();
    let log = cluster.node(NodeId(3)).log();
    assert!(!log.contains("snapshot installed"), "{log}");
}
