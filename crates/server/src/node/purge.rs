//! Purges a replica's log ahead of its schedule, for a full disk or a rewrite of the log.

use std::time::Duration;

use drover_raftgroup::Group;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use crate::status::index;

/// Timeout for Raft to take note of a flush, or to purge.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The log is not kept for a follower that has been silent this long.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The highest index up to `wanted` that no live follower needs.
pub(super) fn unneeded(group: &Group, wanted: u64) -> u64 {
    let metrics = group.raft().metrics().borrow_watched().clone();
    let since_response = |node: &u64| metrics.heartbeat.as_ref()?.get(node)?.map(|at| at.into_inner().elapsed());
    let is_live = |node: &u64| since_response(node).is_some_and(|ago| ago < LIVENESS_TIMEOUT);
    let live = metrics.replication.iter().flatten().filter(|(node, _)| is_live(node));
    live.map(|(_, matched)| index(*matched)).fold(wanted, u64::min)
}

/// Returns whether the log has been purged through the index `through`.
pub(super) async fn flush_and_purge(group: &Group, through: u64) -> bool {
    let metrics = group.raft().metrics().borrow_watched().clone();
    if through <= index(metrics.purged) {
        return true;
    }
    // Raft purges only up to its last snapshot, which is the last flush that it knows of. After a failure the replica
    // stops and reports why, or the caller tries again.
    if index(metrics.snapshot) < through
        && group.fsm().flush().await.is_ok()
        && group.raft().trigger().snapshot().await.is_ok()
    {
        let _ = group.raft().wait(Some(TIMEOUT)).metrics(|now| index(now.snapshot) >= through, "a flush").await;
    }
    group.raft().trigger().purge_log(through).await.is_ok()
        && group.raft().wait(Some(TIMEOUT)).metrics(|now| index(now.purged) >= through, "a purge").await.is_ok()
}
