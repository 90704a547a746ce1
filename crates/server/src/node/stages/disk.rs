//! Opens the Raft log and the node's own files, and checks that they belong to this node.

use std::fs::File;
use std::sync::Arc;

use drover_config::Config;
use drover_coordinator::{GroupDirectory, Replica};
use drover_datadir::disk::DiskWatch;
use drover_datadir::untrusted::Untrusted;
use drover_datadir::{DataDir, ReplicaRecords, StartRecord};
use drover_raftlog::{LogDir, NodeLog};
use drover_seams::files::Anchor;
use drover_transport::{PeerIdentities, Stamps};

use super::Process;
use crate::lifecycle::Shutdown;
use crate::node::audit::Exporter;
use crate::node::forks::Outdated;
use crate::node::reversion::Reversion;
use crate::node::{NodeError, OpenLog, Ports, duplicate, identities, rejoin, replicas, seeds};

/// The node's files, except the stores, which each replica opens.
pub struct Disk {
    pub log: Arc<NodeLog>,
    /// The log's directory. The handle stays valid if the directory is moved.
    pub log_directory: Arc<File>,
    /// The directory of the stores, as it was when the node started.
    pub stores: Arc<Anchor>,
    pub records: Arc<ReplicaRecords>,
    /// The runtime state of the replicas in `records`.
    pub directory: Arc<GroupDirectory>,
    /// The marks of the replicas that have failed.
    pub untrusted: Arc<Untrusted>,
    /// Measures the free space until it is dropped.
    pub space: DiskWatch,
    pub audit: Option<Exporter>,
    pub reversion: Reversion,
    pub outdated: Outdated,
    /// Holds the directory's lock, so it is dropped last.
    pub data: Arc<DataDir>,
}

impl Disk {
    /// Opens the log before any other file, so that replica records always imply that a log exists. A node that must
    /// give up its log waits here for its cluster. Returns `None` if shutdown was requested meanwhile.
    pub async fn open_log(
        config: &Config,
        data: &DataDir,
        process: &Process,
        open: OpenLog,
        ports: &mut Ports,
        shutdown: &Shutdown,
    ) -> Result<Option<(NodeLog, LogDir)>, NodeError> {
        let addresses = data.known_nodes();
        if !addresses.is_empty() && addresses.iter().all(|address| address != config.advertised_grpc().as_str()) {
            let seeds = seeds(config, data);
            duplicate::refuse(&process.identity, ports.tls.dialer(), &seeds).await.map_err(NodeError::Refused)?;
        }
        rejoin::open_log(config, data, open, ports, shutdown).await
    }

    /// Opens the other files. `found` is the state of the log before it was opened. Also returns what the node knows of
    /// its peers' disks, which the peer pool takes over.
    pub fn open(
        config: &Config,
        data: DataDir,
        record: Option<&StartRecord>,
        process: &Process,
        log: NodeLog,
        found: LogDir,
    ) -> Result<(Self, PeerIdentities), NodeError> {
        let data = Arc::new(data);
        let log = Arc::new(log);
        let space = DiskWatch::start(data.root().to_owned(), config.disk.reserve_bytes.0, config.disk.check_interval)
            .map_err(NodeError::io("cannot measure the free space of the data directory"))?;
        let audit = config.log.audit_file.clone().map(|path| Exporter::open(path, Arc::clone(&data))).transpose()?;
        // Not earlier: a refused directory must stay unchanged, and a later start must not inherit an unusable address or file.
        if let Some(last) = StartRecord::replace(data.root(), record, config)? {
            last.omitted(config).iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        let records = Arc::new(data.replicas(replicas::founding(config), found)?);
        let directory = register_replicas(config, &records);

        let stamps = Stamps::open(&data.raftlog(), process.identity.process)
            .map_err(NodeError::io("cannot read raftlog/STAMPS"))?;
        let stores = Anchor::open(&data.stores()).map_err(NodeError::io("cannot open the directory of the stores"))?;
        let log_directory =
            File::open(data.raftlog()).map_err(NodeError::io("cannot open the directory of the Raft log"))?;
        // The stamps must be those of the log, and a volume that arrived after the first check must be this node's.
        log.check_directory()
            .map_err(|moved| NodeError::Io { what: "the Raft log has moved", source: moved.into() })?;
        data.check_ownership()?;

        let reversion = Reversion::default();
        let outdated =
            Outdated::load(data.root(), &directory).map_err(NodeError::io("cannot read the OUTDATED file"))?;
        let tolerance = outdated.clone();
        let stamps = stamps.tolerating(move |evidence| tolerance.stays(evidence));
        let known_peers = identities::open(&data.peers())?.with_stamps(stamps);
        let untrusted = Untrusted::open(data.root()).map_err(NodeError::io("cannot list the untrusted replicas"))?;
        let disk = Self {
            log,
            log_directory: Arc::new(log_directory),
            stores: Arc::new(stores),
            records,
            directory,
            untrusted: Arc::new(untrusted),
            space,
            audit,
            reversion,
            outdated,
            data,
        };
        Ok((disk, known_peers))
    }
}

/// Lists the replicas before the node serves, so that a starting replica is not reported as nonexistent.
fn register_replicas(config: &Config, records: &ReplicaRecords) -> Arc<GroupDirectory> {
    let directory = Arc::new(GroupDirectory::default());
    for group in &config.bootstrap.groups {
        directory.set_members(group.id, group.replicas.clone());
    }
    for group in records.here().into_keys() {
        directory.set(group, Replica::Starting);
    }
    directory
}
