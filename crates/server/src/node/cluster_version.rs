//! Keeps the [published cluster version](drover_coordinator::ClusterVersion) current, and derives from it the oldest
//! release to which this node's leaders replicate.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Version;
use drover_coordinator::Coordinator;
use drover_fsm::FsmHandle;
use drover_types::GroupId;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Polls the cluster version until it has reached `own`, this build's version, which it cannot exceed.
pub async fn follow(coordinator: Arc<Coordinator>, own: Version) {
    let mut catalogs = coordinator.routes().versions();
    loop {
        let next_poll = tokio::time::Instant::now() + POLL_INTERVAL;
        if matches!(coordinator.cluster_version().check(own, Instant::now() + READ_TIMEOUT).await, Ok(true)) {
            return;
        }
        // The first read may precede the catalog of a new cluster. Read again as soon as that arrives: the node
        // serves from then on, and features that need a cluster version would be off until the next poll.
        let _ = tokio::time::timeout_at(next_poll, catalogs.changed()).await;
    }
}

/// Returns a function that gives the oldest release to which the leader of `group` sends entries.
///
/// A node that was down when the cluster version rose exits once its registration is refused, but its replicas start
/// before that. So until the version is known, the floor is `own`. The default group reads its own catalog, because a
/// poll needs that group's majority.
pub fn replication_floor(
    coordinator: &Coordinator,
    own: Version,
    group: GroupId,
    fsm: &FsmHandle,
) -> impl Fn() -> Version + Send + Sync + use<> {
    let published = coordinator.cluster_version().subscribe();
    let catalog = fsm.catalog();
    move || match group {
        GroupId::DEFAULT => catalog.borrow().meta().and_then(|meta| meta.cluster_version).unwrap_or_default(),
        _ => published.borrow().map_or(own, |version| version.min(own)),
    }
}
