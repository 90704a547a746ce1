//! Detects when the path of the data directory or of the stores starts to point elsewhere.
//!
//! The data directory is the server's working directory, so the server keeps running if it is moved or mounted over.
//! The stores may be a separate volume, which the server opens by path. If another directory appears at that path, the
//! node must close the stores at once.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_datadir::{DataDir, Identity, identity_at};
use drover_seams::files::{Anchor, Displaced};
use drover_types::healing::{Action, Finding, Grade, Subject, decide};

use super::reversion::{Cause, Reversion};
use crate::status::Nodes;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Watches one node's directories.
pub struct DirectoryMonitor {
    pub data: Arc<DataDir>,
    pub stores: Arc<Anchor>,
    pub nodes: Arc<Nodes>,
    pub reversion: Reversion,
}

impl DirectoryMonitor {
    /// Runs until the node must stop, or until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let started = Instant::now();
        let mut stores = Finding::default();
        let mut has_owner = false;
        while !self.reversion.is_reported() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let this = Arc::clone(&self);
            (stores, has_owner) = super::aside(move || {
                this.check_root();
                this.check_stores(&mut stores, started.elapsed());
                // Below the baseline, an older release may return, which takes an unknown file among the stores for an error.
                let may_record = stores.grade().is_none() && this.nodes.view().gate.is_open();
                // Ignore a failed write; the next poll retries. The log and the stores report an unwritable disk
                // themselves.
                (stores, has_owner || (may_record && this.data.record_ownership().is_ok()))
            })
            .await;
        }
    }

    fn check_root(&self) {
        let anchor = self.data.anchor();
        let path = anchor.path().display();
        let warning = match anchor.check() {
            Ok(()) => None,
            Err(displaced) => {
                let found = identity_at(anchor.path());
                if self.data.created() && found.is_some_and(|found| takes_precedence(&found, self.data.identity())) {
                    let why = format!("{path} was empty at the start, and now holds the files of a node");
                    return self.reversion.restart(why, Cause::Mounted);
                }
                Some(format!(
                    "{path} no longer leads to its data directory ({}). It goes on with the directory that it opened, \
                     but the next start will not find that; put it back",
                    io::Error::from(displaced)
                ))
            }
        };
        self.nodes.repairs.warn("directory", warning);
    }

    fn check_stores(&self, finding: &mut Finding, now: Duration) {
        let Err(displaced) = self.stores.check() else {
            finding.clear();
            return self.nodes.repairs.warn("stores", None);
        };
        finding
            .observe(if matches!(displaced, Displaced::Unreachable(_)) { Grade::Suspicion } else { Grade::Proof }, now);
        let why = format!("the stores are away: {}: {}", self.stores.path().display(), io::Error::from(displaced));
        match decide(Subject::Directory, finding) {
            Action::Restart => self.reversion.restart(why, Cause::StoresMoved),
            _ => self.nodes.repairs.warn("stores", Some(why)),
        }
    }
}

/// Whether the node must restart with the identity `found`. It created the identity `own` on an empty mount point, and
/// a volume was mounted there afterwards.
///
/// A node that founded a new cluster must restart, or it would report every stored key as absent. A node that joined
/// the volume's cluster under a new id keeps running, because the planner may already have given it the old node's
/// replicas and removed that node.
fn takes_precedence(found: &Identity, own: &Identity) -> bool {
    found.store != own.store && (found.cluster != own.cluster || found.node == own.node)
}
