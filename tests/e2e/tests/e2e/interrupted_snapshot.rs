//! An interrupted snapshot transfer resumes where it stopped.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::load::random_value;
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The values are incompressible, so the snapshot is at least their total size.
const VALUES: u64 = 240;
const VALUE_BYTES: u64 = 100_000;
/// Bytes that the proxy forwards before it stalls: about half of the snapshot.
const ALLOWANCE: u64 = 12 << 20;
/// Bytes that must be staged before the transfer is interrupted.
const STAGED: u64 = 8 << 20;
/// The number of flushed files that triggers a compaction.
const COMPACTED_AT: u64 = 8;

/// A proxy that forwards a limited number of bytes to a node.
#[derive(Clone)]
struct LimitedProxy {
    address: String,
    allowance: Arc<AtomicU64>,
    passed: Arc<AtomicU64>,
}

impl LimitedProxy {
    async fn start(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let proxy = Self { address, allowance: Arc::new(AtomicU64::new(ALLOWANCE)), passed: Arc::default() };
        let accepting = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // If the node is down, drop the connection so that the caller notices.
                if let Ok(server) = TcpStream::connect(&target).await {
                    tokio::spawn(accepting.clone().pass(client, server));
                }
            }
        });
        proxy
    }

    async fn pass(self, client: TcpStream, server: TcpStream) {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let towards = async {
            let mut buffer = vec![0; 16 << 10];
            loop {
                let n = from_client.read(&mut buffer).await.unwrap_or(0);
                let passed = self.passed.fetch_add(n as u64, Ordering::SeqCst) + n as u64;
                if passed > self.allowance.load(Ordering::SeqCst) {
                    std::future::pending::<()>().await;
                }
                if n == 0 || to_server.write_all(&buffer[..n]).await.is_err() {
                    return;
                }
            }
        };
        let back = async {
            // Either side may disconnect at any time.
            let _ = tokio::io::copy(&mut from_server, &mut to_client).await;
        };
        tokio::select! {
            () = towards => {}
            () = back => {}
        }
    }

    /// Lifts the limit and resets the byte count.
    fn open(&self) {
        self.allowance.store(u64::MAX, Ordering::SeqCst);
        self.passed.store(0, Ordering::SeqCst);
    }

    fn passed(&self) -> u64 {
        self.passed.load(Ordering::SeqCst)
    }
}

/// Sets the proxy as the node's address in every configuration file.
fn advertise_proxy(cluster: &Cluster, id: NodeId, proxy: &LimitedProxy) {
    for node in cluster.nodes() {
        let mut config: toml::Table = std::fs::read_to_string(node.config_path()).unwrap().parse().unwrap();
        let nodes = config["bootstrap"].as_table_mut().unwrap()["nodes"].as_array_mut().unwrap();
        let number = i64::try_from(id.0).unwrap();
        let listed = nodes.iter_mut().filter_map(toml::Value::as_table_mut);
        for entry in listed.filter(|entry| entry["id"].as_integer() == Some(number)) {
            entry.insert("grpc".to_owned(), proxy.address.clone().into());
        }
        std::fs::write(node.config_path(), config.to_string()).unwrap();
    }
}

/// Returns the bytes of snapshot content in a directory that are received but not installed.
fn staged(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
    let entries = entries.map(|entry| entry.unwrap());
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => staged(&entry.path()),
            Ok(metadata) if entry.file_name().to_string_lossy().starts_with("content-") => metadata.len(),
            // The file was just moved, or is not snapshot content.
            _ => 0,
        })
        .sum()
}

/// Waits until both running nodes have flushed all writes, have no compaction due, and have purged their logs up to
/// `purged_to`.
async fn wait_idle(cluster: &Cluster, purged_to: u64) {
    let group = cluster.data_groups()[0].0;
    for id in [1, 2].map(NodeId) {
        let gauges = async || {
            let metrics = http_get(&cluster.node(id).admin_address(), "/metrics").await.unwrap().body;
            ["last_log_index", "flushed_index", "purged_index", "flushed_files"].map(|name| {
                let name = format!("drover_replica_{name}{{group=\"{group}\"}} ");
                metrics.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse::<u64>().unwrap()
            })
        };
        // With only two nodes running, each has logged every acknowledged write.
        let [written, ..] = gauges().await;
        eventually("the store to be idle", async || match gauges().await {
            [_, flushed, purged, files] if flushed >= written && purged >= purged_to && files < COMPACTED_AT => Ok(()),
            gauges => Err(format!("node {id}: logged, flushed, purged, files: {gauges:?}")),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_snapshot_resumes_without_resending_data() {
    let builder = Cluster::builder().data_groups(1).set("raft.log_retention_entries", 10);
    let builder = builder.set("raft.purge_batch_entries", 1).set("storage.flush_interval_ms", 2_000);
    let cluster = builder.prepare().unwrap();
    let late = cluster.node(NodeId(3));
    let proxy = LimitedProxy::start(late.grpc_address()).await;
    advertise_proxy(&cluster, late.id(), &proxy);
    for id in [1, 2] {
        cluster.node(NodeId(id)).start().unwrap();
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let client = cluster.client_of(NodeId(1)).await.unwrap();
    // A partly received file is useless once compaction replaces it, and RocksDB may rewrite a file that overlaps no
    // other at any time. So first flush a small file that all later files overlap.
    for key in ["key", "key 999"] {
        client.put(key, "").await.unwrap();
    }
    wait_idle(&cluster, 0).await;
    for n in 0..VALUES {
        client.put(format!("key {n:03}"), random_value(VALUE_BYTES as usize)).await.unwrap();
    }
    wait_idle(&cluster, VALUES / 2).await;

    late.start().unwrap();
    let snapshots = late.data_dir().join("snapshots");
    eventually("half of the snapshot", async || match staged(&snapshots) {
        bytes if bytes >= STAGED && proxy.passed() > ALLOWANCE => Ok(()),
        bytes => Err(format!("{bytes} bytes are staged, {} went to the node", proxy.passed())),
    })
    .await;
    late.kill().unwrap();
    let arrived = staged(&snapshots);
    assert!(arrived < VALUES * VALUE_BYTES, "the transfer was not interrupted in the middle: {arrived} bytes");

    proxy.open();
    late.start_and_wait().await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();
    // The snapshot is slightly larger than the values, and other traffic is small.
    let again = proxy.passed();
    let left = VALUES * VALUE_BYTES - arrived;
    assert!(again >= left, "{again} bytes cannot hold the {left} that were missing");
    assert!(again < left + (STAGED / 2), "{again} bytes were sent, {left} were missing: {arrived} had arrived");
}
