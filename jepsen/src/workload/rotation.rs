//! The nodes of a client that does not route its requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One value for each node, used in turn.
#[derive(Debug, Clone)]
pub(super) struct Rotation<T> {
    nodes: Vec<T>,
    turn: Arc<AtomicUsize>,
}

impl<T: Clone> Rotation<T> {
    pub fn new(nodes: Vec<T>) -> Self {
        Self { nodes, turn: Arc::default() }
    }

    /// Keeps the node `only`, or all nodes.
    pub fn pinned(&self, only: Option<u64>) -> Self {
        let nodes = self.nodes.iter().zip(1..).filter(|(_, id)| only.is_none_or(|only| only == *id));
        Self::new(nodes.map(|(node, _)| node.clone()).collect())
    }

    pub fn next(&self) -> &T {
        &self.nodes[self.turn.fetch_add(1, Ordering::Relaxed) % self.nodes.len()]
    }
}
