//! Stops a running node that cannot go on with its Raft log or its directories, so that it starts again.
//!
//! All groups share one log, so any replica may have lost votes, and the whole node stops. Proof against the log is
//! saved, because the next start may not find it: a later leader does not know what the node once acknowledged. That
//! start then [rejoins](super::rejoin). Anything less is not saved, and the next start resumes if the files are back.

use std::collections::BTreeSet;

use drover_datadir::{DataDir, log_reset, offline};
use drover_seams::blocking;
use drover_transport::PeerPool;
use tokio::sync::watch;

use super::NodeError;
use super::error::Resume;

/// Starts the evidence, also in the file `REVERTED`, against a log that is old but not damaged.
pub const OUTDATED: &str = "outdated Raft log: ";

/// Carries the evidence from the component that found it to the node.
#[derive(Clone, Default)]
pub struct Reversion {
    evidence: watch::Sender<Option<(String, Cause)>>,
}

/// Why the node stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The log must never be used again.
    Untrusted,
    /// The log is complete, but its path leads elsewhere. The node can use it again if it returns.
    LogMoved,
    /// The path of the stores leads elsewhere.
    StoresMoved,
    /// The node has started on an empty mount point, and its real directory has arrived.
    Mounted,
    /// The node has cached the catalog of a timeline that the cluster has left.
    CatalogForked,
}

impl Reversion {
    /// Reports that the log cannot be trusted. From now on, every replica refuses every Raft RPC.
    pub fn distrust(&self, evidence: String) {
        self.evidence.send_replace(Some((evidence, Cause::Untrusted)));
    }

    /// Stops the node in the same way, unless it is stopping already.
    pub fn restart(&self, why: String, cause: Cause) {
        self.evidence.send_modify(|known| _ = known.get_or_insert((why, cause)));
    }

    /// Reports that the log is old but not damaged. [`Outdated::stays`](super::forks::Outdated::stays) decides when.
    pub fn give_up_outdated_log(&self, evidence: &str) {
        self.distrust(format!("{OUTDATED}{evidence}"));
    }

    pub fn is_reported(&self) -> bool {
        self.evidence.borrow().is_some()
    }

    /// Waits for a report, saves it and returns the error that stops the node.
    pub async fn failure(&self, data: &DataDir, peers: &PeerPool) -> NodeError {
        let reported = self.evidence.subscribe().wait_for(Option::is_some).await.ok().and_then(|seen| seen.clone());
        let (evidence, cause) = reported.expect("`self` keeps the channel open");
        blocking::here(|| {
            // A wiped directory must stay empty, or no node could start on it.
            let is_absent = |name| data.root().join(name).try_exists().is_ok_and(|exists| !exists);
            if cause == Cause::Mounted || (is_absent(offline::IDENTITY) && is_absent(offline::REPLICAS)) {
                return NodeError::Restart { why: evidence, resume: Some(Resume::AnyIdentity) };
            }
            // An image may predate every node that is now in the cluster, so remember those that have called.
            let addresses: BTreeSet<_> = data.known_nodes().into_iter().chain(peers.fallback_addresses()).collect();
            if let Err(error) = data.save_nodes(&Vec::from_iter(addresses)) {
                tracing::warn!(%error, "cannot save the node addresses");
            }
            let evidence = match cause {
                Cause::Untrusted => match log_reset::begin(data.root(), &evidence) {
                    Ok(()) => format!("it cannot trust its Raft log: {evidence}"),
                    Err(error) => {
                        return NodeError::Failed(format!(
                            "{evidence}; that cannot be recorded ({error}), so do not start this node again, but \
                             replace it"
                        ));
                    }
                },
                Cause::LogMoved | Cause::StoresMoved | Cause::Mounted | Cause::CatalogForked => evidence,
            };
            NodeError::Restart { why: evidence, resume: Some(Resume::Store(data.store_id())) }
        })
    }
}
