//! Stops a node whose data directory has gone back in time, as after restoring a disk image.
//!
//! A heartbeat names the last entry that the follower acknowledged, so a conflict proves that entries were lost. All
//! groups share one log, so any replica may also have lost votes, and the whole node stops. A marker file keeps it
//! stopped, because a later leader does not know what the node once acknowledged.

use std::path::{Path, PathBuf};

use drover_datadir::durable;
use drover_keys::GroupId;
use drover_keys::advice::REPLACE_NODE;
use drover_seams::blocking;
use tokio::sync::watch;

use super::NodeError;

/// Holds the evidence, as text.
const MARKER: &str = drover_datadir::offline::REVERTED;

/// Carries the evidence from the replica that found it to the node.
#[derive(Clone)]
pub struct Reversion {
    marker: PathBuf,
    evidence: watch::Sender<Option<String>>,
}

impl Reversion {
    /// Fails if an earlier run found the data directory `root` reverted.
    pub fn check(root: &Path) -> Result<Self, NodeError> {
        let this = Self { marker: root.join(MARKER), evidence: watch::Sender::new(None) };
        match std::fs::read_to_string(&this.marker) {
            Ok(evidence) => Err(this.error(evidence.trim())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(this),
            Err(source) => Err(NodeError::Io { what: "cannot read the REVERTED file", source }),
        }
    }

    /// Reports that the log of `group` lacks the acknowledged entry at `index`.
    pub fn report(&self, group: GroupId, index: u64) {
        let evidence = format!("this node acknowledged entry {index} of group {group} but no longer has it");
        self.evidence.send_replace(Some(evidence));
    }

    pub fn is_reported(&self) -> bool {
        self.evidence.borrow().is_some()
    }

    /// Waits for a report, writes the marker and returns the error that stops the node.
    pub async fn failure(self) -> NodeError {
        let reported = self.evidence.subscribe().wait_for(Option::is_some).await.ok().and_then(|seen| seen.clone());
        let evidence = reported.expect("`self` keeps the channel open");
        if let Err(error) = blocking::here(|| durable::write(&self.marker, format!("{evidence}\n").as_bytes())) {
            tracing::error!(%error, "cannot mark the data directory as reverted; do not start this node again");
        }
        self.error(&evidence)
    }

    fn error(&self, evidence: &str) -> NodeError {
        NodeError::Failed(format!(
            "{evidence}: the data directory was restored from an older copy, or the disk lost synced writes (recorded \
             in {}); the other nodes are unchanged. {REPLACE_NODE}",
            self.marker.display()
        ))
    }
}
