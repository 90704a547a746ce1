//! What a node does about full disks, besides refusing writes.

mod leadership;
mod peers;
mod reclaim;

use std::sync::Arc;

use drover_datadir::disk::DiskState;
use drover_raftlog::NodeLog;
use tokio::sync::watch;

use super::replicas::Replicas;
use crate::status::Nodes;

/// Runs until it is dropped.
pub async fn run(replicas: Arc<Replicas>, nodes: Arc<Nodes>, log: Arc<NodeLog>, disk: watch::Receiver<DiskState>) {
    tokio::join!(
        peers::follow(&nodes, &replicas.short_of_space, disk.clone()),
        leadership::shed(&replicas, &nodes, disk.clone()),
        reclaim::run(&nodes.view().directory, &log, disk),
    );
}
