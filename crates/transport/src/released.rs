//! Names from earlier releases, kept so that programs written against them still compile.

use drover_keys::NodeId;

use crate::PeerPool;

impl PeerPool {
    #[doc(hidden)]
    pub fn also_at(&self, node: NodeId, address: &str) {
        self.add_fallback_address(node, address);
    }
}
