//! The ways in which a bad disk harms a node's files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::nemesis::damage::files;

/// A smaller file is mostly headers and padding, which no checksum covers.
const MIN_BYTES: u64 = 512;

/// One case of the `bad-disk` fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// A file changes under the running node.
    Running(Change, FileKind),
    /// A file changes while the node is down.
    Stopped(Change, FileKind),
    /// The whole data directory is restored from an older copy.
    OldImage,
}

/// What happens to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// One bit flips.
    Flip,
    /// The second half is lost.
    Truncate,
    /// The file is deleted.
    Delete,
}

/// The kinds of file that a node needs for as long as it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    /// A table of a replica's store.
    Table,
    /// The list of a store's tables.
    Manifest,
    /// A file of the Raft log.
    Log,
}

impl Harm {
    /// Returns the cases that a run must cover.
    pub fn all() -> Vec<Harm> {
        let mut all = vec![
            Harm::OldImage,
            Harm::Running(Change::Flip, FileKind::Manifest),
            Harm::Stopped(Change::Truncate, FileKind::Manifest),
        ];
        for change in [Change::Flip, Change::Truncate, Change::Delete] {
            for kind in [FileKind::Table, FileKind::Log] {
                all.extend([Harm::Running(change, kind), Harm::Stopped(change, kind)]);
            }
        }
        all
    }

    /// Returns its name in the history.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// Whether the node must give up all of its replicas, and not just one.
    pub(super) fn loses_log(self) -> bool {
        matches!(self, Harm::OldImage | Harm::Running(_, FileKind::Log) | Harm::Stopped(_, FileKind::Log))
    }
}

impl FileKind {
    /// Chooses a file in a data directory, and returns it with its written length.
    pub(super) fn choose(self, data: &Path, group: u64, rng: &mut StdRng) -> Option<(PathBuf, u64)> {
        let replica = data.join(format!("groups/{group}"));
        let mut found = match self {
            FileKind::Table => files(&replica, ".sst"),
            FileKind::Manifest => files(&replica, ""),
            FileKind::Log => files(&data.join("raftlog"), ".raftlog"),
        };
        found.retain(|(path, _)| self != FileKind::Manifest || path.to_string_lossy().contains("/MANIFEST-"));
        found.retain(|(_, bytes)| *bytes >= MIN_BYTES);
        found.choose(rng).cloned()
    }
}

impl Change {
    /// Changes a file in place, so that a process that has it open sees the change. Returns the affected offset.
    pub(super) fn apply(self, path: &Path, written: u64, rng: &mut StdRng) -> io::Result<u64> {
        let file = File::options().read(true).write(true).open(path)?;
        match self {
            Change::Flip => {
                // Damage to the tail of a log looks like a crash.
                let at = rng.random_range(written / 4..written / 2);
                let mut byte = [0_u8];
                file.read_exact_at(&mut byte, at)?;
                let bit: u32 = rng.random_range(0..8);
                file.write_all_at(&[byte[0] ^ (1 << bit)], at).map(|()| at)
            }
            Change::Truncate => file.set_len(written / 2).map(|()| written / 2),
            Change::Delete => fs::remove_file(path).map(|()| 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_a_live_file_is_flipped_truncated_and_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let mut rng = StdRng::seed_from_u64(1);
        let paths =
            ["store-1/7.sst", "snapshots/1/7.sst", "tables/a.sst"].map(|name| dir.path().join("groups/2").join(name));
        for path in &paths {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, [0xff; 2_000]).unwrap();
        }
        let mut after = |change: Change| {
            let (path, written) = FileKind::Table.choose(dir.path(), 2, &mut rng).unwrap();
            change.apply(&path, written, &mut rng).unwrap();
            fs::read(&paths[0])
                .ok()
                .map(|bytes| (bytes.len(), bytes.iter().map(|byte| byte.count_zeros()).sum::<u32>()))
        };
        assert_eq!(after(Change::Flip), Some((2_000, 1)));
        assert_eq!(after(Change::Truncate), Some((1_000, 1)));
        assert_eq!(after(Change::Delete), None);
        assert_eq!(FileKind::Table.choose(dir.path(), 2, &mut rng), None);
    }
}
