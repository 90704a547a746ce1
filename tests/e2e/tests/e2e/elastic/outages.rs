//! Commands that wait without a limit outlast an outage that is longer than their `--timeout`.

use std::process::Stdio;
use std::time::Duration;

use drover_client::{JobId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::moves::wait_ended;
use tokio::process::{Child, Command};

use super::*;
use crate::cli::Cli;
use crate::job_requests::noise;

fn spawn(cluster: &Cluster, line: &str) -> Child {
    Cli::of(cluster).command(&format!("{line} --timeout 5s")).stdout(Stdio::null()).spawn().unwrap()
}

/// Asserts that the command keeps waiting, and succeeds after `end_outage`.
async fn assert_outlasts(mut command: Child, end_outage: impl FnOnce()) {
    let early = tokio::time::timeout(Duration::from_secs(15), command.wait()).await;
    assert!(early.is_err(), "{early:?}");
    end_outage();
    assert!(tokio::time::timeout(TIMEOUT, command.wait()).await.unwrap().unwrap().success());
}

async fn two_nodes() -> (Cluster, Client) {
    let mut cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    cluster.join().await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    (cluster, client)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn adding_a_replica_outlasts_an_outage() {
    let (cluster, client) = two_nodes().await;
    cluster.node(NodeId(2)).stop().unwrap();
    let command = spawn(&cluster, &format!("group add-replica 2 2 --endpoints {}", cluster.endpoints()[0]));
    let is_joining = async || {
        let groups = client.groups().await.unwrap();
        groups.iter().any(|group| group.replicas.len() == 2).then_some(()).ok_or("one replica each")
    };
    eventually("the change to be recorded", is_joining).await;
    // Its response must reach the command first.
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.node(NodeId(1)).stop().unwrap();
    assert_outlasts(command, || cluster.nodes().iter().for_each(|node| node.resume().unwrap())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_merge_outlasts_an_outage_between_its_steps() {
    let (cluster, client) = two_nodes().await;
    let cli = Cli::of(&cluster);
    // The data groups then need node 2, and the catalog does not.
    for group in cluster.data_groups() {
        cli.text(&format!("group add-replica {group} 2")).await;
    }
    // At the lowest rate, either route takes a minute to copy.
    for key in (0..32).flat_map(|n| [format!("a{n}"), format!("z{n}")]) {
        client.put(key, noise(128 << 10)).await.unwrap();
    }
    let command = spawn(&cluster, "route merge 1 2 --max-pause 60s --max-rate 65536");
    let pid = command.id().unwrap().to_string();
    let signal = async |name: &str| assert!(Command::new("kill").args([name, &pid]).status().await.unwrap().success());
    let is_copying = async || {
        let progress = client.job(JobId(1)).await.ok().and_then(|job| job.progress);
        progress.filter(|progress| progress.bytes_copied > 0).ok_or("no rows yet")
    };
    eventually("the move", is_copying).await;
    signal("-STOP").await;
    cli.text("job adjust 1 --max-rate 0").await;
    wait_ended(&client, JobId(1), TIMEOUT).await.unwrap();
    cluster.node(NodeId(2)).kill().unwrap();
    signal("-CONT").await;
    assert_outlasts(command, || cluster.node(NodeId(2)).start().unwrap()).await;
    assert_eq!(client.routes().await.unwrap().routes.len(), 1);
}
