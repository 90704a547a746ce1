//! Tests a log that has grown past its usual size, because it was held for a replica.

use std::path::Path;
use std::time::{Duration, Instant};

use drover_raftlog::{GroupLog, LogOptions, NodeLog};
use drover_types::GroupId;
use openraft::storage::RaftLogStorage;

use crate::support::*;

const MIB: u64 = 1 << 20;

async fn open_held(dir: &Path) -> (NodeLog, GroupLog) {
    let options = LogOptions { file_bytes: MIB, reclaim_bytes: 2 * MIB, read_bytes: 1 << 20, ..small() };
    let node = open(dir, &options).unwrap();
    let mut log = node.group(GroupId(2));
    log.get_log_reader().await.set_held(true);
    (node, log)
}

/// Appends 150 entries per MiB. The engine does not compress batches of this size.
async fn fill(log: &mut GroupLog, indexes: std::ops::Range<u64>) {
    for index in indexes {
        append(log, vec![entry(1, index, 7_000)]).await;
    }
}

async fn until(is_done: impl Fn() -> bool, failure: &str) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(60), "{failure}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_restart_keeps_the_size_of_a_long_log() {
    let dir = tempfile::tempdir().unwrap();
    let (node, mut log) = open_held(dir.path()).await;
    fill(&mut log, 0..900).await;
    node.close().unwrap();
    let (_node, mut log) = open_held(dir.path()).await;
    fill(&mut log, 900..1_200).await;
    let reader = log.get_log_reader().await;
    until(|| reader.followed_by(5 * MIB) > 0, "the entries from before the restart do not count").await;
    assert!((300..=455).contains(&reader.followed_by(5 * MIB)), "{}", reader.followed_by(5 * MIB));
    assert!((900..=1_050).contains(&reader.followed_by(MIB)), "{}", reader.followed_by(MIB));
}

#[tokio::test]
#[ignore = "deep tier"]
async fn an_idle_node_frees_a_long_log_although_another_group_has_entries_in_its_first_file() {
    let dir = tempfile::tempdir().unwrap();
    let (node, mut log) = open_held(dir.path()).await;
    let mut other = node.group(GroupId(3));
    append(&mut other, entries(1, 0..100)).await;
    fill(&mut log, 0..900).await;
    let bytes = || node.files().iter().map(|file| file.bytes as u64).sum::<u64>();
    assert!(bytes() > 5 * MIB);
    log.get_log_reader().await.set_held(false);
    log.purge(log_id(1, 890)).await.unwrap();
    until(|| bytes() <= 4 * MIB, "the files were not freed").await;
    assert_eq!(read_all(&mut other).await, entries(1, 0..100));
}
