//! Logs a random id at the start of each leadership. Two timelines can have a term in common, but not its id.
//!
//! A leader that was restored with its memory continues its term without an election. It must connect to a voter again
//! before it can commit, so a leader also logs an id after each new connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::features;
use drover_coordinator::Coordinator;
use drover_fsm::Command;
use drover_raftgroup::Group;
use drover_transport::PeerPool;
use drover_types::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;

const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Marks each leadership of `group`, once the cluster version has reached the baseline. A cluster below it may return to
/// a release that cannot read the marks. Runs until it is dropped.
pub async fn mark_leaderships(group: Arc<Group>, peers: Arc<PeerPool>, coordinator: Arc<Coordinator>) {
    // Skip waiting for the cluster version if a landmark exists, which proves that the version is high enough. A node
    // that has just started may accept writes before it has read the version.
    let is_marked = group.fsm().landmarks(u64::MAX).await.is_ok_and(|(landmarks, _)| !landmarks.is_empty());
    if !is_marked {
        coordinator.cluster_version().wait_for(features::BASELINE).await;
    }
    loop {
        let leadership = group.led().await;
        let mut members = group.raft().server_metrics();
        let voters = Vec::from_iter(members.borrow_and_update().membership_config.voter_ids().map(NodeId));
        let mut connections =
            FuturesUnordered::from_iter(voters.iter().filter_map(|node| peers.next_connection(*node)));
        let command = Command::MarkLeadership(rand::random()).encode(leadership.term);
        let command = command.expect("only writes and catalog commands can be invalid");
        // After an unknown outcome the entry is in this leader's log, and commits before any later one.
        while let Err(error) = group.propose_control(&leadership, command.clone(), Instant::now() + TIMEOUT).await
            && !error.is_unknown()
            && !leadership.over.is_cancelled()
        {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        tokio::select! {
            biased;
            () = leadership.over.cancelled() => {}
            Some(()) = connections.next() => {}
            // A new voter's connections count too.
            Ok(()) = members.changed() => {}
        }
        tokio::task::yield_now().await;
    }
}
