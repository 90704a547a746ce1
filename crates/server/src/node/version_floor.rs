//! The oldest release to which this node's leaders replicate: the cluster version.
//!
//! A node that was down when that rose exits once its registration is refused, but its replicas start before.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Version;
use drover_coordinator::Coordinator;
use drover_front::source::read_version;
use drover_fsm::FsmHandle;
use drover_types::GroupId;
use parking_lot::Mutex;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster version as last read. Until the first read it is this build's, which the cluster's cannot exceed.
#[derive(Clone)]
pub struct VersionFloor(Arc<Mutex<Version>>);

impl VersionFloor {
    pub fn new(own: Version) -> Self {
        Self(Arc::new(Mutex::new(own)))
    }

    /// Follows the cluster version until it has reached this build's.
    pub async fn follow(self, coordinator: Arc<Coordinator>, on_read: impl Fn(Version)) {
        let own = *self.0.lock();
        let mut catalogs = coordinator.routes().versions();
        loop {
            let next_poll = tokio::time::Instant::now() + POLL_INTERVAL;
            if let Ok(version) = read_version(&coordinator, Instant::now() + READ_TIMEOUT).await {
                *self.0.lock() = version.unwrap_or_default().min(own);
                coordinator.note_cluster_version(version.unwrap_or_default());
                on_read(version.unwrap_or_default());
                if version >= Some(own) {
                    return;
                }
            }
            // The first read may precede the catalog of a new cluster. Read again as soon as that arrives: the node
            // serves from then on, and features that need a cluster version would be off until the next poll.
            let _ = tokio::time::timeout_at(next_poll, catalogs.changed()).await;
        }
    }

    /// The floor of one group. The default group reads its own catalog, because a poll needs that group's majority.
    pub fn of(&self, group: GroupId, fsm: &FsmHandle) -> impl Fn() -> Version + Send + Sync + use<> {
        let polled = Arc::clone(&self.0);
        let catalog = fsm.catalog();
        move || match group {
            GroupId::DEFAULT => catalog.borrow().meta().and_then(|meta| meta.cluster_version).unwrap_or_default(),
            _ => *polled.lock(),
        }
    }
}
