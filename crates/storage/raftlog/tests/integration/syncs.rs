//! Tests the order of writes, syncs and deletions that recovery from a power loss relies on.

use std::path::Path;

use drover_subprocess::{FileCall, traced};
use drover_types::GroupId;
use openraft::storage::RaftLogStorage;

use crate::support::*;

/// Writes until the engine has rewritten an idle group's entries, in several batches, and deleted old files.
#[tokio::main(flavor = "current_thread")]
async fn reclaim(dir: &Path) {
    let node = open(dir, &small()).unwrap();
    let mut idle = node.group(GroupId(1));
    let mut busy = node.group(GroupId(2));
    append(&mut idle, (0..3).map(|index| entry(1, index, 130 << 10)).collect()).await;
    let mut next = 0;
    while dir.join("log/0000000000000001.raftlog").exists() {
        append(&mut busy, entries(2, next..next + 50)).await;
        next += 50;
        busy.purge(log_id(2, next - 10)).await.unwrap();
        assert!(next < 1_000_000, "nothing is ever reclaimed");
    }
    node.close().unwrap();
}

#[test]
fn each_rewrite_is_synced_before_the_next() {
    traced(tempfile::tempdir().unwrap().path(), reclaim, |calls| {
        let rewrites = calls.iter().filter(|(_, path)| path.extension().is_some_and(|kind| kind == "rewrite"));
        let calls: Vec<_> = rewrites.map(|(call, _)| *call).collect();
        assert!(calls.iter().filter(|call| **call == FileCall::Write).count() > 3, "{calls:?}");
        assert!(!calls.windows(2).any(|pair| pair == [FileCall::Write; 2]), "{calls:?}");
    });
}

#[test]
fn each_deletion_is_synced_before_the_next() {
    traced(tempfile::tempdir().unwrap().path(), reclaim, |calls| {
        let after_deletions: Vec<_> = calls.split(|(call, _)| *call == FileCall::Remove).skip(1).collect();
        assert!(!after_deletions.is_empty());
        for calls in after_deletions {
            assert!(calls.contains(&(FileCall::Sync, "log".into())), "{calls:?}");
        }
    });
}

#[test]
fn opening_syncs_the_newest_files_and_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let options = small();
    open(dir.path(), &options).unwrap().close().unwrap();
    // Closing would sync too.
    let reopen = |dir: &Path| std::mem::forget(open(dir, &options).unwrap());
    traced(dir.path(), reopen, |calls| {
        for path in ["log/0000000000000001.raftlog", "log/0000000000000001.rewrite", "log", ""] {
            assert!(calls.contains(&(FileCall::Sync, path.into())), "{path}: {calls:?}");
        }
    });
}
