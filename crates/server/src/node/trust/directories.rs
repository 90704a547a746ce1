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
use drover_types::healing::{Finding, Grade};

use super::Reporter;
use super::table::{Evidence, Occupant, Verdict};
use crate::node::aside;
use crate::status::Nodes;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Watches one node's directories.
pub struct DirectoryMonitor {
    pub data: Arc<DataDir>,
    pub stores: Arc<Anchor>,
    pub nodes: Arc<Nodes>,
    pub reporter: Reporter,
}

impl DirectoryMonitor {
    /// Runs until the node must stop, or until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let started = Instant::now();
        let mut stores = Finding::default();
        let mut has_owner = false;
        while !self.reporter.is_stopping() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let this = Arc::clone(&self);
            (stores, has_owner) = aside(move || {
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
        let Err(displaced) = anchor.check() else {
            return self.nodes.repairs.warn("directory", None);
        };
        let path = anchor.path().display();
        let occupant = occupant(identity_at(anchor.path()).as_ref(), self.data.identity());
        let evidence = Evidence::RootDisplaced { was_empty: self.data.created(), occupant };
        let restart_reason = format!("{path} was empty at the start, and now holds the files of a node");
        if self.reporter.report(evidence, &restart_reason) == Verdict::Continue {
            let warning = format!(
                "{path} no longer leads to its data directory ({}). It goes on with the directory that it opened, but \
                 the next start will not find that; put it back",
                io::Error::from(displaced)
            );
            self.nodes.repairs.warn("directory", Some(warning));
        }
    }

    fn check_stores(&self, finding: &mut Finding, now: Duration) {
        let Err(displaced) = self.stores.check() else {
            finding.clear();
            return self.nodes.repairs.warn("stores", None);
        };
        let grade = if matches!(displaced, Displaced::Unreachable(_)) { Grade::Suspicion } else { Grade::Proof };
        finding.observe(grade, now);
        let why = format!("the stores are away: {}: {}", self.stores.path().display(), io::Error::from(displaced));
        if self.reporter.report(Evidence::StoresDisplaced(*finding), &why) == Verdict::Continue {
            self.nodes.repairs.warn("stores", Some(why));
        }
    }
}

/// Compares the identity that is now at the path of the data directory with the node's own.
fn occupant(found: Option<&Identity>, own: &Identity) -> Occupant {
    match found {
        None => Occupant::Nothing,
        Some(found) if found.store == own.store => Occupant::SameStore,
        Some(found) if found.cluster != own.cluster => Occupant::OtherCluster,
        Some(found) if found.node == own.node => Occupant::SameNode,
        Some(_) => Occupant::OtherNode,
    }
}
