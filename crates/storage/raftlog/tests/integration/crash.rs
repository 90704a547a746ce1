//! Tests that a crash at any time loses no acknowledged write.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use drover_raftlog::NodeLog;
use drover_types::GroupId;
use openraft::storage::RaftLogStorage;

use crate::support::*;

const G: GroupId = GroupId(3);
const CHILD_DIR: &str = "RAFTLOG_TEST_DIR";
const CHILD_GROUPS: u64 = 4;
const RETAINED_ENTRIES: u64 = 40;

/// Simulates a kill by opening a copy of the current files.
fn killed(dir: &tempfile::TempDir, node: NodeLog) -> (tempfile::TempDir, NodeLog) {
    let crash_image = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), crash_image.path());
    drop(node);
    let reopened = open(crash_image.path(), &small()).unwrap();
    (crash_image, reopened)
}

#[tokio::test]
async fn the_committed_id_of_an_idle_group_is_saved_with_the_writes_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    let mut log = node.group(G);
    append(&mut log, entries(1, 0..3)).await;
    log.save_committed(Some(log_id(1, 2))).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    append(&mut node.group(GroupId(4)), entries(1, 0..1)).await;
    let (_dir, node) = killed(&dir, node);
    assert_eq!(node.group(G).read_committed().await.unwrap(), Some(log_id(1, 2)));
}

#[tokio::test]
async fn truncation_survives_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    let mut log = node.group(G);
    append(&mut log, entries(1, 0..9)).await;
    log.truncate_after(Some(log_id(1, 4))).await.unwrap();
    wait_durable(&node).await;
    let (dir, node) = killed(&dir, node);
    let mut log = node.group(G);
    assert_eq!(ends(&mut log).await, (None, Some(log_id(1, 4))));
    append(&mut log, entries(2, 5..7)).await;
    let (_dir, node) = killed(&dir, node);
    let expected = [entries(1, 0..5), entries(2, 5..7)].concat();
    assert_eq!(read_all(&mut node.group(G)).await, expected);
}

#[tokio::test]
async fn a_log_truncated_to_nothing_stays_empty() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    let mut log = node.group(G);
    append(&mut log, entries(1, 0..9)).await;
    log.truncate_after(None).await.unwrap();
    wait_durable(&node).await;
    let (_dir, node) = killed(&dir, node);
    let mut log = node.group(G);
    assert_eq!(ends(&mut log).await, (None, None));
    assert_eq!(read_all(&mut log).await, []);
}

#[tokio::test]
async fn purge_survives_a_crash_and_allows_later_appends() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    let mut log = node.group(G);
    append(&mut log, entries(1, 0..9)).await;
    log.purge(log_id(1, 3)).await.unwrap();
    wait_durable(&node).await;
    let (dir, node) = killed(&dir, node);
    let mut log = node.group(G);
    assert_eq!(ends(&mut log).await, (Some(log_id(1, 3)), Some(log_id(1, 8))));
    assert_eq!(read_all(&mut log).await, entries(1, 4..9));
    // Simulate installing a snapshot that is ahead of the log.
    log.purge(log_id(4, 90)).await.unwrap();
    append(&mut log, entries(4, 91..93)).await;
    let (_dir, node) = killed(&dir, node);
    let mut log = node.group(G);
    assert_eq!(ends(&mut log).await, (Some(log_id(4, 90)), Some(log_id(4, 92))));
    assert_eq!(read_all(&mut log).await, entries(4, 91..93));
}

#[tokio::test]
async fn groups_in_one_store_are_isolated() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    for round in 0..5 {
        for group in 1..=50_u64 {
            let mut log = node.group(GroupId(group));
            log.append(entries(group, round * 3..round * 3 + 3), openraft::storage::IOFlushed::noop()).await.unwrap();
        }
    }
    wait_durable(&node).await;
    let (_dir, node) = killed(&dir, node);
    assert_eq!(node.groups().len(), 51, "50 groups plus the one used by wait_durable");
    for group in 1..=50_u64 {
        assert_eq!(read_all(&mut node.group(GroupId(group))).await, entries(group, 0..15));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_process_loses_no_acknowledged_writes() {
    if let Some(dir) = std::env::var_os(CHILD_DIR) {
        return write_until_killed(dir.as_ref()).await;
    }
    for reports in [40, 300] {
        let dir = tempfile::tempdir().unwrap();
        let reported = run_and_kill(dir.path(), reports);
        let node = open(dir.path(), &small()).unwrap();
        for (group, durable) in reported {
            let mut log = node.group(GroupId(group));
            let (purged, last) = ends(&mut log).await;
            let last = last.unwrap().index;
            assert!(last >= durable, "group {group} ends at {last}, {durable} was durable");
            let first = purged.map_or(0, |id| id.index + 1);
            assert!(first == 0 || first + RETAINED_ENTRIES <= last + 1, "group {group} starts at {first}");
            assert_eq!(read_all(&mut log).await, entries(1, first..last + 1));
            assert!(saved_vote(&mut log).await.unwrap().leader_id.term > durable);
        }
    }
}

/// Kills a writing child process after `reports` acknowledgements. Returns the last acknowledged index of each group.
fn run_and_kill(dir: &std::path::Path, reports: usize) -> BTreeMap<u64, u64> {
    let mut child = drover_subprocess::this_test().env(CHILD_DIR, dir).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut reported = BTreeMap::new();
    let mut count = 0;
    for line in lines {
        let line = line.unwrap();
        let Some(report) = line.strip_prefix("durable ") else { continue };
        let (group, index) = report.split_once(' ').unwrap();
        reported.insert(group.parse().unwrap(), index.parse().unwrap());
        count += 1;
        if count == reports {
            // SIGKILL.
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    assert_eq!(reported.len() as u64, CHILD_GROUPS);
    reported
}

async fn write_until_killed(dir: &std::path::Path) {
    let node = open(dir, &small()).unwrap();
    let writers: Vec<_> = (1..=CHILD_GROUPS)
        .map(|group| {
            let mut log = node.group(GroupId(group));
            tokio::spawn(async move {
                for index in 0..u64::MAX {
                    log.save_vote(&vote(index + 1, group)).await.unwrap();
                    append(&mut log, entries(1, index..index + 1)).await;
                    report(group, index);
                    if let Some(upto) = index.checked_sub(RETAINED_ENTRIES) {
                        log.purge(log_id(1, upto)).await.unwrap();
                    }
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
}

fn report(group: u64, index: u64) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "durable {group} {index}").unwrap();
    out.flush().unwrap();
}
