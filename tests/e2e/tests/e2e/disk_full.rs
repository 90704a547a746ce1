//! A node with a nearly full disk definitely refuses writes, keeps serving reads, and recovers automatically.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_client::{Client, Interval, RetryPolicy};
use drover_testkit::cluster::{Node, TIMEOUT, http_get};
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{GroupId, NodeId, Reason};
use tokio_util::sync::CancellationToken;

/// A size-limited tmpfs mount.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn mount(path: &Path, megabytes: u64) -> Self {
        std::fs::create_dir_all(path).unwrap();
        let options = format!("size={megabytes}m");
        let status = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(path).status().unwrap();
        assert!(status.success(), "mount exited with {status}");
        Self(path.to_owned())
    }

    /// Writes or extends a ballast file that leaves `megabytes` free, and returns its path.
    pub fn leave_free(&self, megabytes: u64) -> PathBuf {
        let ballast = self.0.join("ballast");
        let stat = rustix::fs::statvfs(&self.0).unwrap();
        let bytes = (stat.f_bavail * stat.f_frsize).saturating_sub(megabytes << 20);
        let file = std::fs::File::options().create(true).append(true).open(&ballast).unwrap();
        // Writing the bytes would take long enough for the node to use the space that should stay free.
        if bytes > 0 {
            rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), file.metadata().unwrap().len(), bytes)
                .unwrap();
        }
        ballast
    }

    /// Writes a ballast file that takes every free block, and returns its path.
    pub fn fill(&self) -> PathBuf {
        let ballast = self.0.join("ballast");
        let mut file = std::fs::File::create(&ballast).unwrap();
        loop {
            match file.write_all(&[0x55; 4096]) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return ballast,
                Err(error) => panic!("{}: {error}", ballast.display()),
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because the node may still have files open.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_status_report_the_same_disk_usage() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let node = NodeId(1);
    eventually("metrics and status to agree", async || {
        let status = async || cluster.node_status(node).await.map(|status| status.disk_used_bytes).unwrap();
        let before = status().await;
        let metrics = http_get(&cluster.node(node).admin_address(), "/metrics").await.unwrap().body;
        let named = metrics.lines().find_map(|line| line.strip_prefix("drover_disk_used_bytes ")).unwrap();
        let reported = named.parse::<u64>().unwrap();
        let after = status().await;
        // The node measures its usage periodically, possibly between these calls.
        match before == after && before > 0 {
            true if reported == before => Ok(()),
            _ => Err(format!("{before} and {after} in the status, {reported} in the metrics")),
        }
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn a_full_disk_refuses_writes_serves_reads_and_recovers_as_root() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("disk.reserve_bytes", 32 << 20);
    let builder = builder.set("disk.check_interval_ms", 50).set("storage.raftlog_file_bytes", 4 << 20);
    let cluster = builder.set("storage.raftlog_max_bytes", 16 << 20).prepare().unwrap();
    let node = cluster.node(NodeId(1));
    let disk = SmallDisk::mount(node.data_dir(), 256);
    node.start_and_wait().await.unwrap();
    let client = Client::builder().endpoints(cluster.endpoints()).retry(RetryPolicy::never()).connect().await.unwrap();
    client.put("before", "full").await.unwrap();

    let ballast = disk.leave_free(28);
    let error = eventually("writes to be refused", async || match client.put("k", "v").await {
        Ok(_) => Err("a write was accepted".to_owned()),
        Err(error) if error.reason == Reason::DiskFull => Ok(error),
        Err(error) => Err(error.to_string()),
    })
    .await;
    assert!(!error.is_unknown(), "{error}");
    assert_eq!(client.get("before").await.unwrap().unwrap().value, "full");
    assert!(cluster.node_status(node.id()).await.unwrap().disk_full);
    // A backup reads the version, which is a catalog command.
    client.compat(drover_client::CompatAction::Show, "test").await.unwrap();
    // Deletes are accepted, because they eventually free space.
    client.delete("before").await.unwrap();
    client.delete_range(Interval::all(), |_| {}).await.unwrap();

    std::fs::remove_file(&ballast).unwrap();
    // A delete needs a little space first, so it too is refused below a lower threshold.
    let ballast = disk.leave_free(20);
    wait_for_match!("deletes to be refused", TIMEOUT, client.delete("k").await,
        Err(error) if error.reason == Reason::DiskFull);
    std::fs::remove_file(&ballast).unwrap();
    eventually("writes to be accepted again", async || client.put("after", "full").await).await;
    assert!(!cluster.node_status(node.id()).await.unwrap().disk_full);
    // Stop the node before unmounting its disk.
    drop(cluster);
    drop(disk);
}

/// The disk reserve in three-node clusters. It is much larger than the Raft log's preallocation.
const RESERVE_MEGABYTES: u64 = 64;

/// Starts three nodes, with a small disk for each of `small`, and waits until they are ready.
async fn three_nodes(small: &[NodeId]) -> (Cluster, Vec<SmallDisk>) {
    let reserve = i64::try_from(RESERVE_MEGABYTES << 20).unwrap();
    let builder = Cluster::builder().with_proxies().data_groups(1).set("disk.reserve_bytes", reserve);
    let builder = builder.set("disk.check_interval_ms", 50).set("storage.raftlog_file_bytes", 4 << 20);
    let cluster = builder.set("storage.raftlog_max_bytes", 16 << 20).prepare().unwrap();
    let disks = small.iter().map(|node| SmallDisk::mount(cluster.node(*node).data_dir(), 320)).collect();
    cluster.start_all(TIMEOUT).await.unwrap();
    (cluster, disks)
}

async fn client_without_retries(cluster: &Cluster, node: NodeId) -> Client {
    cluster.builder_of(node).retry(RetryPolicy::never()).connect().await.unwrap()
}

async fn wait_full(cluster: &Cluster, node: NodeId, full: bool) {
    eventually("the node to check its disk", async || match cluster.node_status(node).await.unwrap().disk_full {
        now if now == full => Ok(()),
        now => Err(format!("full: {now}")),
    })
    .await;
}

/// Checks a get, a batch get and a count.
async fn assert_reads(client: &Client) {
    assert_eq!(client.get("before").await.unwrap().unwrap().value, "full");
    let got = client.batch_get(vec!["before".into(), "never".into()], None).await.unwrap();
    assert_eq!(got.versions.iter().flatten().count(), 1);
    assert_eq!(client.count(Interval::all(), None).await.unwrap(), 1);
}

/// Followers with full disks must still accept two kinds of entry: the timestamp ceiling, which is only about a
/// second ahead, and a new leader's first entry.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn a_cluster_with_all_disks_full_serves_reads_and_recovers_as_root() {
    let nodes = [1, 2, 3].map(NodeId);
    let (cluster, disks) = three_nodes(&nodes).await;
    cluster.client().await.unwrap().put("before", "full").await.unwrap();
    let ballast: Vec<PathBuf> = disks.iter().map(|disk| disk.leave_free(RESERVE_MEGABYTES * 3 / 4)).collect();
    let mut clients = Vec::new();
    for node in nodes {
        wait_full(&cluster, node, true).await;
        clients.push(client_without_retries(&cluster, node).await);
    }
    let until = Instant::now() + Duration::from_secs(10);
    while Instant::now() < until {
        for client in &clients {
            assert_reads(client).await;
            let error = client.put("k", "v").await.unwrap_err();
            assert_eq!((error.reason, error.is_unknown()), (Reason::DiskFull, false), "{error}");
        }
    }
    // A new leader must be able to start its term on full disks.
    for group in cluster.groups() {
        let leader = cluster.leader(group, TIMEOUT).await.unwrap();
        let next = nodes.into_iter().find(|node| *node != leader).unwrap();
        let admin = cluster.client().await.unwrap();
        assert_eq!(admin.transfer_leader(group, next).await.unwrap().leader, next);
    }
    assert_reads(&clients[0]).await;

    for (node, file) in nodes.into_iter().zip(&ballast) {
        std::fs::remove_file(file).unwrap();
        wait_full(&cluster, node, false).await;
    }
    for client in &clients {
        client.put("after", "full").await.unwrap();
    }
    cluster.assert_replicas_equal().await.unwrap();
    // Stop the nodes before unmounting their disks.
    drop(cluster);
    drop(disks);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn a_full_node_transfers_leadership_to_nodes_with_space_as_root() {
    let full = NodeId(1);
    let (cluster, disks) = three_nodes(&[full]).await;
    let admin = cluster.client().await.unwrap();
    for group in cluster.groups() {
        admin.transfer_leader(group, full).await.unwrap();
    }
    let ballast = disks[0].leave_free(RESERVE_MEGABYTES * 3 / 4);
    wait_full(&cluster, full, true).await;
    for group in cluster.groups() {
        eventually("another leader", async || {
            match cluster.leader(group, TIMEOUT).await.map_err(|error| error.to_string())? {
                leader if leader == full => Err("the full node leads".to_owned()),
                leader => Ok(leader),
            }
        })
        .await;
    }
    cluster.client_of(NodeId(2)).await.unwrap().put("k", "v").await.unwrap();
    let error = client_without_retries(&cluster, full).await.put("k", "v").await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::DiskFull, false), "{error}");
    // The full node still replicates entries from the other nodes.
    cluster.assert_replicas_equal().await.unwrap();
    std::fs::remove_file(&ballast).unwrap();
    wait_full(&cluster, full, false).await;
    client_without_retries(&cluster, full).await.put("k", "v").await.unwrap();
    drop(cluster);
    drop(disks);
}

/// A majority has free space, but the leader can reach only one of its peers.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn a_full_node_transfers_leadership_despite_an_unreachable_peer_as_root() {
    let full = NodeId(1);
    let unreachable = NodeId(2);
    let reachable = NodeId(3);
    let (cluster, disks) = three_nodes(&[full]).await;
    let admin = cluster.client().await.unwrap();
    for group in cluster.groups() {
        admin.transfer_leader(group, full).await.unwrap();
    }
    cluster.cut_link(full, unreachable);
    let ballast = disks[0].leave_free(RESERVE_MEGABYTES * 3 / 4);
    wait_full(&cluster, full, true).await;
    let client = cluster.client_of(reachable).await.unwrap();
    eventually("writes to be accepted", async || client.put("k", "v").await).await;
    assert_eq!(cluster.leader(cluster.data_groups()[0], TIMEOUT).await.unwrap(), reachable);
    std::fs::remove_file(&ballast).unwrap();
    cluster.heal();
    cluster.assert_replicas_equal().await.unwrap();
    drop(cluster);
    drop(disks);
}

/// Whether the node has logged that its Raft log or store ran out of space.
fn logged_no_space(node: &Node) -> bool {
    node.log().lines().any(|line| line.contains(" ERROR ") && line.contains("No space left on device"))
}

/// Waits until `more` further writes are acknowledged.
async fn wait_acknowledged(ledger: &Ledger, more: usize) {
    let before = ledger.tally().0;
    wait_for_match!("writes to be acknowledged", TIMEOUT, ledger.tally().0 - before, now if now >= more);
}

/// Only the stores' volume fills, so the Raft log keeps the process alive.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
#[ignore = "deep tier"]
async fn replicas_that_ran_out_of_space_resume_each_time_without_a_restart_as_root() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("disk.reserve_bytes", 0);
    let cluster = builder.set("storage.flush_interval_ms", 100).start().await.unwrap();
    let node = cluster.node(NodeId(1));
    node.terminate(TIMEOUT).await.unwrap();
    let stores = node.data_dir().join("groups");
    let saved = cluster.dir().join("saved");
    std::fs::rename(&stores, &saved).unwrap();
    let disk = SmallDisk::mount(&stores, 320);
    assert!(Command::new("cp").arg("-aT").args([saved, stores]).status().unwrap().success());
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let stops = || node.log().matches("the replica has stopped").count();
    for key in ["a", "b", "c"] {
        client.put(key, "kept").await.unwrap();
        let before = stops();
        let ballast = disk.fill();
        eventually("a replica to stop", async || {
            let put = client.with_deadline(Duration::from_secs(1)).put("k", "v").await;
            (stops() > before).then_some(()).ok_or(format!("{put:?}"))
        })
        .await;
        if key == "c" {
            node.restart().unwrap();
            node.wait_log("the replica cannot be opened", TIMEOUT).await.unwrap();
        }
        std::fs::remove_file(ballast).unwrap();
        eventually("a write", async || client.put("k", "v").await).await;
        assert_eq!(client.get(key).await.unwrap().unwrap().value, "kept");
    }
    assert!(!node.log().contains("is damaged"));
    drop(cluster);
    drop(disk);
}

/// Without a reserve nothing is refused in advance, so a failing disk write is the first symptom.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
#[ignore = "deep tier"]
async fn completely_full_disks_stop_replicas_without_data_loss_as_root() {
    let builder = Cluster::builder().data_groups(1).set("disk.reserve_bytes", 0).set("storage.flush_interval_ms", 500);
    let builder = builder.set("storage.raftlog_file_bytes", 4 << 20).set("storage.raftlog_max_bytes", 16 << 20);
    let cluster = builder.prepare().unwrap();
    let disks: Vec<SmallDisk> = cluster.nodes().iter().map(|node| SmallDisk::mount(node.data_dir(), 320)).collect();
    cluster.start_all(TIMEOUT).await.unwrap();

    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = (0..).map(|n| (Bytes::from(format!("row{n:08}")), Bytes::from(vec![b'v'; 4096])));
    let load = Load { rows, on_row: Arc::new(|_, _| {}) };
    let client =
        Client::builder().endpoints(cluster.endpoints()).deadline(Duration::from_secs(5)).connect().await.unwrap();
    let filling = async {
        wait_acknowledged(&ledger, 500).await;
        let leader = cluster.leader(cluster.data_groups()[0], TIMEOUT).await.unwrap();
        let (first, others): (Vec<_>, Vec<_>) =
            disks.iter().zip(cluster.nodes()).partition(|(_, node)| node.id() == leader);
        let wait_no_space = async |nodes: &[(&SmallDisk, &Node)]| {
            let logged = async || match nodes.iter().any(|(_, node)| logged_no_space(node)) {
                true => Ok(()),
                false => Err("not logged yet"),
            };
            eventually("a node to log that its disk is full", logged).await;
        };
        let mut ballast = vec![first[0].0.fill()];
        wait_no_space(&first).await;
        // Two of three nodes still form a quorum.
        wait_acknowledged(&ledger, 500).await;
        // Once a second node fails, the last one receives no more writes, so only one of them may log the error.
        ballast.extend(others.iter().map(|(disk, _)| disk.fill()));
        wait_no_space(&others).await;
        stop.cancel();
        ballast
    };
    let (_, ballast) = tokio::join!(load.run(vec![client; 8], &ledger, &stop), filling);

    for file in &ballast {
        std::fs::remove_file(file).unwrap();
    }
    for node in cluster.nodes() {
        node.restart().unwrap();
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    cluster.audit(&ledger).await.unwrap();
    // Stop the nodes before unmounting their disks.
    drop(cluster);
    drop(disks);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_follower_directs_a_forwarded_write_to_the_leader() {
    let cluster = crate::recovery::layout([&[2], &[1, 2], &[2]]).start().await.unwrap();
    let full = cluster.node(NodeId(1));
    let forwarding = cluster.node(NodeId(3));
    cluster.lead(GroupId(2), full.id(), TIMEOUT).await.unwrap();
    let client = client_without_retries(&cluster, forwarding.id()).await.with_deadline(TIMEOUT);
    client.put("a", "1").await.unwrap();

    let reserve = cluster.node_status(full.id()).await.unwrap().disk_free_bytes * 3 / 2;
    full.add_flags(&[&format!("--disk-reserve-bytes={reserve}")]);
    full.restart().unwrap();
    full.wait_ready(TIMEOUT).await.unwrap();
    wait_full(&cluster, full.id(), true).await;
    cluster.lead(GroupId(2), NodeId(2), TIMEOUT).await.unwrap();
    client.put("a", "2").await.unwrap();
}
