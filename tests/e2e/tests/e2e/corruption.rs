//! A replica with corrupted files reports the location. The other replicas keep serving.

use std::path::{Path, PathBuf};

use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, NodeState, TIMEOUT};
use drover_testkit::wait::eventually;
use drover_types::{GroupId, NodeId, Reason};
use drover_wire::proto::v1::replica_status::Role;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Lists the files in a directory, recursively.
pub fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}

/// Flips bytes at several offsets of a file.
fn flip_bytes(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let length = bytes.len();
    for location in [length / 4, length / 3, length / 2] {
        bytes[location] ^= 0xff;
    }
    std::fs::write(path, bytes).unwrap();
}

/// Truncates a file to half its length.
fn truncate(path: &Path) {
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
}

/// Starts three nodes, writes enough for several log files and table files, and stops node 3.
async fn cluster_with_files() -> Cluster {
    let builder = Cluster::builder().data_groups(1).set("storage.flush_interval_ms", 200);
    let cluster = builder.set("storage.raftlog_file_bytes", 1 << 20).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let mut rng = StdRng::seed_from_u64(1);
    for n in 0..500 {
        // Use incompressible values.
        let mut value = vec![0; 4_000];
        rng.fill(&mut value[..]);
        client.put(format!("key {n:05}"), value).await.unwrap();
    }
    let node = cluster.node(NodeId(3));
    let has_tables = || files(node.data_dir()).iter().any(|path| path.extension().is_some_and(|e| e == "sst"));
    eventually("table files", async || if has_tables() { Ok(()) } else { Err("none") }).await;
    node.terminate(TIMEOUT).await.unwrap();
    cluster
}

/// Lists a node's files with this suffix, oldest first.
fn files_ending(node: &Node, suffix: &str) -> Vec<PathBuf> {
    let mut found = files(node.data_dir());
    found.retain(|path| path.to_string_lossy().ends_with(suffix));
    found.sort();
    found
}

/// Asserts that the node exits or one of its replicas fails, and that the error names the file and the offset.
async fn assert_stops_and_names(cluster: &Cluster, node: &Node, file: &Path, location: &str) {
    let file = file.file_name().unwrap().to_str().unwrap();
    let names_location = |text: &str| text.lines().any(|line| line.contains(file) && line.contains(location));
    eventually("the corruption to be detected", async || {
        // Table corruption is detected on read, and a digest makes every replica read everything. Some of these calls
        // fail.
        let _ = cluster.compare_digests(NodeId(1), cluster.data_groups()[0]).await;
        if !names_location(&node.log()) {
            return Err(format!("{file} and {location:?} are not named in the log"));
        }
        if node.state() == NodeState::Down {
            return Ok(());
        }
        let status = cluster.node_status(node.id()).await.map_err(|e| e.to_string())?;
        let stopped = status.replicas.iter().any(|r| names_location(&r.error) || names_location(&r.damage));
        if stopped { Ok(()) } else { Err(format!("{:?}", status.replicas)) }
    })
    .await;
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

/// A corrupted store stops only its own replica. The default group's replica on the same node keeps working.
async fn assert_default_replica_runs(cluster: &Cluster, node: &Node) {
    eventually("the other replica", async || {
        let status = cluster.node_status(node.id()).await.map_err(|e| e.to_string())?;
        let other = status.replicas.iter().find(|r| r.group_id == GroupId::DEFAULT.0).ok_or("no such replica")?;
        assert_ne!(other.role, Role::Stopped as i32, "{other:?}");
        let is_active = other.role == Role::Follower as i32 || other.role == Role::Leader as i32;
        if is_active && other.error.is_empty() { Ok(()) } else { Err(format!("{other:?}")) }
    })
    .await;
    let digests = cluster.compare_digests(NodeId(1), GroupId::DEFAULT).await.unwrap();
    assert!(digests.equal, "{digests:?}");
    assert_eq!(node.state(), NodeState::Running);
}

async fn assert_others_serve(cluster: &Cluster) {
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    client.put("after", "damage").await.unwrap();
    assert_eq!(client.get("key 00017").await.unwrap().unwrap().value.len(), 4_000);
}

/// Corrupts one file of node 3 and starts it. Asserts that it reports the location and that the other nodes serve.
async fn assert_detected(
    suffix: &str,
    choose: impl Fn(Vec<PathBuf>) -> PathBuf,
    corrupt: impl Fn(&Path),
    location: &str,
) -> Cluster {
    let cluster = cluster_with_files().await;
    let node = cluster.node(NodeId(3));
    let file = choose(files_ending(node, suffix));
    corrupt(&file);
    node.start().unwrap();
    assert_stops_and_names(&cluster, node, &file, location).await;
    assert_others_serve(&cluster).await;
    cluster
}

/// Like [`assert_detected`], for the data group's store.
async fn assert_detected_in_store(corrupt: impl Fn(&Path), location: &str) -> Cluster {
    let cluster = assert_detected(".sst", largest, corrupt, location).await;
    assert_default_replica_runs(&cluster, cluster.node(NodeId(3))).await;
    cluster
}

/// Node 3 is live but its replica no longer votes, so removing another replica would lose the quorum permanently.
async fn assert_removal_is_refused(cluster: &Cluster) {
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    let refused = client.remove_replicas(cluster.data_groups()[0], &[NodeId(2)], "test").await.unwrap_err();
    assert_eq!(refused.reason, Reason::FailedPrecondition, "{refused}");
    assert!(refused.message.contains("only 1 of the 2 replicas"), "{refused}");
    client.put("after", "the refusal").await.unwrap();
}

/// Picks the largest file, which holds the data group's values.
pub fn largest(files: Vec<PathBuf>) -> PathBuf {
    files.into_iter().max_by_key(|path| std::fs::metadata(path).unwrap().len()).unwrap()
}

fn oldest(files: Vec<PathBuf>) -> PathBuf {
    assert!(files.len() > 1, "{files:?}");
    files[0].clone()
}

fn newest(files: Vec<PathBuf>) -> PathBuf {
    files.last().unwrap().clone()
}

#[tokio::test]
async fn a_corrupted_raft_log_stops_the_replicas_and_reports_the_location() {
    assert_detected(".raftlog", newest, flip_bytes, " at byte ").await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_truncated_old_raft_log_file_stops_the_replicas_and_reports_the_location() {
    assert_detected(".raftlog", oldest, truncate, " at byte ").await;
}

/// The file looks like the result of a crash, but the replica has acknowledged the lost entries to the leader.
#[tokio::test]
async fn a_truncated_newest_raft_log_file_stops_the_replicas_and_reports_the_location() {
    assert_detected(".raftlog", newest, truncate, " at byte ").await;
}

#[tokio::test]
async fn a_corrupted_table_file_is_reported_with_the_location() {
    assert_detected_in_store(flip_bytes, " offset ").await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_truncated_table_file_is_reported_with_the_location() {
    assert_detected_in_store(truncate, " was truncated at offset ").await;
}

#[tokio::test]
async fn a_replica_that_cannot_open_counts_towards_no_majority() {
    let cluster = assert_detected("2/ACTIVE", newest, truncate, " is damaged ").await;
    assert_removal_is_refused(&cluster).await;
}

/// Before the first flush, only the Raft log holds the writes that a node has acknowledged.
#[tokio::test]
async fn without_repairs_a_node_waits_until_its_missing_raft_log_is_restored() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    for n in 0..20 {
        client.put(format!("key {n}"), "v").await.unwrap();
    }
    let node = cluster.node(NodeId(3));
    let log = node.data_dir().join("raftlog");
    let away = cluster.dir().join("away");
    node.kill().unwrap();
    std::fs::rename(&log, &away).unwrap();
    node.start().unwrap();
    node.wait_log("drover balance set mode repair", TIMEOUT).await.unwrap();
    client.put("after", "v").await.unwrap();

    std::fs::rename(&away, &log).unwrap();
    node.wait_ready(TIMEOUT).await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
}
