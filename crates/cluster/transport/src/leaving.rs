use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use drover_types::NodeId;
use tokio::sync::watch;

/// Tracks the nodes that are known to be shutting down.
#[derive(Debug, Default)]
pub(crate) struct Leaving {
    here: AtomicBool,
    peers: watch::Sender<BTreeSet<NodeId>>,
}

impl Leaving {
    /// Marks this node as shutting down. This cannot be undone.
    pub(crate) fn leave(&self) {
        self.here.store(true, Ordering::SeqCst);
    }

    /// Whether this node is shutting down.
    pub(crate) fn here(&self) -> bool {
        self.here.load(Ordering::SeqCst)
    }

    /// Records that a peer has announced its shutdown.
    pub(crate) fn left(&self, node: NodeId) {
        self.peers.send_if_modified(|peers| peers.insert(node));
    }

    /// Records that a peer has connected again, possibly after a restart.
    pub(crate) fn returned(&self, node: NodeId) {
        self.peers.send_if_modified(|peers| peers.remove(&node));
    }

    /// Watches the set of peers that are shutting down.
    pub(crate) fn peers(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.peers.subscribe()
    }
}
