//! Frees what a node normally leaves on its disk, while that is full.
//!
//! The Raft log may grow to `storage.raftlog_max_bytes` before it frees a file, and a store may be a third garbage
//! before it is compacted. Either can exceed the consumers' part of the reserve, and nothing would be freed once they
//! have stopped. So on a full disk both get a share of the reserve instead.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_coordinator::GroupDirectory;
use drover_datadir::disk::DiskState;
use drover_raftlog::NodeLog;
use drover_types::GroupId;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftLogStorage;
use tokio::sync::watch;

use crate::node::purge::{flush_and_purge, unneeded};
use crate::status::index;

const INTERVAL: Duration = Duration::from_secs(2);
/// The entries of all replicas may take the reserve divided by this, and so may their garbage.
const RESERVE_DIVISOR: u64 = 16;
/// The least free space in which the log frees files. Even without entries, it copies votes and may start a file.
const MIN_FREE_BYTES: u64 = 256 << 10;

pub(super) async fn run(directory: &GroupDirectory, log: &NodeLog, mut disk: watch::Receiver<DiskState>) {
    // The log knows the sizes only of the entries after these.
    let mut unmeasured = BTreeMap::new();
    for id in log.groups() {
        unmeasured.extend(log.group(id).get_log_state().await.ok().map(|state| (id, index(state.last_log_id))));
    }
    while disk.wait_for(|state| state.full).await.is_ok() {
        loop {
            let state = *disk.borrow();
            apply(directory, log, &unmeasured, state).await;
            if !state.full {
                break;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Sets the limits that `disk` calls for, or lifts them.
async fn apply(directory: &GroupDirectory, log: &NodeLog, unmeasured: &BTreeMap<GroupId, u64>, disk: DiskState) {
    let replicas = directory.replicas();
    let share = disk.reserve_bytes / RESERVE_DIVISOR / replicas.len().max(1) as u64;
    let (garbage_bytes, free_bytes) = if disk.full { (share, disk.free_bytes / 4 * 3) } else { (u64::MAX, u64::MAX) };
    let copied_bytes = copy_limit(share, free_bytes, replicas.len());
    let mut frees_files = disk.full && copied_bytes > 0;
    for (id, _) in replicas {
        let Some(group) = directory.running(id) else {
            frees_files = false;
            continue;
        };
        group.fsm().store().limit_space(garbage_bytes, free_bytes);
        if disk.full && copied_bytes > 0 {
            let entries = log.group(id).get_log_reader().await;
            let beyond = |bytes| entries.followed_by(bytes).max(unmeasured.get(&id).copied().unwrap_or(0));
            // A full node refuses snapshots, so a live follower keeps its entries.
            flush_and_purge(&group, unneeded(&group, beyond(copied_bytes / 4))).await;
            let purged = index(group.raft().metrics().borrow_watched().purged);
            frees_files &= beyond(copied_bytes) <= purged;
        }
    }
    log.set_short_of_space(frees_files);
}

/// How many bytes of each replica's entries may remain when the log frees its files. It copies them, and a failed copy
/// stops the node.
fn copy_limit(share: u64, free_bytes: u64, replicas: usize) -> u64 {
    (4 * share).min(free_bytes.saturating_sub(MIN_FREE_BYTES) / replicas.max(1) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_copies_only_what_fits() {
        let limits = [0, MIN_FREE_BYTES, MIN_FREE_BYTES + 300, u64::MAX].map(|free| copy_limit(1000, free, 3));
        assert_eq!(limits, [0, 0, 100, 4000]);
    }
}
