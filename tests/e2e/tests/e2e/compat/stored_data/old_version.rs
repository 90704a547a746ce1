//! A cluster whose version is too old to serve raises it first, unless it is frozen.

use std::time::Duration;

use drover_client::{CompatAction, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use serde_json::Value;

use super::transactions::builder;
use super::{resume_at, unpack};
use crate::cli::Cli;
use crate::compat::recorded;
use crate::upgrade::{OWN_VERSION, cluster_version};

/// Unpacks the three nodes of release 0.2, with their clocks `downtime_ms` after they were killed, and starts two.
fn start_two_of_three(downtime_ms: i64) -> Cluster {
    let cluster = builder().prepare().unwrap();
    let expected: Value = unpack(&recorded("0.2", "cluster.tar.gz"), &cluster);
    resume_at(&cluster, expected["killed_at_ms"].as_i64().unwrap() + downtime_ms);
    cluster.nodes()[..2].iter().for_each(|node| node.start().unwrap());
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_cluster_serves_no_client_and_while_frozen_needs_a_flag_to_raise_its_version() {
    // Node 3 was seen recently, so it holds the version back for two minutes.
    let cluster = start_two_of_three(0);
    let first = cluster.node(NodeId(1));
    first.wait_log("the cluster version is 0.2", TIMEOUT).await.unwrap();
    let client = cluster.client_of(first.id()).await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, "0.2").await;
    let brief = client.with_deadline(Duration::from_millis(500));
    let refusals = [
        brief.get("a/overwritten").await.unwrap_err(),
        brief.put("early", "v").await.unwrap_err(),
        brief.set_balance_policy("mode", "full", "test").await.map(drop).unwrap_err(),
    ];
    for error in refusals {
        assert!(!error.is_unknown() && error.message.contains("an upgrade"), "{error}");
    }
    assert!(first.wait_ready(Duration::from_millis(500)).await.is_err());
    let health = Cli::of(&cluster).run("--json health").await;
    assert!(health.code == 4 && health.out.contains("version_too_old"), "{}", health.out);

    client.compat(CompatAction::Freeze, "test").await.unwrap();
    for node in &cluster.nodes()[..2] {
        assert!(!node.wait_exit(TIMEOUT).await.unwrap().success());
        let log = node.log();
        let last = log.lines().last().unwrap();
        assert!(last.contains("frozen at 0.2") && last.contains("--raise-version"), "{last}");
    }

    cluster.nodes().iter().for_each(|node| node.add_flags(&["--raise-version"]));
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let state = client.compat(CompatAction::Show, "test").await.unwrap();
    let version = state.cluster_version.unwrap();
    assert_eq!((format!("{}.{}", version.major, version.minor), state.freeze), (OWN_VERSION.to_owned(), None));
    assert_eq!(client.get("a/overwritten").await.unwrap().unwrap().value, "unflushed");
    assert_eq!(client.get("early").await.unwrap(), None);

    // The flag leaves a later freeze alone.
    client.compat(CompatAction::Freeze, "test").await.unwrap();
    first.restart().unwrap();
    first.wait_ready(TIMEOUT).await.unwrap();
    assert!(client.compat(CompatAction::Show, "test").await.unwrap().freeze.is_some());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_old_cluster_raises_its_version_without_a_node_that_has_been_down_for_two_minutes() {
    let cluster = start_two_of_three(130_000);
    cluster.node(NodeId(1)).wait_ready(TIMEOUT).await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    client.put("a/late", "v").await.unwrap();

    cluster.node(NodeId(3)).start().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let late = cluster.client_of(NodeId(3)).await.unwrap().with_deadline(TIMEOUT);
    assert!(late.get("a/late").await.unwrap().is_some());
}
