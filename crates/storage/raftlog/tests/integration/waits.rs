//! Tests waiting for entries, and for the log to ask for a purge.

use std::time::Duration;

use drover_raftlog::LogOptions;
use drover_types::GroupId;
use openraft::storage::RaftLogStorage;

use crate::support::*;

#[tokio::test]
async fn a_reader_waits_until_a_later_entry_is_appended() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    let mut log = node.group(GroupId(2));
    let reader = log.get_log_reader().await;
    let waiting = tokio::spawn(async move { reader.wait_for_entry_after(1).await });
    append(&mut log, entries(1, 0..2)).await;
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished());
    append(&mut log, entries(1, 2..3)).await;
    waiting.await.unwrap();
    log.get_log_reader().await.wait_for_entry_after(1).await;
}

#[tokio::test]
async fn entries_that_are_held_for_a_replica_start_no_reclamation() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &LogOptions { file_bytes: 1 << 20, reclaim_bytes: 3 << 20, ..small() }).unwrap();
    let mut log = node.group(GroupId(2));
    let reader = log.get_log_reader().await;
    // The engine does not compress batches of this size.
    for (is_held, indexes, wait_ms) in [(true, 0..1_000, 200), (false, 1_000..1_300, 30_000)] {
        reader.set_held(is_held);
        for index in indexes {
            append(&mut log, vec![entry(1, index, 7_000)]).await;
        }
        let asked = tokio::time::timeout(Duration::from_millis(wait_ms), reader.wait_until_blocking_reclaim()).await;
        assert_eq!(asked.is_err(), is_held);
    }
}
