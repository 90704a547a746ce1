//! What a request knows besides its rows. To a receive, it can only say to leave a message for later.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::{Duration, UNIX_EPOCH};

use drover_adapter::Store;
use parking_lot::Mutex;

use crate::name::Name;
use crate::rows;

/// How far a failover puts cluster time ahead of the clocks. Less is their usual skew, and more is a wrong clock.
const JUMP_MS: RangeInclusive<u64> = 250..=5_000;
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The dead-letter queues that have failed a receive of this node.
pub(crate) type Suspended = Arc<Mutex<Vec<Name>>>;

/// One request's view.
pub(crate) struct Conditions {
    pub wall_ms: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The setting `aws.echo_protections`.
    pub echoes_protections: bool,
    /// `None` for another node's request, which may use no dead-letter queue: only its origin could suspend one.
    suspended: Option<Suspended>,
    /// The dead-letter queue that the request has last used.
    tried: Mutex<Option<Name>>,
}

impl Conditions {
    pub fn new(suspended: Suspended) -> Self {
        let wall_ms = Box::new(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
        Self { wall_ms, echoes_protections: false, suspended: Some(suspended), tried: Mutex::default() }
    }

    pub fn forwarded() -> Self {
        Self { suspended: None, ..Self::new(Suspended::default()) }
    }

    /// Whether the request has asked for a dead-letter queue.
    pub fn has_tried_target(&self) -> bool {
        self.tried.lock().is_some()
    }

    /// How much is left of a timeout that only a jump of cluster time has ended.
    pub fn remainder_ms(&self, now_ms: u64, until_ms: u64) -> Option<u64> {
        let wall_ms = (self.wall_ms)();
        (until_ms > wall_ms && JUMP_MS.contains(&now_ms.saturating_sub(wall_ms))).then(|| until_ms - wall_ms)
    }

    /// Whether the request may use a dead-letter queue. If so, its next failure is blamed on that queue.
    pub fn try_target(&self, target: &Name) -> bool {
        let is_allowed = self.suspended.as_ref().is_some_and(|suspended| !suspended.lock().contains(target));
        if is_allowed || self.suspended.is_none() {
            *self.tried.lock() = Some(target.clone());
        }
        is_allowed
    }

    /// After a failure of the cluster, suspends the dead-letter queue that was tried until it responds again. Returns
    /// whether there was one.
    pub fn suspend_target(&self, store: &Arc<Store>) -> bool {
        let Some((target, shared)) = self.tried.lock().take().zip(self.suspended.as_ref()) else { return false };
        let mut suspended = shared.lock();
        if !suspended.contains(&target) {
            suspended.push(target.clone());
            tokio::spawn(resume(Arc::clone(store), Arc::downgrade(shared), target));
        }
        true
    }
}

/// Probes outside a transaction, where it delays no other request. Ends with the service at the latest.
async fn resume(store: Arc<Store>, suspended: Weak<Mutex<Vec<Name>>>, target: Name) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let responds = store.get(&store.attachment().background(), rows::head_key(&target)).await.is_ok();
        let Some(suspended) = suspended.upgrade() else { return };
        if responds {
            return suspended.lock().retain(|name| *name != target);
        }
    }
}
