//! The data directory, which holds all of a node's persistent state.
//!
//! ```text
//! LOCK            held by the process that uses the directory
//! identity        the owner of the directory (format in `identity.rs`)
//! identity.new    the identity, until the first start has recorded the replicas
//! identity.pending  the store id, while the node waits for a cluster (see `pending.rs`)
//! start.toml      the node's role, and the settings of its last start (format in `record.rs`)
//! raftlog/        the Raft log of all groups
//! groups/<id>/    the store of one replica
//! groups/untrusted/  the marks and files of replicas that failed (see `untrusted.rs`)
//! raftlog/OWNER, groups/OWNER  the identity again, since either may be a volume of its own (see `owner.rs`)
//! snapshots/      snapshots in transit
//! peers           the store ids of known peers
//! nodes           the last known node addresses, one per line
//! keyspaces       the last known keyspaces, for a recovery (format in `keyspaces.rs`)
//! scrub           the progress of background verification (see the server's `node/scrub.rs`)
//! audit-cursor    the last event in the audit file (see the server's `node/audit/`)
//! revocations, unrevoke.<serial>  the revoked certificates, and requests to withdraw one (see the server's `tls/record.rs`)
//! ports           the optional ports of the last start, one name per line
//! promise         the longest lease that local voters may have granted, in milliseconds
//! replicas        the replicas that this node holds (format in `replicas.rs`)
//! REVERTED        why the log cannot be trusted, until it has been replaced (see `log_reset.rs`)
//! log-id          identifies the log that replaced it
//! OUTDATED        why the node is to give up its log once its groups can spare it (see the server's `node/forks/`)
//! RECOVERING      present during `drover recover apply`, which then renames it to RECOVERED (see `offline.rs`)
//! ```
//!
//! # Invariants
//!
//! - A process locks the directory before reading anything, and holds the lock until it drops the [`DataDir`].
//! - A server makes the directory its working directory. No mount or rename can then redirect a write or a deletion.
//! - The identity precedes all data and only a recovery changes it. Opening refuses, without modifying it, a
//!   directory that belongs to another node or cluster, has a newer format, or has data but no identity.
//! - `identity.new` becomes `identity` once the log and the `replicas` file exist. If either is missing after that, the
//!   node has lost it, and its votes with it.

pub mod disk;
pub mod durable;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod home;
mod identity;
mod inspect;
pub mod keyspaces;
mod links;
mod lock;
pub mod log_reset;
mod modes;
pub mod offline;
mod owner;
mod pending;
mod ports;
mod record;
mod replicas;
pub mod untrusted;

use std::fs;
use std::path::{Path, PathBuf};

use drover_raftlog::LogDir;
use drover_seams::files::Anchor;
use drover_types::{ClusterId, GroupId, NodeId, ReplicaId, StoreId};
pub use error::DataDirError;
use home::Home;
pub use identity::{DIRECTORY_FORMAT, Identity, IdentityError};
pub use inspect::Inspected;
pub use links::require_hard_links;
pub use lock::DirLock;
pub use pending::Opened;
pub use record::{Role, StartRecord, Stated};
pub use replicas::{RecordState, ReplicaRecord, ReplicaRecords};

const IDENTITY: &str = "identity";
const NEW_IDENTITY: &str = "identity.new";
const RAFTLOG: &str = "raftlog";
const GROUPS: &str = "groups";
const SNAPSHOTS: &str = "snapshots";
const PEERS: &str = "peers";
const REPLICAS: &str = "replicas";
const NODES: &str = "nodes";
const PORTS: &str = "ports";
const PROMISE: &str = "promise";
/// Stands in for a damaged `promise`. It is twice the lease of the slowest timer preset.
const ASSUMED_PROMISE_MS: u64 = 3_000;

/// An empty, locked directory for a node that has no id yet.
#[derive(Debug)]
pub struct NewDataDir {
    home: Home,
    store: StoreId,
}

impl NewDataDir {
    /// Creates `root` if necessary, locks it, and checks that it is empty.
    ///
    /// # Errors
    /// See [`DataDirError`]. Existing contents are unchanged.
    pub fn prepare(root: &Path) -> Result<Self, DataDirError> {
        let home = Home::open(root)?;
        if read_identity(root)?.is_some() {
            return Err(DataDirError::Taken { root: root.to_owned() });
        }
        refuse_foreign(root, &[])?;
        Ok(Self { home, store: StoreId(rand::random()) })
    }

    /// The random id of the directory.
    pub fn store_id(&self) -> StoreId {
        self.store
    }

    /// Assigns the directory to a node by writing its identity.
    ///
    /// # Errors
    /// If the identity cannot be written. The directory is then unchanged.
    pub fn claim(self, cluster: ClusterId, node: NodeId) -> Result<(), DataDirError> {
        self.home.check_root()?;
        if read_identity(self.root())?.is_some() {
            return Err(DataDirError::Taken { root: self.root().to_owned() });
        }
        write_identity(self.root(), cluster, node, self.store).map(drop)
    }
}

/// This node's data directory, locked by this process.
#[derive(Debug)]
pub struct DataDir {
    home: Home,
    identity: Identity,
    created: bool,
    may_be_new: bool,
}

impl DataDir {
    /// Opens a node's data directory. If `root` is absent or empty, initializes it only if `may_be_new`: a founding
    /// node cannot distinguish its first start from a lost or unmounted disk, so the operator must confirm.
    ///
    /// # Errors
    /// See [`DataDirError`]. Existing contents are unchanged.
    pub fn open(root: &Path, cluster: ClusterId, node: NodeId, may_be_new: bool) -> Result<Self, DataDirError> {
        let home = Home::open(root)?;
        let (identity, created) = match read_identity(root)? {
            Some(identity) => (identity, false),
            None => {
                refuse_foreign(root, &[])?;
                if !may_be_new {
                    return Err(DataDirError::NothingToGoOnWith { root: root.to_owned() });
                }
                home.check_root()?;
                (write_identity(root, cluster, node, StoreId(rand::random()))?, true)
            }
        };
        identity.check_owner(cluster, node).map_err(|error| DataDirError::identity(root, error))?;
        Self { home, identity, created, may_be_new }.with_layout()
    }

    /// Creates the missing subdirectories.
    fn with_layout(self) -> Result<Self, DataDirError> {
        let root = self.root();
        self.check_ownership()?;
        if !root.join(GROUPS).exists() {
            // The operator may have made the empty directory. The warning below covers a failure that matters.
            let _ = modes::close(root);
        }
        for dir in [RAFTLOG, GROUPS, SNAPSHOTS] {
            durable::create_dir_all(&root.join(dir)).map_err(DataDirError::io("create subdirectories in", root))?;
        }
        if modes::is_open(root) {
            let path = self.anchor().path().display();
            tracing::warn!("other users have access to the data directory; run `chmod -R o-rwx {path}`");
        }
        // A killed process may have created or renamed an entry without syncing it.
        durable::sync_dir(root).map_err(DataDirError::io("sync", root))?;
        Ok(self)
    }

    /// The path of the directory, which is `.` after [`DataDir::enter`].
    pub fn root(&self) -> &Path {
        &self.home.root
    }

    /// Makes this the working directory of the process, so that its files stay in reach if it is moved or covered.
    ///
    /// # Errors
    /// If the path has come to lead elsewhere since it was opened.
    pub fn enter(&mut self) -> Result<(), DataDirError> {
        self.home.enter()
    }

    /// The directory, with the absolute path that the next start will follow.
    pub fn anchor(&self) -> &Anchor {
        &self.home.anchor
    }

    /// The identity of the directory and its owner.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Writes the identity again, which undoes any damage to its file. The first start must have recorded the replicas.
    pub fn rewrite_identity(&self) -> Result<(), DataDirError> {
        self.write_file(IDENTITY, &self.identity.encode())
    }

    /// The random id of this directory. A replacement directory gets a different one.
    pub fn store_id(&self) -> StoreId {
        self.identity.store
    }

    /// Whether this process initialized the directory. If so, the node has no Raft state and cannot have voted.
    pub fn created(&self) -> bool {
        self.created
    }

    /// The Raft log of all groups.
    pub fn raftlog(&self) -> PathBuf {
        self.root().join(RAFTLOG)
    }

    /// The directory that holds the stores.
    pub fn stores(&self) -> PathBuf {
        self.root().join(GROUPS)
    }

    /// The store of one replica.
    pub fn group(&self, group: GroupId) -> PathBuf {
        self.root().join(GROUPS).join(group.to_string())
    }

    /// The groups that have a store here, in ascending order.
    ///
    /// # Errors
    /// If the directory cannot be listed, or holds something that is not the store of a group.
    pub fn groups(&self) -> Result<Vec<GroupId>, DataDirError> {
        let path = self.root().join(GROUPS);
        let failed = |source| DataDirError::Io { doing: "list", path: path.clone(), source };
        let mut groups = Vec::new();
        for entry in fs::read_dir(&path).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            if name == "untrusted" || name.to_string_lossy().starts_with(owner::FILE) {
                continue;
            }
            let group = name.to_str().and_then(|name| name.parse().ok().filter(|id: &GroupId| id.to_string() == name));
            groups.push(group.ok_or_else(|| DataDirError::Foreign { path: path.join(&name) })?);
        }
        groups.sort_unstable();
        Ok(groups)
    }

    /// The directory for snapshots in transit.
    pub fn snapshots(&self) -> PathBuf {
        self.root().join(SNAPSHOTS)
    }

    /// Loads the replica records, or initializes them from `founding` in a new directory. `log` is the state of the log
    /// directory before the log was opened.
    ///
    /// # Errors
    /// If the file is damaged or missing, or cannot be read or written; [`DataDirError::NothingToGoOnWith`].
    pub fn replicas(
        &self,
        founding: impl IntoIterator<Item = (GroupId, ReplicaId)>,
        log: LogDir,
    ) -> Result<ReplicaRecords, DataDirError> {
        // Whether a first start has created the log and recorded the replicas.
        let is_initialized = self.has(IDENTITY)?;
        let used = is_initialized || log == LogDir::Used || !self.groups()?.is_empty();
        let mut founding = founding.into_iter().peekable();
        if !self.may_be_new && !used && founding.peek().is_some() && !self.has(REPLICAS)? {
            return Err(DataDirError::NothingToGoOnWith { root: self.anchor().path().to_owned() });
        }
        let records = ReplicaRecords::open(self.root().join(REPLICAS), founding, used)?;
        if !is_initialized {
            let path = self.root().join(IDENTITY);
            fs::rename(self.root().join(NEW_IDENTITY), &path)
                .and_then(|()| durable::sync_dir(self.root()))
                .map_err(|source| DataDirError::Io { doing: "write", path, source })?;
        }
        Ok(records)
    }

    fn has(&self, name: &str) -> Result<bool, DataDirError> {
        let path = self.root().join(name);
        path.try_exists().map_err(|source| DataDirError::Io { doing: "look for", path, source })
    }

    /// The last saved node addresses. They are only hints, so an unreadable file yields none.
    pub fn known_nodes(&self) -> Vec<String> {
        parse_nodes(&fs::read(self.root().join(NODES)).unwrap_or_default())
    }

    /// Saves the addresses of the cluster's nodes.
    ///
    /// # Errors
    /// If the file cannot be written. The previous addresses remain.
    pub fn save_nodes(&self, addresses: &[String]) -> Result<(), DataDirError> {
        self.write_file(NODES, render_nodes(addresses).as_bytes())
    }

    /// The names of the optional ports of the last start. They are only hints, so an unreadable file yields none.
    pub fn known_ports(&self) -> Vec<String> {
        fs::read_to_string(self.root().join(PORTS)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Saves the names of the optional ports that are on.
    ///
    /// # Errors
    /// If the file cannot be written. The previous names remain.
    pub fn save_ports(&self, names: &[&str]) -> Result<(), DataDirError> {
        self.write_file(PORTS, names.join("\n").as_bytes())
    }

    /// Returns the longest lease, in milliseconds, that local voters may have granted a leader by promising not to vote
    /// for another. If the configured lease `present_ms` is longer than the saved one, saves it first.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn promised_ms(&self, present_ms: u64) -> Result<u64, DataDirError> {
        let recorded = read_promise(self.root())?;
        if recorded < present_ms {
            self.save_promise(present_ms)?;
        }
        Ok(present_ms.max(recorded))
    }

    /// Records that no unexpired lease is longer than `election_max_ms`.
    ///
    /// # Errors
    /// If the file cannot be written. The previous value remains.
    pub fn save_promise(&self, election_max_ms: u64) -> Result<(), DataDirError> {
        self.write_file(PROMISE, format!("{election_max_ms}\n").as_bytes())
    }

    fn write_file(&self, name: &str, contents: &[u8]) -> Result<(), DataDirError> {
        let path = self.root().join(name);
        durable::write(&path, contents).map_err(|source| DataDirError::Io { doing: "write", path, source })
    }

    /// Durably deletes a replica's store and snapshots. The store must be closed.
    ///
    /// # Errors
    /// If a file system operation fails. Some files may remain.
    pub fn remove_group(&self, group: GroupId) -> Result<(), DataDirError> {
        self.check_ownership()?;
        for path in [self.group(group), self.snapshots().join(group.to_string())] {
            let failed = |source| DataDirError::Io { doing: "remove", path: path.clone(), source };
            durable::if_exists(fs::remove_dir_all(&path)).map_err(failed)?;
            durable::sync_dir(path.parent().unwrap_or(self.root())).map_err(failed)?;
        }
        Ok(())
    }

    /// The file that holds the store ids of known peers.
    pub fn peers(&self) -> PathBuf {
        self.root().join(PEERS)
    }
}

fn read_if_exists(path: PathBuf) -> Result<Option<Vec<u8>>, DataDirError> {
    durable::if_exists(fs::read(&path)).map_err(|source| DataDirError::Io { doing: "read", path, source })
}

fn read_promise(root: &Path) -> Result<u64, DataDirError> {
    let Some(bytes) = read_if_exists(root.join(PROMISE))? else { return Ok(0) };
    Ok(String::from_utf8_lossy(&bytes).trim().parse().unwrap_or_else(|_| {
        tracing::warn!(assumed_ms = ASSUMED_PROMISE_MS, "the promise file is damaged");
        ASSUMED_PROMISE_MS
    }))
}

/// Parses a `nodes` file. Returns no addresses if it is not UTF-8.
pub(crate) fn parse_nodes(bytes: &[u8]) -> Vec<String> {
    let text = std::str::from_utf8(bytes).unwrap_or_default();
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

/// The content of a `nodes` file.
pub(crate) fn render_nodes(addresses: &[String]) -> String {
    addresses.iter().map(|address| format!("{address}\n")).collect()
}

/// The identity in the directory that `root` leads to now, if it has a valid one.
pub fn identity_at(root: &Path) -> Option<Identity> {
    read_first_identity(root, &[IDENTITY, NEW_IDENTITY]).ok().flatten()
}

fn read_identity(root: &Path) -> Result<Option<Identity>, DataDirError> {
    offline::refuse_recovering(root)?;
    read_first_identity(root, &[IDENTITY, NEW_IDENTITY])
}

fn read_first_identity(root: &Path, names: &[&str]) -> Result<Option<Identity>, DataDirError> {
    for name in names {
        if let Some(bytes) = read_if_exists(root.join(name))? {
            return Identity::decode(&bytes).map(Some).map_err(|error| DataDirError::identity(root, error));
        }
    }
    Ok(None)
}

fn write_identity(root: &Path, cluster: ClusterId, node: NodeId, store: StoreId) -> Result<Identity, DataDirError> {
    let path = root.join(NEW_IDENTITY);
    let identity = Identity { format: DIRECTORY_FORMAT, cluster, node, store };
    durable::write(&path, &identity.encode()).map_err(DataDirError::io("write", &path))?;
    Ok(identity)
}

/// Checks that a directory without an identity holds only files that a first start may leave, or `allowed` ones.
fn refuse_foreign(root: &Path, allowed: &[&str]) -> Result<(), DataDirError> {
    // A first start that was interrupted leaves at most the temporary file; file systems make `lost+found`.
    let ours = [DirLock::FILE, "identity.new.tmp", "lost+found"];
    for entry in fs::read_dir(root).map_err(DataDirError::io("list", root))? {
        let name = entry.map_err(DataDirError::io("list", root))?.file_name();
        if !ours.iter().chain(allowed).chain(&links::PROBES).any(|ours| name == *ours) {
            return Err(DataDirError::NoIdentity { root: root.to_owned(), found: name.to_string_lossy().into_owned() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);
    const NODE: NodeId = NodeId(3);

    fn open(root: &Path) -> Result<DataDir, DataDirError> {
        DataDir::open(root, CLUSTER, NODE, true)
    }

    fn listing(root: &Path) -> Vec<(String, Vec<u8>)> {
        let mut files: Vec<_> = fs::read_dir(root)
            .unwrap()
            .map(|entry| entry.unwrap())
            .map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap_or_default()))
            .filter(|(name, _)| name != DirLock::FILE)
            .collect();
        files.sort();
        files
    }

    #[test]
    fn opening_an_existing_directory_syncs_it() {
        let temp = tempfile::tempdir().unwrap();
        drop(open(&temp.path().join("data")).unwrap());
        let reopen = |parent: &Path| drop(open(&parent.join("data")).unwrap());
        drover_subprocess::traced(temp.path(), reopen, |calls| {
            assert!(calls.contains(&(drover_subprocess::FileCall::Sync, "data".into())), "{calls:?}");
        });
    }

    #[test]
    fn a_directory_keeps_its_identity_over_restarts_and_a_new_one_gets_another() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().join("deep/below");
        let first = open(&root).unwrap();
        assert!(first.created());
        let identity = first.identity().clone();
        assert_eq!((identity.cluster, identity.node), (CLUSTER, NODE));
        assert!([first.raftlog(), first.snapshots()].iter().all(|dir| dir.is_dir()));
        drop(first);
        let again = open(&root).unwrap();
        assert!(!again.created());
        assert_eq!(*again.identity(), identity);
        assert_ne!(open(&temp.path().join("other")).unwrap().store_id(), identity.store);
    }

    #[test]
    fn the_addresses_of_nodes_are_hints_that_may_be_missing_or_damaged() {
        let temp = tempfile::tempdir().unwrap();
        let dir = open(temp.path()).unwrap();
        assert_eq!(dir.known_nodes(), [""; 0]);
        dir.save_nodes(&["a:1".to_owned(), "b:2".to_owned()]).unwrap();
        assert_eq!(dir.known_nodes(), ["a:1", "b:2"]);
        fs::write(temp.path().join(NODES), [0xff, 0xfe]).unwrap();
        assert_eq!(dir.known_nodes(), [""; 0]);
    }

    #[test]
    fn a_longer_lease_persists_until_it_is_overwritten() {
        let temp = tempfile::tempdir().unwrap();
        let promised = |present_ms| open(temp.path()).unwrap().promised_ms(present_ms).unwrap();
        assert_eq!([600, 3_000, 600, 600].map(promised), [600, 3_000, 3_000, 3_000]);
        open(temp.path()).unwrap().save_promise(600).unwrap();
        assert_eq!(promised(500), 600);
        fs::write(temp.path().join(PROMISE), "soon").unwrap();
        assert_eq!(promised(600), ASSUMED_PROMISE_MS);
    }

    proptest! {
        #[test]
        fn node_addresses_round_trip(addresses in proptest::collection::vec("[!-~]{1,24}", 0..6)) {
            prop_assert_eq!(parse_nodes(render_nodes(&addresses).as_bytes()), addresses);
        }
    }

    #[test]
    fn golden_bytes_of_the_addresses_of_nodes() {
        let addresses = ["127.0.0.1:7400".to_owned(), "b.example:2".to_owned()];
        assert_eq!(render_nodes(&addresses), "127.0.0.1:7400\nb.example:2\n");
        assert_eq!(parse_nodes(b"127.0.0.1:7400\nb.example:2\n"), addresses);
        // Whitespace from manual editing is ignored.
        assert_eq!(parse_nodes(b"127.0.0.1:7400 \r\n\n b.example:2"), addresses);
    }

    #[test]
    fn prepare_requires_an_empty_directory() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().join("new");
        let prepared = NewDataDir::prepare(&root).unwrap();
        std::assert_matches!(open(&root), Err(DataDirError::InUse { .. }));
        let store = prepared.store_id();
        prepared.claim(CLUSTER, NODE).unwrap();
        assert_eq!(open(&root).unwrap().store_id(), store);
        std::assert_matches!(NewDataDir::prepare(&root), Err(DataDirError::Taken { .. }));
        fs::write(temp.path().join("thesis.tex"), "x").unwrap();
        std::assert_matches!(NewDataDir::prepare(temp.path()), Err(DataDirError::NoIdentity { .. }));
    }

    #[test]
    fn a_locked_directory_is_refused_until_released() {
        let temp = tempfile::tempdir().unwrap();
        let held = open(temp.path()).unwrap();
        let error = open(temp.path()).unwrap_err();
        std::assert_matches!(error, DataDirError::InUse { .. });
        assert!(error.to_string().contains(&format!("process {}", std::process::id())), "{error}");
        drop(held);
        open(temp.path()).unwrap();
    }

    #[test]
    fn a_directory_of_another_node_or_cluster_is_refused_unchanged() {
        let temp = tempfile::tempdir().unwrap();
        drop(open(temp.path()).unwrap());
        let before = listing(temp.path());
        let error = DataDir::open(temp.path(), CLUSTER, NodeId(4), true).unwrap_err().to_string();
        assert!(error.contains("node 3") && error.contains("node 4"), "{error}");
        let error = DataDir::open(temp.path(), ClusterId([8; 16]), NODE, true).unwrap_err().to_string();
        assert!(error.contains(&CLUSTER.to_string()) && error.contains("cluster"), "{error}");
        assert_eq!(listing(temp.path()), before);
    }

    #[test]
    fn a_damaged_identity_is_refused() {
        let temp = tempfile::tempdir().unwrap();
        drop(open(temp.path()).unwrap());
        let path = temp.path().join(NEW_IDENTITY);
        let mut bytes = fs::read(&path).unwrap();
        bytes[20] ^= 1;
        fs::write(&path, bytes).unwrap();
        let error = open(temp.path()).unwrap_err().to_string();
        assert!(error.contains("damaged"), "{error}");
    }

    #[test]
    fn an_interrupted_first_start_resumes() {
        let temp = tempfile::tempdir().unwrap();
        fs::write(durable::temporary_name(&temp.path().join(NEW_IDENTITY)), "half").unwrap();
        assert!(open(temp.path()).unwrap().created());
    }

    #[test]
    fn a_used_log_requires_records() {
        let temp = tempfile::tempdir().unwrap();
        let dir = open(temp.path()).unwrap();
        let all = [LogDir::Nothing, LogDir::Unused, LogDir::Used];
        assert!(dir.replicas([], LogDir::Used).is_err());
        // The first start exited after creating the log and before recording the replicas.
        dir.replicas([], LogDir::Unused).unwrap();
        assert_eq!(all.map(|log| dir.replicas([], log).is_ok()), [true; 3]);
    }

    #[test]
    fn an_empty_directory_founds_a_cluster_only_when_allowed() {
        let temp = tempfile::tempdir().unwrap();
        let founding = [(GroupId(1), ReplicaId(1))];
        let reopen = |may_be_new| DataDir::open(temp.path(), CLUSTER, NODE, may_be_new);
        std::assert_matches!(reopen(false), Err(DataDirError::NothingToGoOnWith { .. }));
        // The directory remains available to another node.
        assert!(!temp.path().join(NEW_IDENTITY).exists());
        // The first start exited before recording the replicas.
        drop(reopen(true).unwrap());
        let refused = reopen(false).unwrap().replicas(founding, LogDir::Unused);
        std::assert_matches!(refused, Err(DataDirError::NothingToGoOnWith { .. }));
        reopen(true).unwrap().replicas(founding, LogDir::Unused).unwrap();
        reopen(false).unwrap().replicas(founding, LogDir::Used).unwrap();
    }

    #[test]
    fn a_directory_with_only_an_identity_is_not_treated_as_new() {
        let temp = tempfile::tempdir().unwrap();
        let founding = [(GroupId(1), ReplicaId(1))];
        let first = open(temp.path()).unwrap();
        first.replicas(founding, LogDir::Nothing).unwrap();
        drop(first);
        fs::remove_file(temp.path().join(REPLICAS)).unwrap();
        let again = open(temp.path()).unwrap();
        std::assert_matches!(again.replicas(founding, LogDir::Unused), Err(DataDirError::Replicas { .. }));
        assert!(!temp.path().join(REPLICAS).exists());
    }

    #[test]
    fn group_stores_are_listed_in_order_and_other_entries_are_refused() {
        let temp = tempfile::tempdir().unwrap();
        let dir = open(temp.path()).unwrap();
        for group in [10, 2] {
            fs::create_dir(dir.group(GroupId(group))).unwrap();
        }
        assert_eq!(dir.groups().unwrap(), [GroupId(2), GroupId(10)]);
        for unexpected in ["lost", "02", "+3"] {
            let path = temp.path().join(GROUPS).join(unexpected);
            fs::create_dir(&path).unwrap();
            assert!(matches!(dir.groups(), Err(DataDirError::Foreign { .. })), "{unexpected}");
            fs::remove_dir(path).unwrap();
        }
    }
}
