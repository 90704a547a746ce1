//! Logs a random id at the start of each leadership. Two histories can have a term in common, but not its id.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{Version, features};
use drover_fsm::Command;
use drover_raftgroup::Group;
use tokio::sync::watch;

const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Marks each leadership of `group`, once the cluster `version` allows it. Runs until it is dropped.
pub async fn mark_leaderships(group: Arc<Group>, mut version: watch::Receiver<Version>) {
    // Skip waiting for the cluster version if a landmark exists, which proves that the version is high enough. A node
    // that has just started may accept writes before it has read the version.
    let is_marked = group.fsm().landmarks(u64::MAX).await.is_ok_and(|(landmarks, _)| !landmarks.is_empty());
    if !is_marked && version.wait_for(|version| *version >= features::LEADERSHIP_MARKS).await.is_err() {
        return;
    }
    loop {
        let leadership = group.led().await;
        let command = Command::MarkLeadership(rand::random()).encode(leadership.term);
        let command = command.expect("only writes and catalog commands can be invalid");
        // After an unknown outcome the entry is in this leader's log, and commits before any later one.
        while let Err(error) = group.propose_control(&leadership, command.clone(), Instant::now() + TIMEOUT).await
            && !error.is_unknown()
            && !leadership.over.is_cancelled()
        {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        leadership.over.cancelled().await;
        tokio::task::yield_now().await;
    }
}
