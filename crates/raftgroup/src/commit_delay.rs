//! Lets the next entry carry the commit index to a follower.
//!
//! openraft announces each commit in a message of its own unless an entry is ready, which doubles the messages of a
//! write. Clients wait only for the leader's apply, so the announcement can wait briefly. Entries are never delayed.
//!
//! The announcement also waits until the follower has acknowledged the last entry. On a long link, one announcement
//! then covers all the entries that were in flight.

use std::sync::OnceLock;
use std::time::Duration;

use drover_raftlog::GroupLogReader;
use tokio::sync::watch;

/// How long an announcement waits for an entry. It exceeds the gap between a busy group's entries.
const DELAY: Duration = Duration::from_millis(25);

/// Pauses a replication stream that has sent all entries. It does nothing until it is enabled.
#[derive(Default)]
pub(crate) struct CommitDelay(OnceLock<GroupLogReader>);

impl CommitDelay {
    pub fn enable(&self, log: GroupLogReader) {
        self.0.get_or_init(|| log);
    }

    /// Waits for the entry after index `sent`, or until [`DELAY`] has passed and `sent` is `acknowledged`.
    pub async fn after(&self, sent: u64, acknowledged: &mut watch::Receiver<u64>) {
        let Some(log) = self.0.get() else { return };
        let may_announce = async {
            tokio::time::sleep(DELAY).await;
            // An error means that the stream has ended.
            let _ = acknowledged.wait_for(|index| *index >= sent).await;
        };
        tokio::select! {
            biased;
            () = log.wait_for_entry_after(sent) => {}
            () = may_announce => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_keys::GroupId;
    use drover_raftlog::{LogOptions, NodeLog};
    use openraft::storage::RaftLogStorage;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_commit_is_announced_until_the_last_entry_is_acknowledged() {
        let dir = tempfile::tempdir().unwrap();
        let log = NodeLog::open(&dir.path().join("log"), LogOptions::default()).unwrap();
        let (delay, (acknowledge, mut acknowledged)) = (CommitDelay::default(), watch::channel(6));
        delay.enable(log.group(GroupId(2)).get_log_reader().await);
        let mut paused = std::pin::pin!(delay.after(7, &mut acknowledged));
        tokio::time::timeout(3 * DELAY, &mut paused).await.unwrap_err();
        acknowledge.send_replace(7);
        paused.await;
    }
}
