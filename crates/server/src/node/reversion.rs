//! Stops a running node whose Raft log is damaged or has gone back in time, so that it can [rejoin](super::rejoin).
//!
//! All groups share one log, so any replica may have lost votes, and the whole node stops. The evidence is saved,
//! because the next start may not find it: a later leader does not know what the node once acknowledged.

use std::collections::BTreeSet;

use drover_datadir::{DataDir, log_reset};
use drover_keys::GroupId;
use drover_seams::blocking;
use drover_transport::PeerPool;
use tokio::sync::watch;

use super::NodeError;

/// Starts the evidence, also in the file `REVERTED`, against a log that is old but not damaged.
pub const OUTDATED: &str = "outdated Raft log: ";

/// Carries the evidence from the component that found it to the node.
#[derive(Clone, Default)]
pub struct Reversion {
    /// The finding, and whether it must outlast the restart.
    evidence: watch::Sender<Option<(String, bool)>>,
}

impl Reversion {
    /// Reports that the log cannot be trusted. From now on, every replica refuses every Raft RPC.
    pub fn distrust(&self, evidence: String) {
        self.evidence.send_replace(Some((evidence, true)));
    }

    /// Like [`Self::distrust`], for a log that is complete but has been moved. The node can use it again if it returns.
    pub fn report_moved(&self, evidence: String) {
        self.evidence.send_modify(|known| _ = known.get_or_insert((evidence, false)));
    }

    /// Reports that the log of `group` lacks the acknowledged entry at `index`.
    pub fn report(&self, group: GroupId, index: u64) {
        self.distrust(format!(
            "{OUTDATED}this node acknowledged entry {index} of group {group} but no longer has it: the data directory \
             was restored from an older copy, or the disk lost synced writes"
        ));
    }

    pub fn is_reported(&self) -> bool {
        self.evidence.borrow().is_some()
    }

    /// Waits for a report, saves it and returns the error that stops the node.
    pub async fn failure(&self, data: &DataDir, peers: &PeerPool) -> NodeError {
        let reported = self.evidence.subscribe().wait_for(Option::is_some).await.ok().and_then(|seen| seen.clone());
        let (evidence, is_final) = reported.expect("`self` keeps the channel open");
        blocking::here(|| {
            // An image may predate every node that is now in the cluster, so remember those that have called.
            let addresses: BTreeSet<_> = data.known_nodes().into_iter().chain(peers.fallback_addresses()).collect();
            if let Err(error) = data.save_nodes(&Vec::from_iter(addresses)) {
                tracing::warn!(%error, "cannot save the node addresses");
            }
            let saved = if is_final { log_reset::begin(data.root(), &evidence) } else { Ok(()) };
            match saved {
                Ok(()) => NodeError::restart(evidence),
                Err(error) => NodeError::Failed(format!(
                    "{evidence}; that cannot be recorded ({error}), so do not start this node again, but replace it"
                )),
            }
        })
    }
}
