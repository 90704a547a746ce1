//! Tracks which peers have links open to this node. A node's own connections do not show that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::PeerPool;

/// By peer, the number of its open links and when it opened the newest.
pub(crate) type Callers = Mutex<BTreeMap<NodeId, (usize, Instant)>>;

/// Counts one link until it is dropped.
pub(crate) struct OpenLink(Arc<Callers>, NodeId);

impl Drop for OpenLink {
    fn drop(&mut self) {
        self.0.lock().entry(self.1).and_modify(|(links, _)| *links -= 1);
    }
}

impl PeerPool {
    /// The time since `node` last opened a link to this node, or `None` if it has no open link.
    pub fn inbound_age(&self, node: NodeId) -> Option<Duration> {
        self.callers.lock().get(&node).filter(|(links, _)| *links > 0).map(|(_, since)| since.elapsed())
    }

    pub(crate) fn link_opened_by(&self, node: NodeId) -> OpenLink {
        let mut callers = self.callers.lock();
        let links = callers.get(&node).map_or(0, |(links, _)| *links);
        callers.insert(node, (links + 1, Instant::now()));
        OpenLink(Arc::clone(&self.callers), node)
    }
}
