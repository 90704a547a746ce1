//! Decides whether a node can trust its disk, and a replica its log.
//!
//! # Model
//!
//! A *detector* finds evidence and reports it. The pure [`table`] says what follows. The [`Reporter`] carries out the
//! verdicts about a running node, and [`restart`] saves what its next start must know.
//!
//! | detector | finds |
//! |---|---|
//! | [`Stamps`], and the heartbeats in `endpoint` | a disk that was restored from an old image |
//! | [`log_monitor`] | a Raft log that has moved, or cannot be read |
//! | [`directories`] | another directory at the path of the data or the stores |
//! | `catalog::lost` | a cached catalog of a lost timeline |
//! | `forks` | a replica whose log has forked from its leader's |
//! | `rejoin` | a Raft log that a starting node cannot use |
//!
//! A wiped disk, or the copy of a running node, needs no decision. Its peers refuse it, and it exits unchanged.
//!
//! # Invariants
//!
//! - A restored node that has served stays until its groups can spare it, whichever detector exposes it. Detectors cannot
//!   skip this rule: [`Reporter::report`] is their only way to stop the node, and it looks up the node's role itself.
//! - All groups share one log, so a node that distrusts it stops as a whole.
//!
//! The reasons are in `docs/internals/design/0046-healing.md`, `docs/internals/design/0047-identity.md` and
//! `docs/internals/design/0053-forks.md`.

mod directories;
mod log_monitor;
mod reporter;
mod restart;
mod role;
pub mod table;

use std::fs::File;
use std::sync::Arc;

use directories::DirectoryMonitor;
use drover_coordinator::GroupDirectory;
use drover_datadir::DataDir;
use drover_raftlog::NodeLog;
use drover_seams::files::Anchor;
use drover_seams::{blocking, is_simulated};
use drover_transport::{PeerPool, Stamps};
use log_monitor::LogMonitor;
pub use log_monitor::SuspectLogFile;
pub use reporter::Reporter;
pub use restart::OUTDATED;
use table::{Evidence, Verdict};

use super::NodeError;
use super::replicas::Replicas;
use crate::status::Nodes;

/// The directories that a node has opened, and the means to stop the node if they prove not to be its own.
#[derive(Clone)]
pub struct Trust {
    /// For the detectors that run inside the replicas.
    pub reporter: Reporter,
    /// The directory of the stores, as it was when the node started.
    pub stores: Arc<Anchor>,
    /// Where the scrubber leaves a log file that has failed its verification.
    pub suspect: SuspectLogFile,
    data: Arc<DataDir>,
    log: Arc<NodeLog>,
    log_directory: Arc<File>,
}

impl Trust {
    /// Opens the node's directories, and returns the stamps for its peer pool. `process` is the random id of this run.
    /// Blocks.
    ///
    /// # Errors
    /// If a file cannot be read, or a directory was replaced after the log was opened.
    pub fn open(
        data: &Arc<DataDir>,
        log: &Arc<NodeLog>,
        directory: &Arc<GroupDirectory>,
        process: u64,
    ) -> Result<(Self, Stamps), NodeError> {
        let stamps = Stamps::open(&data.raftlog(), process).map_err(NodeError::io("cannot read raftlog/STAMPS"))?;
        let stores = Anchor::open(&data.stores()).map_err(NodeError::io("cannot open the directory of the stores"))?;
        let log_directory =
            File::open(data.raftlog()).map_err(NodeError::io("cannot open the directory of the Raft log"))?;
        // Check the directories again, because a volume may have been mounted since the log was opened. The stamps must
        // belong to that log, and the stores to this node.
        log.check_directory()
            .map_err(|moved| NodeError::Io { what: "the Raft log has moved", source: moved.into() })?;
        data.check_ownership()?;

        let reporter =
            Reporter::load(data.root(), directory).map_err(NodeError::io("cannot read the OUTDATED file"))?;
        let exposed = reporter.clone();
        let stamps = stamps.on_exposure(move |why| exposed.report(Evidence::OldImage, why) == Verdict::StayUntilSpare);
        let trust = Self {
            reporter,
            stores: Arc::new(stores),
            suspect: SuspectLogFile::default(),
            data: Arc::clone(data),
            log: Arc::clone(log),
            log_directory: Arc::new(log_directory),
        };
        Ok((trust, stamps))
    }

    /// Monitors the directories and the log, and retires a restored node once it can be spared. Returns only after the
    /// node has been told to stop.
    pub async fn run(self, nodes: Arc<Nodes>, replicas: Arc<Replicas>) {
        tokio::join!(self.monitor(&nodes), self.reporter.retire_when_spare(&self.data, &nodes, &replicas));
    }

    async fn monitor(&self, nodes: &Arc<Nodes>) {
        // A simulation must not depend on the host's disk, and its log has no files.
        if is_simulated() {
            return;
        }
        let directories = DirectoryMonitor {
            data: Arc::clone(&self.data),
            stores: Arc::clone(&self.stores),
            nodes: Arc::clone(nodes),
            reporter: self.reporter.clone(),
        };
        let log = LogMonitor {
            log: Arc::clone(&self.log),
            data: Arc::clone(&self.data),
            held: Arc::clone(&self.log_directory),
            nodes: Arc::clone(nodes),
            reporter: self.reporter.clone(),
            suspect: Arc::clone(&self.suspect),
        };
        tokio::join!(Arc::new(directories).run(), Arc::new(log).run());
    }

    /// Completes with the error that ends the node, once a verdict restarts it or its peers refuse its directory.
    pub async fn failure(&self, peers: &PeerPool) -> NodeError {
        tokio::select! {
            restart = self.reporter.restart() => blocking::here(|| restart.prepare(&self.data, peers)),
            refusal = refusal(peers) => NodeError::Refused(refusal),
        }
    }
}

/// Completes when a peer knows this node by another data directory, or finds that it is running twice.
async fn refusal(peers: &PeerPool) -> drover_types::Error {
    let mut refusals = peers.replaced();
    let refusal = refusals.wait_for(Option::is_some).await.ok().and_then(|refusal| refusal.clone());
    refusal.expect("`peers` keeps the channel open")
}
