//! A replica's directory, and the selection of its live store.
//!
//! ```text
//! ACTIVE            format version (1), live store number (0 if there is none yet), XXH3-64 of the preceding text
//! store-N/          a store; startup removes all but the live one
//! snapshots/N/      checkpoints being sent or linked; startup removes them all. Nameless scratch files lie beside them
//! tables/           the table files that log entries name; since cluster version 0.4
//! links/JOB-SHARD/  a closed store that a log entry may install (see `links`); since cluster version 0.9
//! ```
//!
//! The replica installs a snapshot or a link as `store-(N+1)`, then switches to it by atomically replacing `ACTIVE`. A
//! crash before the rename leaves the old store live, and a crash after it leaves the new one live. Startup removes
//! nothing until it has verified that the store named in `ACTIVE` exists, so a corrupt or missing `ACTIVE` never
//! destroys a store.

#![expect(clippy::disallowed_methods, reason = "this module manages the directory; apply never reads it")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use drover_mvcc::{GroupStore, StoreEnv};
use drover_types::advice::REPLACE_REPLICA;
use xxhash_rust::xxh3::xxh3_64;

const ACTIVE: &str = "ACTIVE";
const SNAPSHOTS: &str = "snapshots";
/// The name of the directory of table files, within a replica's directory.
pub const TABLES: &str = "tables";
/// The name of the directory of staged links, within a replica's directory.
pub const LINKS: &str = "links";
const STORE_PREFIX: &str = "store-";
const VERSION: &str = "1";
/// The store number in `ACTIVE` before the first store is created.
const NONE: u64 = 0;
/// The store number of a replica that has never installed a snapshot.
const FIRST: u64 = 1;

/// An open store and its directory. Dropping the last reference to a retired store removes the directory.
pub struct StoreHome {
    /// `None` only while dropping.
    store: Option<Arc<GroupStore>>,
    env: StoreEnv,
    dir: PathBuf,
    number: u64,
    retired: AtomicBool,
}

impl StoreHome {
    /// Returns the store.
    pub fn store(&self) -> &Arc<GroupStore> {
        self.store.as_ref().expect("only drop takes the store")
    }

    /// Marks the store as replaced, so that dropping it removes its directory.
    pub fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }
}

impl Drop for StoreHome {
    fn drop(&mut self) {
        // The last reference may belong to a read on a runtime worker.
        drover_seams::blocking::anywhere(|| {
            drop(self.store.take());
            if self.retired.load(Ordering::Acquire)
                && let Err(error) = self.env.destroy(&self.dir)
            {
                let dir = self.dir.display();
                tracing::warn!(%dir, %error, "failed to remove a replaced store; will retry at the next startup");
            }
        });
    }
}

/// The directory of a group replica.
pub struct GroupDir {
    env: StoreEnv,
    root: PathBuf,
    next_snapshot: AtomicU64,
}

impl GroupDir {
    /// Opens or creates the directory, removes leftover files, and opens the live store.
    ///
    /// # Errors
    /// If the file system or the store fails. Also fails, without changing anything, if `ACTIVE` is corrupt or missing,
    /// or the store that it names is missing.
    pub fn open(env: StoreEnv, root: &Path) -> io::Result<(Self, Arc<StoreHome>)> {
        fs::create_dir_all(root)?;
        // Sync even if the directory existed. A killed process may have created it, or replaced `ACTIVE`, without a
        // sync, and the store that the previous `ACTIVE` names is about to be removed.
        File::open(root)?.sync_all()?;
        if let Some(parent) = root.parent() {
            File::open(Path::new(".").join(parent))?.sync_all()?;
        }
        let dir = Self { env, root: root.to_owned(), next_snapshot: AtomicU64::new(1) };
        let rebuild = format!("nothing was changed; {REPLACE_REPLICA}");
        let number = match dir.active()? {
            Some(number) if number == NONE || dir.store_path(number).try_exists()? => number,
            Some(number) => {
                let why = format!("{} is missing; {rebuild}", dir.store_path(number).display());
                return Err(io::Error::new(io::ErrorKind::NotFound, why));
            }
            None if dir.stores()?.is_empty() => {
                dir.activate(NONE)?;
                NONE
            }
            None => {
                let why = format!("{} is missing but a store exists; {rebuild}", dir.root.join(ACTIVE).display());
                return Err(io::Error::new(io::ErrorKind::NotFound, why));
            }
        };
        dir.remove_leftovers(number)?;
        if number != NONE {
            let home = dir.open_store(number)?;
            return Ok((dir, home));
        }
        let home = dir.open_store(FIRST)?;
        dir.activate(FIRST)?;
        Ok((dir, home))
    }

    /// Returns the environment of the stores.
    pub fn env(&self) -> &StoreEnv {
        &self.env
    }

    /// Returns an unused path for a checkpoint, on the same file system as the store.
    pub fn snapshot_path(&self) -> PathBuf {
        let number = self.next_snapshot.fetch_add(1, Ordering::Relaxed);
        self.temporary_dir().join(number.to_string())
    }

    /// Returns the directory that startup empties.
    pub fn temporary_dir(&self) -> PathBuf {
        self.root.join(SNAPSHOTS)
    }

    /// Durably installs a verified checkpoint as the live store and opens it. `live` stays usable until its last
    /// reference is dropped.
    ///
    /// # Errors
    /// If the file system or the store fails. The caller must then stop. The next startup determines which store is
    /// live, and either one is complete.
    pub fn install(&self, checkpoint: &Path, live: &StoreHome) -> io::Result<Arc<StoreHome>> {
        let number = live.number + 1;
        let path = self.store_path(number);
        self.env.destroy(&path).map_err(io::Error::other)?;
        self.env.install(checkpoint, &path).map_err(io::Error::other)?;
        let home = self.open_store(number)?;
        // If this fails, either store may be live after a restart, so both directories must remain.
        self.activate(number)?;
        live.retire();
        Ok(home)
    }

    fn open_store(&self, number: u64) -> io::Result<Arc<StoreHome>> {
        let dir = self.store_path(number);
        let store = self.env.open(&dir).map_err(io::Error::other)?;
        let env = self.env.clone();
        Ok(Arc::new(StoreHome { store: Some(store), env, dir, number, retired: AtomicBool::new(false) }))
    }

    fn store_path(&self, number: u64) -> PathBuf {
        self.root.join(format!("{STORE_PREFIX}{number}"))
    }

    pub(crate) fn active(&self) -> io::Result<Option<u64>> {
        let path = self.root.join(ACTIVE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        parse_active(&bytes).map(Some).ok_or_else(|| {
            let text = String::from_utf8_lossy(&bytes);
            let why = format!(
                "{} is damaged or from a newer version: it contains {text:?}; nothing was changed; {REPLACE_REPLICA}",
                path.display()
            );
            io::Error::new(io::ErrorKind::InvalidData, why)
        })
    }

    fn activate(&self, number: u64) -> io::Result<()> {
        let temp_path = self.root.join(format!("{ACTIVE}.new"));
        let mut file = File::create(&temp_path)?;
        file.write_all(render_active(number).as_bytes())?;
        file.sync_all()?;
        fs::rename(&temp_path, self.root.join(ACTIVE))?;
        File::open(&self.root)?.sync_all()
    }

    fn remove_leftovers(&self, live: u64) -> io::Result<()> {
        let snapshots = self.root.join(SNAPSHOTS);
        match fs::remove_dir_all(&snapshots) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir(&snapshots)?,
        }
        for number in self.stores()?.into_iter().filter(|number| *number != live) {
            self.env.destroy(&self.store_path(number)).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Lists the numbers of all stores in the directory, including partial ones.
    fn stores(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.root)? {
            let name = entry?.file_name();
            // A suffix marks the remains of an interrupted removal.
            let number = name.to_str().and_then(|name| name.strip_prefix(STORE_PREFIX)?.split('.').next());
            numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
        }
        Ok(numbers)
    }
}

/// Parses the store number from an `ACTIVE` file.
pub(crate) fn parse_active(bytes: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let number = text.strip_prefix(VERSION)?.strip_prefix(' ')?.split(' ').next()?.parse().ok()?;
    (text == render_active(number)).then_some(number)
}

/// Renders the contents of an `ACTIVE` file.
pub(crate) fn render_active(number: u64) -> String {
    let content = format!("{VERSION} {number}");
    let checksum = xxh3_64(content.as_bytes());
    format!("{content} {checksum:016x}\n")
}

#[cfg(test)]
mod tests {
    use drover_mvcc::StoreEnvOptions;
    use drover_subprocess::{FileCall, traced};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_bytes_of_active() {
        for (number, golden) in [
            (NONE, "1 0 4a083f0a36828e44\n"),
            (FIRST, "1 1 6b3259cebf5537e1\n"),
            (u64::MAX, "1 18446744073709551615 8d69d690c74817c0\n"),
        ] {
            assert_eq!(render_active(number), golden);
            assert_eq!(parse_active(golden.as_bytes()), Some(number));
        }
    }

    #[test]
    fn opening_first_syncs_the_directory_and_its_parent() {
        let open = |groups: &Path| {
            GroupDir::open(StoreEnv::new(StoreEnvOptions::default()).unwrap(), &groups.join("2")).unwrap();
        };
        traced(tempfile::tempdir().unwrap().path(), open, |calls| {
            assert_eq!(calls[..2], [(FileCall::Sync, "2".into()), (FileCall::Sync, PathBuf::new())]);
        });
    }

    #[test]
    fn malformed_active_files_are_rejected() {
        let newer = render_active(7).replacen('1', "2", 1);
        for text in ["", "\n", "7\n", "1 7\n", "1 7 0000000000000000\n", "1 seven 0\n", &newer] {
            assert_eq!(parse_active(text.as_bytes()), None, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn store_numbers_round_trip(number: u64) {
            prop_assert_eq!(parse_active(render_active(number).as_bytes()), Some(number));
        }

        #[test]
        fn a_corrupt_or_truncated_active_file_is_detected(number: u64, at: prop::sample::Index, bit in 0..8_u32) {
            let mut bytes = render_active(number).into_bytes();
            let at = at.index(bytes.len());
            prop_assert_eq!(parse_active(&bytes[..at]), None);
            bytes[at] ^= 1 << bit;
            prop_assert_eq!(parse_active(&bytes), None);
        }
    }
}
