//! Lets the next entry carry the commit index to a follower.
//!
//! openraft announces each commit in a message of its own unless an entry is ready, which doubles the messages of a
//! write. Clients wait only for the leader's apply, so the announcement can wait briefly. Entries are never delayed.

use std::sync::OnceLock;
use std::time::Duration;

use drover_raftlog::GroupLogReader;

/// How much later a follower may learn of a commit. It exceeds the gap between a busy group's entries.
const MAX_DELAY: Duration = Duration::from_millis(25);

/// Pauses a replication stream that has sent all entries. It does nothing until it is enabled.
#[derive(Default)]
pub(crate) struct CommitDelay(OnceLock<GroupLogReader>);

impl CommitDelay {
    pub fn enable(&self, log: GroupLogReader) {
        self.0.get_or_init(|| log);
    }

    /// Waits for the entry after index `sent`, but at most [`MAX_DELAY`].
    pub async fn after(&self, sent: u64) {
        if let Some(log) = self.0.get() {
            let _ = tokio::time::timeout(MAX_DELAY, log.wait_for_entry_after(sent)).await;
        }
    }
}
