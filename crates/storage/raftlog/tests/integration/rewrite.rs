//! Tests the replacement of an open log's files.

use std::fs;
use std::path::Path;

use drover_raftlog::{LogDir, LogError, LogOptions, NodeLog};
use drover_types::GroupId;
use openraft::storage::RaftLogStorage;

use crate::support::*;

fn options() -> LogOptions {
    LogOptions { reclaim_bytes: 1 << 30, ..small() }
}

/// Group 1 has entries in several files, and group 2 only a vote.
async fn filled(dir: &Path) -> NodeLog {
    let node = open(dir, &options()).unwrap();
    for (group, voted_for) in [(1, 2), (2, 3)] {
        node.group(GroupId(group)).save_vote(&vote(4, voted_for)).await.unwrap();
    }
    for start in (0..400).step_by(20) {
        append(&mut node.group(GroupId(1)), entries(1, start..start + 20)).await;
    }
    node
}

async fn assert_holds(node: &NodeLog, range: std::ops::Range<u64>) {
    assert_eq!(read_all(&mut node.group(GroupId(1))).await, entries(1, range));
    for (group, voted_for) in [(1, 2), (2, 3)] {
        assert_eq!(saved_vote(&mut node.group(GroupId(group))).await, Some(vote(4, voted_for)));
    }
}

#[tokio::test]
async fn a_rewrite_removes_damage_once_its_entries_are_purged() {
    let dir = tempfile::tempdir().unwrap();
    let node = filled(dir.path()).await;
    let oldest = node.files().remove(0);
    let mut bytes = fs::read(&oldest.path).unwrap();
    bytes[oldest.bytes / 2] ^= 1;
    fs::write(&oldest.path, bytes).unwrap();
    let before = files(dir.path());
    std::assert_matches!(node.rewrite(), Err(LogError::Corrupt { .. }));
    assert!(files(dir.path()) == before && !node.has_stopped());

    node.group(GroupId(1)).purge(log_id(1, 199)).await.unwrap();
    wait_durable(&node).await;
    node.rewrite().unwrap();
    append(&mut node.group(GroupId(1)), entries(1, 400..410)).await;
    assert_holds(&node, 200..410).await;
    node.close().unwrap();
    assert_holds(&open(dir.path(), &options()).unwrap(), 200..410).await;
}

/// The old log has all entries, and the copy only the later ones.
#[tokio::test]
async fn a_start_chooses_the_copy_exactly_if_the_old_mark_is_gone() {
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let node = filled(new.path()).await;
    copy_dir(new.path(), old.path());
    node.group(GroupId(1)).purge(log_id(1, 199)).await.unwrap();
    wait_durable(&node).await;
    node.rewrite().unwrap();
    node.close().unwrap();
    for (stage, is_committed) in [("partial", false), ("complete", false), ("moving", false), ("complete", true)] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let copy = dir.path().join(format!("log/rewrite.{stage}"));
        copy_dir(old.path(), dir.path());
        copy_dir(&new.path().join("log"), &copy);
        if is_committed {
            fs::remove_file(log.join("DURABLE")).unwrap();
        }
        assert_eq!(NodeLog::inspect(&log).unwrap(), LogDir::Used);
        assert_holds(&open(dir.path(), &options()).unwrap(), if is_committed { 200..400 } else { 0..400 }).await;
        assert!(!copy.exists(), "{stage}");
    }
}

#[tokio::test]
async fn a_log_creates_no_file_in_a_directory_that_has_taken_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let node = filled(dir.path()).await;
    let log = dir.path().join("log");
    let away = dir.path().join("away");
    fs::rename(&log, &away).unwrap();
    fs::create_dir(&log).unwrap();
    assert!(node.check_directory().is_err() && node.rewrite().is_err());
    let mut group = node.group(GroupId(1));
    let appending = async {
        for start in (400..800).step_by(20) {
            append(&mut group, entries(1, start..start + 20)).await;
        }
    };
    let returning = async {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        // This fails unless the other directory is still empty.
        fs::rename(&away, &log).unwrap();
    };
    tokio::join!(appending, returning);
    node.close().unwrap();
    assert_holds(&open(dir.path(), &options()).unwrap(), 0..800).await;
}
