//! Damage to the Raft log of a running node.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use drover_client::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT};
use drover_testkit::wait::eventually;

use super::{assert_unharmed, repairing};
use crate::disk_full::SmallDisk;

const REWROTE: &str = "rewrote the Raft log";

fn builder() -> ClusterBuilder {
    Cluster::builder().data_groups(1).set("storage.scrub_interval_ms", 300)
}

/// Flips a bit in the middle of what the oldest file of the log holds, and returns that file.
pub(super) fn flip(node: &Node) -> PathBuf {
    let paths = node.data_dir().join("raftlog").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let path = paths.filter(|path| path.extension().is_some_and(|kind| kind == "raftlog")).min().unwrap();
    let bytes = fs::read(&path).unwrap();
    let middle = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 2;
    File::options().write(true).open(&path).unwrap().write_all_at(&[bytes[middle] ^ 1], middle as u64).unwrap();
    path
}

async fn assert_rewritten(cluster: &Cluster, damaged: &[Node]) {
    let client = repairing(cluster).await;
    let before = client.groups().await.unwrap();
    damaged.iter().for_each(|node| drop(flip(node)));
    for node in damaged {
        node.wait_log(REWROTE, TIMEOUT).await.unwrap();
    }
    client.put("rewritten", "v").await.unwrap();
    cluster.kill_all().unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    assert_unharmed(cluster, &client, &before).await;
    assert!(client.get("rewritten").await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_with_flipped_bits_in_its_logs_keeps_serving() {
    let cluster = builder().start().await.unwrap();
    assert_rewritten(&cluster, &cluster.nodes()[1..]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_sole_node_rewrites_its_log() {
    let cluster = builder().nodes(1).start().await.unwrap();
    assert_rewritten(&cluster, cluster.nodes()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_committed_rewrite_is_finished_after_a_crash() {
    let cluster = builder().nodes(1).start().await.unwrap();
    let client = repairing(&cluster).await;
    let node = cluster.node(NodeId(1));
    let before = client.groups().await.unwrap();
    for point in ["log.rewrite.cleared", "log.rewrite.moved"].map(|name| name.parse().unwrap()) {
        node.arm(Some(point), None).unwrap();
        flip(node);
        node.wait_crash(point, TIMEOUT).await.unwrap();
        node.arm(None, None).unwrap();
        node.start().unwrap();
        assert_unharmed(&cluster, &client, &before).await;
    }
}

/// The leader finds the damage only when a follower needs the entry, and its replica stops.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_that_meets_a_damaged_entry_keeps_its_log() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = repairing(&cluster).await;
    let [leader, other, lagging] = [1, 2, 3].map(|id| cluster.node(NodeId(id)));
    let before = client.groups().await.unwrap();
    lagging.kill().unwrap();
    for _ in 0..20 {
        client.put("large", Vec::from_iter(rand::random_iter::<u8>().take(100 << 10))).await.unwrap();
    }
    // The entries leave the cache.
    for node in [leader, other] {
        node.terminate(TIMEOUT).await.unwrap();
        node.start_and_wait().await.unwrap();
    }
    flip(leader);
    flip(other);
    lagging.start().unwrap();
    let rewrote = async || [leader, other].iter().any(|node| node.log().contains(REWROTE)).then_some(()).ok_or("no");
    eventually("a rewrite", rewrote).await;
    assert_unharmed(&cluster, &client, &before).await;
    cluster.assert_replicas_equal().await.unwrap();
}

fn run(program: &str, arguments: &[&str], paths: &[&Path]) {
    let output = Command::new(program).args(arguments).args(paths).output().unwrap();
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A file system in a sparse file. Writes to new blocks fail while the pool that holds the file is full.
struct ThinVolume<'a>(&'a Path);

impl<'a> ThinVolume<'a> {
    fn mount(image: &Path, path: &'a Path) -> Self {
        fs::create_dir_all(path).unwrap();
        run("mount", &["-o", "loop"], &[image, path]);
        Self(path)
    }
}

impl Drop for ThinVolume<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_batch_whose_sync_failed_is_not_recovered_from_the_page_cache_as_root() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).set("disk.reserve_bytes", 1 << 20).prepare().unwrap();
    let node = cluster.node(NodeId(1));
    let pool_path = cluster.dir().join("pool");
    let pool = SmallDisk::mount(&pool_path, 96);
    let image = pool_path.join("image");
    File::create(&image).unwrap().set_len(512 << 20).unwrap();
    // Without a journal, a failed write does not abort the file system.
    run("mkfs.ext4", &["-q", "-b", "4096", "-O", "^has_journal", "-E", "lazy_itable_init=0", "-N", "2000"], &[&image]);
    let volume = ThinVolume::mount(&image, node.data_dir());
    cluster.start_all(TIMEOUT).await.unwrap();
    let client = repairing(&cluster).await;

    let ballast = pool.fill();
    let impatient = client.clone().with_deadline(std::time::Duration::from_secs(2));
    impatient.put("lost", Vec::from_iter(rand::random_iter::<u8>().take(200 << 10))).await.unwrap_err();
    node.wait_exit(TIMEOUT).await.unwrap();
    fs::remove_file(ballast).unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    for n in 0..20 {
        client.put(format!("later {n}"), "v").await.unwrap();
    }

    node.kill().unwrap();
    run("umount", &[], &[node.data_dir()]);
    std::mem::forget(volume);
    let _volume = ThinVolume::mount(&image, node.data_dir());
    cluster.start_all(TIMEOUT).await.unwrap();
    let rows = cluster.all_rows(node.id()).await.unwrap();
    assert_eq!(rows.keys().filter(|key| key.starts_with(b"later")).count(), 20);
    node.kill().unwrap();
}
