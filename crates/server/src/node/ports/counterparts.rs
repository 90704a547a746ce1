//! Lets a port ask the same port of the other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::Version;
use drover_front::Front;
use drover_front::source::read_version;
use drover_keys::NodeId;
use drover_kv::node::Error;
use drover_transport::PeerPool;

const QUESTIONS_SINCE: Version = Version::new(0, 5);

pub(super) struct Counterparts {
    port: &'static str,
    peers: Arc<PeerPool>,
    front: Arc<Front>,
    /// Set for good once the cluster version is high enough.
    may_ask: AtomicBool,
}

impl Counterparts {
    pub fn new(port: &'static str, peers: &Arc<PeerPool>, front: &Arc<Front>) -> Self {
        Self { port, peers: Arc::clone(peers), front: Arc::clone(front), may_ask: AtomicBool::new(false) }
    }

    /// All other nodes, whether or not they run.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.peers.nodes()
    }

    /// Returns `None` if the node does not serve the port, or the cluster version is too low to ask.
    pub async fn ask(&self, node: NodeId, question: Bytes, deadline: Instant) -> Result<Option<Bytes>, Error> {
        if !self.may_ask.load(Ordering::Relaxed) {
            if read_version(self.front.coordinator(), deadline).await? < Some(QUESTIONS_SINCE) {
                return Ok(None);
            }
            self.may_ask.store(true, Ordering::Relaxed);
        }
        self.peers.ask_port(node, self.port, question, deadline.into()).await
    }
}
