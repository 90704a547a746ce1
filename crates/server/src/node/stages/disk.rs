//! Opens the Raft log and the node's own files, and checks that they belong to this node.

use std::sync::Arc;

use drover_config::Config;
use drover_coordinator::{GroupDirectory, Replica};
use drover_datadir::disk::DiskWatch;
use drover_datadir::untrusted::Untrusted;
use drover_datadir::{DataDir, ReplicaRecords, StartRecord};
use drover_raftlog::{LogDir, NodeLog};
use drover_transport::PeerIdentities;

use super::Process;
use crate::lifecycle::Shutdown;
use crate::node::audit::Exporter;
use crate::node::trust::Trust;
use crate::node::{NodeError, OpenLog, Ports, duplicate, identities, rejoin, replicas, seeds};

/// The node's files, except the stores, which each replica opens.
pub struct Disk {
    pub log: Arc<NodeLog>,
    pub records: Arc<ReplicaRecords>,
    /// The runtime state of the replicas in `records`.
    pub directory: Arc<GroupDirectory>,
    /// The marks of the replicas that have failed.
    pub untrusted: Arc<Untrusted>,
    /// Measures the free space until it is dropped.
    pub space: DiskWatch,
    pub audit: Option<Exporter>,
    /// Stops the node if these files prove not to be its own.
    pub trust: Trust,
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

        let (trust, stamps) = Trust::open(&data, &log, &directory, process.identity.process)?;
        let known_peers = identities::open(&data.peers())?.with_stamps(stamps);
        let untrusted = Untrusted::open(data.root()).map_err(NodeError::io("cannot list the untrusted replicas"))?;
        let disk = Self { log, records, directory, untrusted: Arc::new(untrusted), space, audit, trust, data };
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
