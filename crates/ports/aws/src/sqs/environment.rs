//! The node-local state that a request sees besides its rows: a setting, and which dead-letter queues are unreachable.
//! It can make a receive postpone a message, but never deliver one early.

use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_kit::adapter::Store;
use parking_lot::Mutex;

use crate::Echo;
use crate::sqs::name::Name;
use crate::sqs::rows;

const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The dead-letter queues that this node's receives avoid, because one failed while using them. They stay *suspended*
/// until they respond again.
pub(crate) type Suspended = Arc<Mutex<Vec<Name>>>;

/// The node-local state for one request. The default is that of a forwarded one.
#[derive(Default)]
pub(crate) struct Environment {
    /// The setting `aws.echo_protections`.
    pub echo: Echo,
    /// `None` for a forwarded request. That must return to its origin if it needs a dead-letter queue, because only the
    /// origin can suspend one.
    suspended: Option<Suspended>,
    /// The dead-letter queue that the request has last used.
    tried: Mutex<Option<Name>>,
}

impl Environment {
    pub fn new(echo: Echo, suspended: Suspended) -> Self {
        Self { echo, suspended: Some(suspended), tried: Mutex::default() }
    }

    /// Whether the request has asked for a dead-letter queue.
    pub fn has_tried_target(&self) -> bool {
        self.tried.lock().is_some()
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

/// Probes a suspended queue until it responds or the service is dropped. It reads outside a transaction, so it delays
/// no request.
async fn resume(store: Arc<Store>, suspended: Weak<Mutex<Vec<Name>>>, target: Name) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let responds = store.get(&store.attachment().background(), rows::meta_key(&target)).await.is_ok();
        let Some(suspended) = suspended.upgrade() else { return };
        if responds {
            return suspended.lock().retain(|name| *name != target);
        }
    }
}
