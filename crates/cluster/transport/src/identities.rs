//! Persists the store id, which identifies a data directory, of each peer.
//!
//! A node that returns under its old id with a new disk has lost its votes and its log. Accepting it could lose
//! committed entries. Every node therefore records a peer's store id before it exchanges any message with that peer. It
//! also records the catalog's store ids for peers that have never connected, because the first connection could come
//! from a node whose disk is not mounted.
//!
//! Format: `b"DRPI"`, a version byte (1), the number of peers (4 bytes), each peer's node id (8) and store id (16) in
//! ascending order, then the CRC-32C of all preceding bytes (4). Numbers are big-endian. The file is replaced by an
//! atomic rename.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_types::{NodeId, StoreId};
use parking_lot::Mutex;

use crate::Stamps;

const MAGIC: &[u8; 4] = b"DRPI";
const VERSION: u8 = 1;
const HEADER: usize = 9;
const ENTRY: usize = 24;
const CRC: usize = 4;

type Stores = BTreeMap<NodeId, StoreId>;

/// Why the file of peer identities cannot be used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file could not be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is corrupt or has an unknown format.
    #[error("{path} is damaged or from a newer version: {what}; restore it, or remove it to relearn the peers")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The check that failed.
        what: &'static str,
    },
}

/// The result of checking a peer's store id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    /// The id matches the recorded one, or has just been recorded.
    Same,
    /// The id differs from the recorded one.
    Replaced { known: StoreId },
}

/// The durable map from peers to their store ids.
#[derive(Debug)]
pub struct PeerIdentities {
    path: PathBuf,
    known: Mutex<Stores>,
    pub(crate) stamps: Option<Arc<Stamps>>,
}

impl PeerIdentities {
    /// Reads the file, or starts without peers if there is none.
    ///
    /// # Errors
    /// If the file cannot be read or is damaged.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, IdentityError> {
        let path = path.into();
        let known = match fs::read(&path) {
            Ok(bytes) => decode(&bytes).map_err(|what| IdentityError::Damaged { path: path.clone(), what })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        Ok(Self { path, known: Mutex::new(known), stamps: None })
    }

    /// Makes handshakes expose restored and copied directories too.
    #[must_use]
    pub fn with_stamps(self, stamps: Stamps) -> Self {
        Self { stamps: Some(Arc::new(stamps)), ..self }
    }

    /// Returns the recorded store id of a peer.
    pub fn get(&self, node: NodeId) -> Option<StoreId> {
        // The lock is held while the file is written.
        drover_seams::blocking::anywhere(|| self.known.lock().get(&node).copied())
    }

    /// Forgets a peer, so that it may return with another data directory. The operator must first make sure that the
    /// old directory's votes are no longer needed.
    ///
    /// # Errors
    /// If the file cannot be written; then nothing has changed.
    pub fn forget(&self, node: NodeId) -> Result<(), IdentityError> {
        self.update(&mut self.known.lock(), |next| _ = next.remove(&node))
    }

    /// Records the catalog's store ids for unknown peers. Existing records take precedence, because a peer may have
    /// made promises to this node before the catalog registered any store id. Blocks on disk I/O.
    ///
    /// # Errors
    /// If the file cannot be written; then nothing has changed.
    pub fn introduce(&self, registered: BTreeMap<NodeId, StoreId>) -> Result<(), IdentityError> {
        self.update(&mut self.known.lock(), |next| {
            for (node, store) in registered {
                next.entry(node).or_insert(store);
            }
        })
    }

    /// Compares a peer's store id with the recorded one. For a new peer, records the id durably, which blocks on disk
    /// I/O.
    pub(crate) fn check_or_record(&self, node: NodeId, store: StoreId) -> Result<Identity, IdentityError> {
        let mut known = self.known.lock();
        match known.get(&node) {
            Some(same) if *same == store || !guards::on(Guard::WipedPeerRefused) => Ok(Identity::Same),
            Some(other) => Ok(Identity::Replaced { known: *other }),
            None => self.update(&mut known, |next| _ = next.insert(node, store)).map(|()| Identity::Same),
        }
    }

    /// Applies `change` to `known` once the result is durable.
    fn update(&self, known: &mut Stores, change: impl FnOnce(&mut Stores)) -> Result<(), IdentityError> {
        let mut next = known.clone();
        change(&mut next);
        if next != *known {
            let failed = |source| IdentityError::Io { path: self.path.clone(), source };
            replace_file(&self.path, &encode(&next)).map_err(failed)?;
            *known = next;
        }
        Ok(())
    }
}

pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(parent)?.sync_all()
}

pub(crate) fn encode(known: &BTreeMap<NodeId, StoreId>) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER + ENTRY * known.len() + CRC);
    out.extend_from_slice(MAGIC);
    out.push(VERSION);
    out.extend_from_slice(&(known.len() as u32).to_be_bytes());
    for (node, store) in known {
        out.extend_from_slice(&node.0.to_be_bytes());
        out.extend_from_slice(&store.0);
    }
    out.extend_from_slice(&crc_fast::crc32_iscsi(&out).to_be_bytes());
    out
}

pub(crate) fn decode(bytes: &[u8]) -> Result<BTreeMap<NodeId, StoreId>, &'static str> {
    let Some((body, crc)) = bytes.split_last_chunk::<CRC>() else { return Err("it is too short") };
    let Some((header, entries)) = body.split_first_chunk::<HEADER>() else { return Err("it is too short") };
    if !header.starts_with(MAGIC) {
        return Err("it does not start with DRPI");
    }
    if header[4] != VERSION {
        return Err("its version is unknown");
    }
    if crc_fast::crc32_iscsi(body) != u32::from_be_bytes(*crc) {
        return Err("its checksum does not match");
    }
    let count = u32::from_be_bytes([header[5], header[6], header[7], header[8]]) as usize;
    let (chunks, rest) = entries.as_chunks::<ENTRY>();
    if chunks.len() != count || !rest.is_empty() {
        return Err("its length does not match");
    }
    let mut known = BTreeMap::new();
    for chunk in chunks {
        let (node, store) = chunk.split_first_chunk::<8>().expect("24 bytes start with 8");
        let node = NodeId(u64::from_be_bytes(*node));
        let store = StoreId(store.try_into().expect("24 bytes less 8 are 16"));
        if known.last_key_value().is_some_and(|(last, _)| *last >= node) {
            return Err("its peers are not in ascending order");
        }
        known.insert(node, store);
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn store(byte: u8) -> StoreId {
        StoreId([byte; 16])
    }

    #[test]
    fn the_file_matches_its_golden_bytes() {
        let known = BTreeMap::from([(NodeId(2), store(0xaa)), (NodeId(258), store(0xbb))]);
        let mut golden = b"DRPI\x01\0\0\0\x02".to_vec();
        golden.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 2]);
        golden.extend_from_slice(&[0xaa; 16]);
        golden.extend_from_slice(&[0, 0, 0, 0, 0, 0, 1, 2]);
        golden.extend_from_slice(&[0xbb; 16]);
        golden.extend_from_slice(&crc_fast::crc32_iscsi(&golden).to_be_bytes());
        assert_eq!(encode(&known), golden);
        assert_eq!(golden[57..], [0xf6, 0x85, 0xae, 0x08]);
        assert_eq!(decode(&golden), Ok(known));
    }

    #[test]
    fn unsorted_peers_are_refused() {
        let good = encode(&BTreeMap::from([(NodeId(1), store(1)), (NodeId(3), store(3))]));
        for (second, ascends) in [(0, false), (1, false), (2, true)] {
            let mut file = good[..good.len() - CRC].to_vec();
            file[HEADER + ENTRY + 7] = second;
            file.extend_from_slice(&crc_fast::crc32_iscsi(&file).to_be_bytes());
            assert_eq!(decode(&file).is_ok(), ascends, "1, then {second}");
        }
    }

    #[test]
    fn a_store_id_outlasts_restarts_and_the_catalog_until_it_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let open = || PeerIdentities::open(dir.path().join("peers")).unwrap();
        let check = |node, id| open().check_or_record(NodeId(node), store(id)).unwrap();
        let replaced = |id| Identity::Replaced { known: store(id) };
        assert_eq!([check(2, 1), check(2, 1), check(2, 9)], [Identity::Same, Identity::Same, replaced(1)]);
        assert_eq!(open().get(NodeId(2)), Some(store(1)));

        open().introduce([(NodeId(2), store(8)), (NodeId(3), store(3))].into()).unwrap();
        assert_eq!([check(2, 8), check(3, 9), check(3, 3)], [replaced(1), replaced(3), Identity::Same]);

        open().forget(NodeId(2)).unwrap();
        assert_eq!(check(2, 9), Identity::Same);
    }

    #[test]
    fn a_damaged_file_is_refused_and_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers");
        PeerIdentities::open(&path).unwrap().check_or_record(NodeId(2), store(1)).unwrap();
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x40;
            fs::write(&path, &bad).unwrap();
            assert!(matches!(PeerIdentities::open(&path), Err(IdentityError::Damaged { .. })), "byte {at}");
            assert_eq!(fs::read(&path).unwrap(), bad);
        }
    }

    proptest! {
        #[test]
        fn identities_round_trip(known in prop::collection::btree_map(any::<u64>(), any::<[u8; 16]>(), 0..8)) {
            let known = known.into_iter().map(|(node, store)| (NodeId(node), StoreId(store))).collect();
            prop_assert_eq!(decode(&encode(&known)).unwrap(), known);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }
}
