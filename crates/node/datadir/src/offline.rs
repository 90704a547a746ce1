//! The directory of a stopped node, as `drover recover` sees it. The caller holds the [`super::DirLock`].

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use drover_guards::{self as guards, Guard};
use drover_types::{GroupId, ReplicaId};

use super::{DataDir, DataDirError, Identity, NODES, PEERS, PROMISE, RecordState, ReplicaRecord, SNAPSHOTS};
use crate::durable;

/// The identity file.
pub const IDENTITY: &str = super::IDENTITY;
/// The file that lists the replicas.
pub const REPLICAS: &str = super::REPLICAS;
/// The Raft log.
pub const RAFTLOG: &str = super::RAFTLOG;
/// The parent of the stores.
pub const GROUPS: &str = super::GROUPS;
/// Marks a directory that has lost acknowledged entries.
pub const REVERTED: &str = "REVERTED";
/// Marks such a directory whose node serves until its groups can spare it.
pub const OUTDATED: &str = "OUTDATED";
/// Marks an unfinished recovery.
pub const RECOVERING: &str = "RECOVERING";
/// Marks a finished recovery.
pub const RECOVERED: &str = "RECOVERED";
/// The entries that belong to one cluster, with the identity first.
pub const REPLACED: [&str; 11] = [
    IDENTITY,
    REPLICAS,
    RAFTLOG,
    GROUPS,
    SNAPSHOTS,
    PEERS,
    NODES,
    super::keyspaces::FILE,
    REVERTED,
    OUTDATED,
    RECOVERED,
];
/// The certificates that the node knows to be revoked.
pub const REVOCATIONS: &str = "revocations";
/// The files that the node needs in either cluster.
pub const RETAINED: [&str; 3] = [super::record::FILE, PROMISE, REVOCATIONS];

/// Checks that no recovery is in progress.
///
/// # Errors
/// If one is.
pub fn refuse_recovering(root: &Path) -> Result<(), DataDirError> {
    let failed = |source| DataDirError::Io { doing: "use", path: root.to_owned(), source };
    let plan = root.join(RECOVERING);
    if plan.try_exists().map_err(failed)? && guards::on(Guard::RecoveryBlocksStart) {
        return Err(failed(io::Error::other(format!(
            "its recovery is unfinished; nothing was changed; run `drover recover apply {} --data {} --accept-data-loss`",
            plan.display(),
            root.display()
        ))));
    }
    Ok(())
}

/// Reads the identity, even during a recovery.
///
/// # Errors
/// If it is missing, damaged or newer than this build.
pub fn identity(root: &Path) -> Result<Identity, DataDirError> {
    let path = root.join(IDENTITY);
    let bytes = fs::read(&path).map_err(|source| DataDirError::Io { doing: "read", path, source })?;
    Identity::decode(&bytes).map_err(|error| DataDirError::identity(root, error))
}

/// The replicas that the node would open.
///
/// # Errors
/// If their file is missing or damaged.
pub fn replicas(root: &Path) -> io::Result<BTreeMap<GroupId, ReplicaId>> {
    let decode =
        |bytes: Vec<u8>| super::replicas::decode(&bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why));
    let records = fs::read(root.join(REPLICAS)).and_then(decode);
    let mut records = records.map_err(|error| io::Error::new(error.kind(), format!("the replicas file: {error}")))?;
    records.retain(|_, record| matches!(record.state, RecordState::Founding | RecordState::Held));
    Ok(records.into_iter().map(|(group, record)| (group, record.id)).collect())
}

/// Durably writes a node's identity, replicas and known addresses into `dir`.
///
/// # Errors
/// If a file cannot be written.
pub fn write(
    dir: &Path,
    identity: &Identity,
    replicas: impl Iterator<Item = (GroupId, ReplicaId)>,
    addresses: &[String],
) -> io::Result<()> {
    let records = replicas.map(|(group, id)| (group, ReplicaRecord { id, state: RecordState::Held })).collect();
    durable::write(&dir.join(REPLICAS), &super::replicas::encode(&records))?;
    durable::write(&dir.join(NODES), super::render_nodes(addresses).as_bytes())?;
    durable::write(&dir.join(IDENTITY), &identity.encode())
}

impl DataDir {
    /// Whether a recovery changed the cluster id. The configured peers may then all be members of the old cluster.
    pub fn was_recovered(&self) -> bool {
        self.root().join(RECOVERED).exists()
    }
}
