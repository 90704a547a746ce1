//! Detects a stalled disk, and withdraws the node's replicas from their groups until the disk responds.
//!
//! The monitor watches the Raft log's writer directly. RocksDB does not expose its individual writes, so a periodic
//! sync of the stores' directory stands in for them. That also covers a node that is writing nothing.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use drover_coordinator::GroupDirectory;
use drover_raftlog::NodeLog;
use drover_seams::{blocking, is_simulated};
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Watches one node's disk.
pub struct StallMonitor {
    pub log: Arc<NodeLog>,
    /// The directory that holds the stores.
    pub stores: PathBuf,
    pub directory: Arc<GroupDirectory>,
    pub timeout: Duration,
    pub stalled: watch::Sender<bool>,
}

impl StallMonitor {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let probe = watch::Sender::new(None);
        futures::future::join(self.poll(&probe), self.probe(&probe)).await;
    }

    async fn poll(&self, probe: &watch::Sender<Option<u64>>) {
        let mut log = Outstanding::default();
        let mut stores = Outstanding::default();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let stalled =
                log.observe(self.log.write_in_progress()).max(stores.observe(*probe.borrow())) >= self.timeout;
            let was_stalled = self.stalled.send_replace(stalled);
            // Repeat this throughout a stall, because replicas may start meanwhile. Log last: that may block too.
            if stalled || was_stalled {
                self.directory.all_running().for_each(|(_, group)| group.set_disk_stalled(stalled));
            }
            match (was_stalled, stalled) {
                (false, true) => tracing::warn!(
                    timeout = ?self.timeout,
                    "the disk is stalled: a write or sync has not completed; this node leaves its groups to any other \
                     voters until it does; check the disk"
                ),
                (true, false) => tracing::info!("the disk responds again"),
                _ => {}
            }
        }
    }

    async fn probe(&self, in_progress: &watch::Sender<Option<u64>>) {
        // A simulation must not depend on the host's disk.
        if is_simulated() {
            return;
        }
        for id in 0..u64::MAX {
            tokio::time::sleep(PROBE_INTERVAL).await;
            in_progress.send_replace(Some(id));
            let stores = self.stores.clone();
            // An error is a response. The log and the stores report their own errors.
            if let Ok(Err(error)) = blocking::aside(move || touch(&stores)).await {
                tracing::debug!(%error, "the disk probe failed");
            }
            in_progress.send_replace(None);
        }
    }
}

/// Forces a write to the disk without using any space.
fn touch(directory: &Path) -> std::io::Result<()> {
    let directory = File::open(directory)?;
    directory.set_modified(SystemTime::now())?;
    directory.sync_all()
}

/// Measures how long one operation has been outstanding. It counts polls, so a paused process does not look stalled.
#[derive(Default)]
struct Outstanding {
    operation: Option<u64>,
    age: Duration,
}

impl Outstanding {
    fn observe(&mut self, operation: Option<u64>) -> Duration {
        let persists = operation.is_some() && operation == self.operation;
        *self = Self { operation, age: if persists { self.age + POLL_INTERVAL } else { Duration::ZERO } };
        self.age
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_or_busy_disk_is_not_stalled() {
        let mut outstanding = Outstanding::default();
        let polls = [None, None, Some(1), Some(2), Some(2), Some(2), Some(3), None];
        let ages = polls.map(|operation| outstanding.observe(operation));
        assert_eq!(ages, [0, 0, 0, 0, 1, 2, 0, 0].map(|polls| POLL_INTERVAL * polls));
    }
}
