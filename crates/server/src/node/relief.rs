//! What a node with a full disk does about its leaderships: it hands them to nodes that have space, so that writes go on.
//!
//! Another full node would be no better, and each new leader has to write before it serves. So the others are asked how they
//! are, and without a majority that has space the groups stay where they are: they refuse writes and serve reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use drover_keys::NodeId;
use drover_wire::proto::v1;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::replicas::{Replicas, Successors};
use crate::disk::DiskState;
use crate::services::Nodes;

/// Between two attempts. One may fail, and a full node may win an election.
const PAUSE: Duration = Duration::from_secs(2);
/// How long handing over may take.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Hands leaderships over for as long as the disk is full, until `stop`.
pub async fn relieve(
    replicas: Arc<Replicas>,
    nodes: Arc<Nodes>,
    mut disk: watch::Receiver<DiskState>,
    stop: CancellationToken,
) {
    let relieving = async {
        while disk.wait_for(|state| state.full).await.is_ok() {
            if replicas.leads() {
                let others: Vec<NodeId> = nodes.others().into_keys().collect();
                let roomy = with_space(&nodes.heard_of(&others).await);
                replicas.hand_over(Successors::WithSpace(&roomy), HAND_OVER_TIMEOUT).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = relieving => {}
    }
}

/// The nodes that say that they would take writes.
fn with_space(told: &[v1::NodeStatus]) -> BTreeSet<NodeId> {
    let takes_writes = |status: &&v1::NodeStatus| status.error.is_empty() && !status.disk_full && !status.draining;
    told.iter().filter(takes_writes).map(|status| NodeId(status.node_id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_answers_and_is_not_full_itself_takes_writes() {
        let status = |node_id| v1::NodeStatus { node_id, ..Default::default() };
        let told = [
            status(1),
            v1::NodeStatus { disk_full: true, ..status(2) },
            v1::NodeStatus { draining: true, ..status(3) },
            v1::NodeStatus { error: "no answer within 1 s".to_owned(), ..status(4) },
        ];
        assert_eq!(with_space(&told), BTreeSet::from([NodeId(1)]));
    }
}
