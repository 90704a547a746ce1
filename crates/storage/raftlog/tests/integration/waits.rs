//! Tests waiting for entries.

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
