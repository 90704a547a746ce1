//! Tests the entries that openraft reads ahead of apply.

use drover_rafttypes::{CommandBytes, Entry, Payload};
use drover_types::GroupId;
use futures::TryStreamExt;
use openraft::storage::{RaftLogReader, RaftLogStorage};

use crate::support::*;

#[tokio::test]
async fn only_the_stream_for_apply_omits_large_commands() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &small()).unwrap();
    let mut log = node.group(GroupId(2));
    let mut expected = vec![entry(1, 0, 64), entry(1, 1, 1 << 20), entry(1, 2, 16 << 10)];
    append(&mut log, expected.clone()).await;
    log.omit_large_commands();
    assert_eq!(read_all(&mut log).await, expected);
    let mut reader = log.get_log_reader().await;
    assert_eq!(reader.limited_get_log_entries(1, 2).await.unwrap(), expected[1..2]);
    expected[1].payload = Payload::Normal(CommandBytes("".into()));
    assert_eq!(reader.entries_stream(0..3).await.try_collect::<Vec<Entry>>().await.unwrap(), expected);
}
