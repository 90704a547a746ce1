//! System calls that fail for a while, on nodes that nothing restarts.

use std::time::Duration;

use drover_client::{GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::preload::Operation;
use rustix::io::Errno;

use super::{assert_unharmed, repairing, replicas};
use crate::cli::Cli;
use crate::elastic::converged;
use crate::health::shows;

fn builder() -> ClusterBuilder {
    let builder = Cluster::builder().data_groups(1).with_preload().set("disk.max_rebuilds", 0);
    builder.set("storage.flush_interval_ms", 200).set("storage.scrub_interval_ms", 300)
}

#[tokio::test(flavor = "multi_thread")]
async fn read_errors_on_all_nodes_during_verification_cost_nothing() {
    let cluster = builder().start().await.unwrap();
    let client = repairing(&cluster).await;
    let before = client.groups().await.unwrap();
    cluster.nodes().iter().for_each(|node| node.faults().begin_outage(&[Operation::DirectRead], Errno::IO).unwrap());
    for node in cluster.nodes() {
        node.wait_log("the Raft log cannot be read", TIMEOUT).await.unwrap();
        node.wait_log("checking whether that passes", TIMEOUT).await.unwrap();
    }
    client.put("meanwhile", "v").await.unwrap();
    cluster.nodes().iter().for_each(|node| _ = node.faults().end_outage().unwrap());
    assert_unharmed(&cluster, &client, &before).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lack_of_descriptors_is_blamed_on_nothing() {
    let cluster = builder().set("storage.raftlog_file_bytes", 1 << 20).start().await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(3));
    let before = client.groups().await.unwrap();
    for _ in 0..4 {
        node.faults().begin_outage(&[Operation::Open], Errno::MFILE).unwrap();
        // Enough for the log to need another file.
        for _ in 0..15 {
            let mut value = vec![0_u8; 100 << 10];
            rand::fill(&mut value[..]);
            client.put("large", value).await.unwrap();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        assert!(node.faults().end_outage().unwrap() > 0);
        assert_unharmed(&cluster, &client, &before).await;
    }
    assert!(node.log().contains("Too many open files") && !node.data_dir().join("groups/untrusted").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn errors_that_last_end_in_a_replacement_only_on_a_minority() {
    let mut cluster = builder().set("disk.max_rebuilds", 3).start().await.unwrap();
    let spare = cluster.join().await.unwrap();
    let client = repairing(&cluster).await;
    let cli = Cli::of(&cluster);
    let before = client.groups().await.unwrap();
    let [second, third] = [2, 3].map(|id| cluster.node(NodeId(id)));
    for group in [1, 2] {
        cluster.lead(GroupId(group), NodeId(1), TIMEOUT).await.unwrap();
    }
    for node in [second, third] {
        node.faults().begin_outage(&[Operation::DirectRead], Errno::IO).unwrap();
    }
    shows(&cli, "health", 1, "degraded\n", "the disks of most voters return errors").await;
    assert_eq!(replicas(&client.groups().await.unwrap()), replicas(&before));
    second.faults().end_outage().unwrap();
    converged(&client, "the spare", |groups| {
        groups.iter().all(|group| group.replicas.iter().map(|one| one.node_id).eq([1, 2, spare.0]))
    })
    .await;
}
