//! Saves what the next start must know when a node stops itself.
//!
//! Proof against the log is saved, because the next start may not find it again: a later leader does not know what the
//! node once acknowledged. That start then [rejoins](crate::node::rejoin). Weaker evidence is not saved, and the next
//! start resumes if the files are back.

use std::collections::BTreeSet;

use drover_datadir::{DataDir, log_reset, offline};
use drover_transport::PeerPool;

use super::table::NextStart;
use crate::node::{NodeError, Resume};

/// The prefix of the evidence against a log that is old but not damaged. It is stored in the file `REVERTED`.
pub const OUTDATED: &str = "outdated Raft log: ";

/// A verdict that stops the node.
#[derive(Clone)]
pub struct Restart {
    pub next: NextStart,
    /// The evidence, in words for the operator.
    pub why: String,
}

impl Restart {
    /// Writes the files for the next start, and returns the error that stops the node. Blocks.
    pub fn prepare(self, data: &DataDir, peers: &PeerPool) -> NodeError {
        let Self { next, why } = self;
        let evidence = if next == NextStart::ReplaceOutdatedLog { format!("{OUTDATED}{why}") } else { why };
        // A wiped directory must stay empty, or no node could start on it.
        if next == NextStart::UseMountedDirectory || is_wiped(data) {
            return NodeError::Restart { why: evidence, resume: Some(Resume::AnyIdentity) };
        }
        save_addresses(data, peers);
        let resume = Some(Resume::Store(data.store_id()));
        if !next.replaces_log() {
            return NodeError::Restart { why: evidence, resume };
        }
        match log_reset::begin(data.root(), &evidence) {
            Ok(()) => NodeError::Restart { why: format!("it cannot trust its Raft log: {evidence}"), resume },
            Err(error) => NodeError::Failed(format!(
                "{evidence}; that cannot be recorded ({error}), so do not start this node again, but replace it"
            )),
        }
    }
}

fn is_wiped(data: &DataDir) -> bool {
    let is_absent = |name| data.root().join(name).try_exists().is_ok_and(|exists| !exists);
    is_absent(offline::IDENTITY) && is_absent(offline::REPLICAS)
}

/// Saves the addresses of the peers that have connected. An old image may list no node that is still in the cluster.
fn save_addresses(data: &DataDir, peers: &PeerPool) {
    let addresses: BTreeSet<_> = data.known_nodes().into_iter().chain(peers.fallback_addresses()).collect();
    if let Err(error) = data.save_nodes(&Vec::from_iter(addresses)) {
        tracing::warn!(%error, "cannot save the node addresses");
    }
}
