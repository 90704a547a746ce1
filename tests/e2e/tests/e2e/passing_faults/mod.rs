//! Faults that pass, or that hit every node. Whatever a node does about them, its cluster must not be worse off.

mod directories;
mod errors;
mod log;
mod quorum;
mod sweep;

use std::path::{Path, PathBuf};
use std::time::Duration;

use drover_client::{Client, GroupInfo};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, NodeState, TIMEOUT};
use drover_testkit::wait::{eventually, wait_until};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::elastic::converged;

/// Connects, turns repairs on and writes the key `k`.
async fn repairing(cluster: &Cluster) -> Client {
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    for (name, value) in [("interval", "200ms"), ("mode", "repair")] {
        eventually("the policy", async || client.set_balance_policy(name, value, "test").await).await;
    }
    client.put("k", "acknowledged").await.unwrap();
    client
}

/// Starts three nodes without configured ids, which each have a join list.
async fn grown(builder: ClusterBuilder) -> (Cluster, Client) {
    let mut cluster = builder.start_alone(None).await.unwrap();
    let client = cluster.client().await.unwrap();
    client.set_balance_policy("interval", "200ms", "test").await.unwrap();
    for _ in 0..2 {
        cluster.add_node(None).await.unwrap();
    }
    cluster.nodes()[0].add_flags(&["--join", &cluster.endpoints().join(",")]);
    converged(&client, "three replicas", |groups| groups.iter().all(|group| group.replicas.len() == 3)).await;
    let client = repairing(&cluster).await;
    (cluster, client)
}

/// The group, node and number of every replica.
fn replicas(groups: &[GroupInfo]) -> Vec<(u64, u64, u64)> {
    groups
        .iter()
        .flat_map(|group| group.replicas.iter().map(|one| (group.group_id, one.node_id, one.replica_id)))
        .collect()
}

/// Waits until every node is ready and reports no fault.
async fn sound(cluster: &Cluster) -> Result<(), String> {
    let checked = wait_until("every replica to be sound", 2 * TIMEOUT, async || {
        for node in cluster.nodes() {
            node.wait_ready(Duration::from_secs(1)).await.map_err(|error| error.to_string())?;
            let status = cluster.node_status(node.id()).await.map_err(|error| error.to_string())?;
            let has_fault = status.replicas.iter().any(|one| !one.damage.is_empty() || !one.error.is_empty());
            if has_fault || status.disk_failing || !status.disk_warnings.is_empty() {
                return Err(format!("{status:?}"));
            }
        }
        Ok(())
    });
    checked.await.map_err(|error| error.to_string())
}

/// Asserts that the cluster serves with the replicas that it had `before`.
async fn assert_unharmed(cluster: &Cluster, client: &Client, before: &[GroupInfo]) {
    sound(cluster).await.unwrap();
    client.put("after", "v").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "acknowledged");
    assert_eq!(replicas(&client.groups().await.unwrap()), replicas(before));
    for node in cluster.nodes() {
        assert_eq!(node.state(), NodeState::Running);
        assert!(!node.log().contains("cannot trust") && !node.log().contains("gave up"), "{}", node.log());
    }
}

/// A directory that has been taken from its path.
struct Away {
    path: PathBuf,
    moved: PathBuf,
}

impl Away {
    /// Leaves nothing at the path.
    fn moved(cluster: &Cluster, path: &Path) -> Self {
        let moved = cluster.dir().join(format!("away-{}", rand::random::<u64>()));
        std::fs::rename(path, &moved).unwrap();
        Self { path: path.to_owned(), moved }
    }

    /// Leaves an empty directory at the path, as an unmount does.
    fn unmounted(cluster: &Cluster, path: &Path) -> Self {
        let moved = cluster.dir().join(format!("away-{}", rand::random::<u64>()));
        std::fs::create_dir(&moved).unwrap();
        renameat_with(CWD, path, CWD, &moved, RenameFlags::EXCHANGE).unwrap();
        Self { path: path.to_owned(), moved }
    }

    /// Leaves a copy at the path.
    fn copied(cluster: &Cluster, path: &Path) -> Self {
        let moved = cluster.dir().join(format!("away-{}", rand::random::<u64>()));
        // Files come and go meanwhile, so the copy may be incomplete.
        std::process::Command::new("cp").arg("-a").args([path, &moved]).output().unwrap();
        renameat_with(CWD, path, CWD, &moved, RenameFlags::EXCHANGE).unwrap();
        Self { path: path.to_owned(), moved }
    }

    /// Puts it back in one step, and hides whatever is at the path, as a mount does.
    fn restore(self) {
        let rename = |flags| renameat_with(CWD, &self.moved, CWD, &self.path, flags);
        rename(RenameFlags::NOREPLACE).or_else(|_| rename(RenameFlags::EXCHANGE)).unwrap();
    }
}
