//! On a full disk the ports refuse producers and admit consumers, and the space comes back by itself.

mod allowance;
mod commands;
mod operator;
mod space;
mod workers;

use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::wait::{eventually, wait_until};
use drover_types::NodeId;

use crate::disk_full::SmallDisk;
use crate::port::{wait_all_serving, with_all_ports};
use crate::redis::{dial, text};

const RESERVE_MEGABYTES: u64 = 64;
/// Holds 30 MB of jobs three times: in the log, in the store and in a running compaction.
const USABLE_MEGABYTES: u64 = 120;
/// Free space at which only producers are refused.
const FULL_MEGABYTES: u64 = 62;

/// A cluster with every port, and a small disk for each node.
struct Small {
    // The nodes stop before their disks are unmounted.
    cluster: Cluster,
    disks: Vec<SmallDisk>,
}

impl Small {
    async fn start(builder: ClusterBuilder) -> Self {
        Self::with_reserve(builder, RESERVE_MEGABYTES).await
    }

    async fn with_reserve(builder: ClusterBuilder, megabytes: u64) -> Self {
        let builder = with_all_ports(builder).set("disk.reserve_bytes", (megabytes << 20).cast_signed());
        let builder = builder.set("disk.check_interval_ms", 50).set("storage.raftlog_file_bytes", 2 << 20);
        let cluster = builder.prepare().unwrap();
        let disks = cluster
            .nodes()
            .iter()
            .map(|node| SmallDisk::mount(node.data_dir(), megabytes + USABLE_MEGABYTES))
            .collect();
        cluster.start_all(TIMEOUT).await.unwrap();
        wait_all_serving(&cluster).await;
        Self { cluster, disks }
    }

    async fn redis(&self, node: u64) -> drover_resp::Client {
        dial(&self.cluster.dialer(), &self.cluster.node(NodeId(node)).redis_address()).await
    }

    /// Shrinks a node's free space to `megabytes`, and waits until the node has seen that.
    async fn leave_free(&self, node: u64, megabytes: u64) {
        let ballast = self.disks[usize::try_from(node).unwrap() - 1].leave_free(megabytes);
        // The next ballast must not replace this one.
        std::fs::rename(&ballast, ballast.with_extension(format!("{:x}", rand::random::<u64>()))).unwrap();
        // A full node may free some of its log at once.
        let is_seen = async || {
            let seen = self.cluster.node_status(NodeId(node)).await.unwrap().disk_free_bytes;
            let stat = rustix::fs::statvfs(self.cluster.node(NodeId(node)).data_dir()).unwrap();
            if seen <= stat.f_bavail * stat.f_frsize + (1 << 20) { Ok(()) } else { Err(seen) }
        };
        eventually("the node to check its disk", is_seen).await;
    }

    /// Repeats a command on new connections to a node until its reply starts with `expected`.
    async fn wait_reply(&self, node: u64, command: &str, expected: &str) {
        let poll = async || match text(&mut self.redis(node).await, command).await {
            reply if reply.starts_with(expected) => Ok(()),
            reply => Err(reply),
        };
        wait_until(&format!("{expected} for {command}"), 6 * TIMEOUT, poll).await.unwrap();
    }
}
