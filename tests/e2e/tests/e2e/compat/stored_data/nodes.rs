//! Three data directories of release 0.6, with what its nodes record about their own disks and about each other.
//!
//! `release-0.6/record-nodes.sh` wrote them. Node 2 has lost its log, and has since got new replicas of all groups but
//! group 3. `node-3.image` is an older copy of node 3.

use std::collections::BTreeMap;
use std::fs;

use drover_client::{ClusterId, GroupInfo, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use serde::Deserialize;
use serde_json::Value;

use super::{resume_at, unpack};
use crate::cli::Cli;
use crate::compat::recorded;
use crate::elastic::converged;

/// What the release reported before it was killed.
#[derive(Deserialize)]
struct Expected {
    killed_at_ms: i64,
    /// The output of `scan`.
    rows: String,
    /// The id of each transaction, by the name in its keys, and its status under its second key.
    transactions: BTreeMap<String, (String, Value)>,
    /// The evidence in the mark of group 3 on node 2.
    evidence: String,
    /// When node 1 had verified its replica of each group, and when that group had compared its replicas, in seconds.
    checked: BTreeMap<u64, [u64; 2]>,
}

fn prepare() -> (Cluster, Expected) {
    let cluster =
        Cluster::builder().data_groups(2).set("cluster.id", ClusterId([6; 16]).to_string()).prepare().unwrap();
    let expected: Expected = unpack(&recorded("0.6", "nodes.tar.gz"), &cluster);
    resume_at(&cluster, expected.killed_at_ms);
    (cluster, expected)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_release_0_6_keep_their_findings_and_repair_their_marked_replica() {
    let (cluster, expected) = prepare();
    cluster.nodes().iter().for_each(|node| node.start().unwrap());
    // Node 2 is not ready until its replica is replaced.
    for node in [NodeId(1), NodeId(3)] {
        cluster.node(node).wait_ready(TIMEOUT).await.unwrap();
    }
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    assert_eq!(cli.text("scan --timeout 1m").await, expected.rows);
    for (name, (id, status)) in &expected.transactions {
        assert_eq!(&cli.json(&format!("txn status {id} z/{name} --timeout 1m")).await["status"], status);
    }
    // Verification publishes its saved progress at the first poll after a replica has opened.
    let shows_checks = async || {
        let replicas = cluster.node_status(NodeId(1)).await.map_err(|error| error.to_string())?.replicas;
        let times =
            replicas.iter().map(|one| (one.group_id, [one.verified_unix_ms / 1_000, one.compared_unix_ms / 1_000]));
        let checked = BTreeMap::from_iter(times);
        (checked == expected.checked).then_some(()).ok_or(format!("{checked:?}"))
    };
    eventually("node 1 to report its last checks", shows_checks).await;
    let shows_mark = async || {
        let replicas = cluster.node_status(NodeId(2)).await.map_err(|error| error.to_string())?.replicas;
        let stopped = replicas.iter().filter(|one| one.error.contains(&expected.evidence)).map(|one| one.group_id);
        stopped.eq([3]).then_some(()).ok_or(format!("{replicas:?}"))
    };
    eventually("node 2 to report its mark", shows_mark).await;

    let marked = client.groups().await.unwrap().into_iter().find(|group| group.group_id == 3).unwrap();
    for (name, value) in [("interval", "300ms"), ("mode", "repair")] {
        client.set_balance_policy(name, value, "test").await.unwrap();
    }
    let is_repaired = |group: &GroupInfo| {
        let mut replicas = group.replicas.iter();
        group.group_id == 3 && replicas.any(|one| one.node_id == 2 && one.replica_id >= marked.next_replica_id)
    };
    converged(&client, "a new replica", |groups| groups.iter().any(is_repaired)).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
    // A misread stamp would have exposed an intact node.
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("gave up its replicas")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stamp_that_release_0_6_received_exposes_an_image_of_its_sender() {
    let (cluster, _) = prepare();
    let restored = cluster.node(NodeId(3));
    fs::remove_dir_all(restored.data_dir()).unwrap();
    fs::rename(cluster.dir().join("node-3.image"), restored.data_dir()).unwrap();
    cluster.node(NodeId(1)).start().unwrap();
    restored.start().unwrap();
    restored.wait_log("node 1 has received stamp", TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_durability_mark_of_release_0_6_exposes_a_truncated_log() {
    let (cluster, _) = prepare();
    let node = cluster.node(NodeId(1));
    let paths = fs::read_dir(node.data_dir().join("raftlog")).unwrap().map(|entry| entry.unwrap().path());
    let newest = paths.filter(|path| path.extension().is_some_and(|extension| extension == "raftlog")).max().unwrap();
    // Without the mark, this would pass for a write that the kill has torn.
    fs::File::options().write(true).open(newest).unwrap().set_len(1_000).unwrap();
    node.start().unwrap();
    node.wait_log("was durable", TIMEOUT).await.unwrap();
}
