//! Corrupts a node's files amid other faults. The node must detect the corruption, and the harness then replaces it as an
//! operator would. In `bad_disk`, the cluster heals by itself.
//!
//! At startup, a node reads only the indexes of older Raft log files. Their entries wait for the next verification,
//! which other faults can delay. If the node reports nothing about those, the action counts as skipped.

use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;

use super::{Attempt, Fault, HealMarker, NOT_REPLACED, Nemesis, Outcome, Undo};
use crate::cluster::{Cluster, READY_TIMEOUT, State};

/// How long a node may take to detect corruption.
const DETECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait when detection is optional.
const OPTIONAL_DETECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The sizes of a Raft log file's header and of each batch header (crates/storage/raftlog/src/engine/torn.rs).
const LOG_HEAD: usize = 69;
const BATCH_HEAD: usize = 16;
/// The directories whose files a node may never read again.
const UNUSED_DIRS: [&str; 4] = ["tables", "links", "snapshots", "untrusted"];

/// A way to corrupt a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Corruption {
    /// Flip the bits of a few bytes.
    Flip,
    /// Truncate the second half.
    Cut,
    /// Flip bits in the batch indexes of a log file.
    FlipIndex,
    /// Flip bits in log entries that may never be read again.
    FlipEntries,
}

/// Chooses a file and how to corrupt it, or `None` if no file is suitable. `tables` and `logs` list files with their
/// written length, oldest first.
fn choose(tables: &[(PathBuf, u64)], logs: &[(PathBuf, u64)], rng: &mut StdRng) -> Option<(PathBuf, Corruption)> {
    let largest = tables.iter().max_by_key(|(_, bytes)| bytes).map(|(path, _)| path.clone());
    let mut all: Vec<(PathBuf, Corruption)> = Vec::new();
    all.extend(largest.into_iter().flat_map(|path| [(path.clone(), Corruption::Flip), (path, Corruption::Cut)]));
    if let Some(((newest, bytes), older)) = logs.split_last() {
        // The node reads the whole newest file at startup, but a truncated tail could be due to a crash.
        all.extend((*bytes > 4096).then(|| (newest.clone(), Corruption::Flip)));
        let corruptions = [Corruption::Cut, Corruption::FlipIndex, Corruption::FlipEntries];
        all.extend(older.iter().flat_map(|(path, _)| corruptions.map(|corrupt| (path.clone(), corrupt))));
    }
    all.choose(rng).cloned()
}

/// Returns a file's length without trailing zeros. A log ends in preallocated space that is never read.
fn written(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Recursively lists the files with `suffix` and their written lengths, oldest first.
pub(super) fn files(directory: &Path, suffix: &str) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            if !UNUSED_DIRS.iter().any(|name| path.ends_with(name)) {
                found.extend(files(&path, suffix));
            }
        } else if path.to_string_lossy().ends_with(suffix) {
            let bytes = std::fs::read(&path).map_or(0, |bytes| written(&bytes) as u64);
            found.push((path, bytes));
        }
    }
    found.sort();
    found
}

/// Returns the byte ranges of each batch's entries and index.
fn batches(bytes: &[u8]) -> Vec<(Range<usize>, Range<usize>)> {
    let number = |at: usize| Some(u64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let mut found = Vec::new();
    let mut at = LOG_HEAD;
    while let (Some(length), Some(index)) = (number(at).map(|head| head >> 8), number(at + 8)) {
        let (Ok(length), Ok(index)) = (usize::try_from(length), usize::try_from(index)) else { break };
        if index < BATCH_HEAD || index >= length || at + length > bytes.len() {
            break;
        }
        found.push((at + BATCH_HEAD..at + index, at + index..at + length));
        at += length;
    }
    found
}

/// Returns the offsets of the bytes to flip.
fn flipped(bytes: &[u8], how: Corruption) -> Vec<usize> {
    // Avoid the tail, which a crash may truncate.
    let apart = |count: usize| [count / 4, count / 3, count / 2];
    let middle = |range: &Range<usize>| range.start + range.len() / 2;
    match how {
        Corruption::Cut => Vec::new(),
        Corruption::Flip => apart(written(bytes)).to_vec(),
        Corruption::FlipIndex | Corruption::FlipEntries => {
            let pick = |(entries, index)| if how == Corruption::FlipIndex { index } else { entries };
            let ranges: Vec<Range<usize>> =
                batches(bytes).into_iter().map(pick).filter(|range: &Range<usize>| !range.is_empty()).collect();
            apart(ranges.len()).iter().filter_map(|at| ranges.get(*at)).map(middle).collect()
        }
    }
}

/// Corrupts a file and returns the flipped offsets.
fn corrupt(path: &Path, how: Corruption) -> Result<Vec<usize>> {
    let bytes = std::fs::read(path)?;
    let at = flipped(&bytes, how);
    // Write in place, which works on a full disk, and sync, so that a power failure does not undo it.
    let file = std::fs::File::options().write(true).open(path).with_context(|| path.display().to_string())?;
    for at in &at {
        file.write_all_at(&[!bytes[*at]], *at as u64)?;
    }
    if how == Corruption::Cut {
        file.set_len(written(&bytes) as u64 / 2)?;
    }
    file.sync_all()?;
    Ok(at)
}

impl Nemesis {
    /// Corrupts a file while its node is down, waits for the node to detect it, and replaces the node.
    pub(super) async fn damage(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some(node) = self.choose_one(rng).await else { return Ok(Attempt::skipped("no such node")) };
        if !self.cluster.hold(node)? {
            return Ok(Attempt::skipped("the node is already being replaced"));
        }
        let directory = self.cluster.data_dir(node);
        let chosen = choose(&files(&directory, ".sst"), &files(&directory, ".raftlog"), rng);
        let name =
            chosen.as_ref().and_then(|(path, _)| path.file_name()).unwrap_or_default().to_string_lossy().into_owned();
        let done = chosen.as_ref().map_or(Ok(Vec::new()), |(path, how)| {
            self.mark_disk_fault(node, Fault::Damage, Some(&name))?;
            corrupt(path, *how)
        });
        let since = self.cluster.log_len(node);
        self.cluster.release(node);
        self.cluster.start_node(node)?;
        let at = done?;
        let Some((path, how)) = chosen else { return Ok(Attempt::skipped("the node has written no file yet")) };
        let is_needed = how != Corruption::FlipEntries;
        let until = Instant::now() + if is_needed { DETECT_TIMEOUT } else { OPTIONAL_DETECT_TIMEOUT };
        let noticed = loop {
            let logged = self.cluster.log_since(node, since);
            let line = logged.lines().find(|line| line.contains(&name)).map(str::to_owned);
            if line.is_some() || Instant::now() > until {
                break line;
            }
            // Tables are read on demand. A digest reads all of them.
            for group in Cluster::groups() {
                let _ = self.client.compare_digests(group).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let ended = self.cluster.state(node) == State::Down;
        // A file that was deleted unread was obsolete.
        let is_needed = is_needed && path.exists();
        // A power failure reserves the node briefly. Leaving it unreplaced would let the next action corrupt a second copy.
        let hold = async || self.cluster.hold(node)?.then_some(()).context("another fault has reserved it");
        self.until(READY_TIMEOUT, "the node was not stopped", hold).await?;
        self.cluster.excuse_exit(node, &name);
        // Later log lines come from the replacement node.
        self.cluster.note(node, &HealMarker { fault: Some(Fault::Damage) }.line())?;
        let outcome = match (&noticed, is_needed) {
            (Some(_), _) => Outcome::Installed,
            (None, true) => Outcome::Unclear,
            // Corruption that was never read does not count as a fault.
            (None, false) => Outcome::Skipped,
        };
        let mut what = json!({
            "node": node, "file": name, "how": format!("{how:?}"), "bytes": at, "needed": is_needed,
            "noticed": noticed, "node_ended": ended,
        });
        match self.replace_node(node).await {
            Ok(replaced) => what["replaced"] = replaced,
            Err(why) => what[NOT_REPLACED] = format!("{why:#}").into(),
        }
        Ok(Attempt { outcome, what, undo: Undo::Nothing })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn only_older_log_files_are_truncated() {
        let mut rng = StdRng::seed_from_u64(1);
        let file = |name: &str, bytes| (PathBuf::from(name), bytes);
        assert_eq!(choose(&[], &[], &mut rng), None);
        assert_eq!(choose(&[], &[file("1.raftlog", 100)], &mut rng), None, "the newest log holds next to nothing");
        let tables = [file("1.sst", 5), file("2.sst", 9)];
        let logs = [file("1.raftlog", 9000), file("2.raftlog", 9000)];
        let seen: BTreeSet<_> = (0..300)
            .filter_map(|_| choose(&tables, &logs, &mut rng))
            .map(|(path, how)| format!("{how:?} {}", path.display()))
            .collect();
        let expect = [
            "Cut 1.raftlog",
            "Cut 2.sst",
            "Flip 2.raftlog",
            "Flip 2.sst",
            "FlipEntries 1.raftlog",
            "FlipIndex 1.raftlog",
        ];
        assert_eq!(seen.into_iter().collect::<Vec<_>>(), expect);
    }

    #[test]
    fn corruption_changes_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1.sst");
        // The second half is preallocated space.
        std::fs::write(&path, [[7; 100], [0; 100]].concat()).unwrap();
        assert_eq!(corrupt(&path, Corruption::Flip).unwrap(), [25, 33, 50]);
        assert_eq!(std::fs::read(&path).unwrap()[..100].iter().filter(|byte| **byte != 7).count(), 3);
        corrupt(&path, Corruption::Cut).unwrap();
        assert_eq!(files(dir.path(), ".sst"), [(path, 50)]);
    }

    #[test]
    fn log_entries_and_indexes_are_corrupted_separately() {
        let batch = |entries: usize, index: usize| {
            let length = (BATCH_HEAD + entries + index) as u64;
            let head = [(length << 8).to_be_bytes(), ((BATCH_HEAD + entries) as u64).to_be_bytes()].concat();
            [head, vec![1; entries], vec![2; index]].concat()
        };
        let file = [vec![9; LOG_HEAD], batch(30, 10), batch(0, 8), batch(40, 6), vec![0; 50]].concat();
        let lengths: Vec<_> = batches(&file).into_iter().map(|(entries, index)| (entries.len(), index.len())).collect();
        assert_eq!(lengths, [(30, 10), (0, 8), (40, 6)]);
        let hit = |how| flipped(&file, how).into_iter().map(|at| file[at]).collect::<Vec<_>>();
        assert_eq!((hit(Corruption::FlipEntries), hit(Corruption::FlipIndex)), (vec![1, 1, 1], vec![2, 2, 2]));
    }
}
