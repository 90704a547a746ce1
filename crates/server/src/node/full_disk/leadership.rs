//! Transfers leadership away from a node whose disk is full, so that writes can continue.
//!
//! Moving to another full node would not help, and a new leader must write before it serves. So the node polls its
//! peers and transfers only if a majority has space. Otherwise the group keeps its leader, refuses new data and
//! serves reads.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_datadir::disk::DiskState;
use drover_types::NodeId;
use drover_wire::proto::v1;
use tokio::sync::watch;

use crate::node::replicas::{Replicas, Successors};
use crate::status::Nodes;

/// Delay between attempts. A transfer may fail, and a full node may win a later election.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Timeout for one round of transfers.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Transfers leadership away whenever the disk is full.
pub(super) async fn shed(replicas: &Replicas, nodes: &Nodes, mut disk: watch::Receiver<DiskState>) {
    while disk.wait_for(|state| state.full).await.is_ok() {
        if replicas.leads() {
            let others: Vec<NodeId> = nodes.others().into_keys().collect();
            let candidates = with_space(&nodes.statuses_with_fallback(&others).await);
            replicas.transfer_leadership(Successors::WithSpace(&candidates), TRANSFER_TIMEOUT).await;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The nodes whose status shows that they accept writes.
fn with_space(statuses: &[v1::NodeStatus]) -> BTreeSet<NodeId> {
    let accepts_writes = |status: &&v1::NodeStatus| {
        status.error.is_empty() && !status.disk_full && !status.disk_stalled && !status.draining
    };
    statuses.iter().filter(accepts_writes).map(|status| NodeId(status.node_id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_serving_nodes_with_space_accept_writes() {
        let status = |node_id| v1::NodeStatus { node_id, ..Default::default() };
        let statuses = [
            status(1),
            v1::NodeStatus { disk_full: true, ..status(2) },
            v1::NodeStatus { draining: true, ..status(3) },
            v1::NodeStatus { error: "no response within 1 s".to_owned(), ..status(4) },
            v1::NodeStatus { disk_stalled: true, ..status(5) },
        ];
        assert_eq!(with_space(&statuses), BTreeSet::from([NodeId(1)]));
    }
}
