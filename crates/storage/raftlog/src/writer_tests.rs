//! Tests the writer's guarantees with engine hooks that can block, record and fail writes.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use drover_rafttypes::{Entry, LogId, Payload, TypeConfig, Vote, decode_log_id};
use drover_types::GroupId;
use drover_wire::proto::storage::v1 as pb;
use futures::FutureExt;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::OneshotReceiverOf;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::engine::Change;
use crate::error::{LogError, Place};
use crate::gate::{Closed, FsyncGate, Hooks, open_hooked};
use crate::group_log::GroupLog;
use crate::node_log::NodeLog;
use crate::options::LogOptions;

const G: GroupId = GroupId(1);

#[derive(Default)]
struct Control {
    gate: Arc<FsyncGate>,
    failure: Mutex<Option<LogError>>,
    batches: Mutex<Vec<Vec<(GroupId, Change)>>>,
    /// Holding this lock blocks reclamation.
    reclaiming: tokio::sync::Mutex<()>,
}

impl Control {
    fn fail_with(&self, error: io::Error) {
        *self.failure.lock() = Some(LogError::io(Place::default(), "write", error));
    }

    /// Describes the changes in each batch.
    fn written(&self) -> Vec<Vec<String>> {
        let name = |(group, change): &(GroupId, Change)| match change {
            Change::Append(records) => format!("{group}: append {}", records.len()),
            Change::Purge { through } => format!("{group}: purge {through}"),
            Change::Window(window) => format!("{group}: committed {:?}", window.committed.map(|id| id.index)),
            Change::Vote(vote) => format!("{group}: vote {}", vote.leader_id.term),
            Change::Remove => format!("{group}: remove"),
        };
        self.batches.lock().iter().map(|batch| batch.iter().map(name).collect()).collect()
    }
}

impl Hooks for Control {
    fn before_write(&self, changes: &[(GroupId, Change)]) -> Result<(), LogError> {
        self.batches.lock().push(changes.to_vec());
        self.gate.before_write(changes)?;
        self.failure.lock().clone().map_or(Ok(()), Err)
    }

    fn before_reclaim(&self) {
        drop(self.reclaiming.blocking_lock());
    }
}

fn open(dir: &Path, options: LogOptions) -> (NodeLog, Arc<Control>) {
    let control = Arc::new(Control::default());
    (open_hooked(&dir.join("log"), options, Arc::clone(&control)).unwrap(), control)
}

/// Opens a log in a new directory.
fn create(options: LogOptions) -> (TempDir, NodeLog, Arc<Control>) {
    let dir = tempfile::tempdir().unwrap();
    let (node, control) = open(dir.path(), options);
    (dir, node, control)
}

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    decode_log_id(&pb::LogId { term, index })
}

pub(crate) fn blank(index: u64) -> Entry {
    Entry { log_id: log_id(1, index), payload: Payload::Blank }
}

fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: 1 }, committed: false }
}

async fn append(log: &mut GroupLog, index: u64) -> OneshotReceiverOf<TypeConfig, Result<(), io::Error>> {
    let (tx, rx) = TypeConfig::oneshot();
    log.append([blank(index)], IOFlushed::signal(tx)).await.unwrap();
    rx
}

/// Blocks the writer in the middle of a write for an unrelated group.
async fn block_writer(node: &NodeLog, control: &Control) -> Closed {
    let holding = control.gate.close();
    drop(append(&mut node.group(GroupId(99)), 0).await);
    control.gate.wait_for_batch().await;
    holding
}

fn cause(error: io::Error) -> LogError {
    *error.into_inner().unwrap().downcast::<LogError>().unwrap()
}

#[tokio::test]
async fn entries_are_readable_immediately_and_acknowledged_when_durable() {
    let (_dir, node, control) = create(LogOptions::default());
    let held = block_writer(&node, &control).await;
    let mut log = node.group(G);
    let mut flushed = append(&mut log, 0).await;
    assert_eq!(log.get_log_reader().await.try_get_log_entries(..).await.unwrap(), [blank(0)]);
    assert!((&mut flushed).now_or_never().is_none(), "reported durable before it was written");
    drop(held);
    flushed.await.unwrap().unwrap();
}

#[tokio::test]
async fn append_is_not_acknowledged_during_its_write() {
    let (_dir, node, control) = create(LogOptions::default());
    let holding = control.gate.close();
    let mut log = node.group(G);
    let mut flushed = append(&mut log, 0).await;
    control.gate.wait_for_batch().await;
    assert!((&mut flushed).now_or_never().is_none(), "reported durable before the fsync");
    drop(holding);
    flushed.await.unwrap().unwrap();
}

#[tokio::test]
async fn truncation_returns_only_when_durable() {
    let (_dir, node, control) = create(LogOptions::default());
    let mut log = node.group(G);
    for index in 0..2 {
        append(&mut log, index).await.await.unwrap().unwrap();
    }
    let held = block_writer(&node, &control).await;
    let mut truncating = Box::pin(log.truncate_after(Some(log_id(1, 0))));
    assert!((&mut truncating).now_or_never().is_none(), "the truncation returned before it was durable");
    drop(held);
    truncating.await.unwrap();
}

#[tokio::test]
async fn appends_queued_during_a_write_share_the_next_fsync() {
    let (_dir, node, control) = create(LogOptions::default());
    let held = block_writer(&node, &control).await;
    let mut flushed = Vec::new();
    for group in 1..=20 {
        flushed.push(append(&mut node.group(GroupId(group)), 0).await);
    }
    drop(held);
    for flushed in flushed {
        flushed.await.unwrap().unwrap();
    }
    let stats = node.stats();
    assert_eq!((stats.fsyncs, stats.appends), (2, 21));
}

#[tokio::test]
async fn votes_and_entries_are_written_in_submission_order() {
    let (_dir, node, control) = create(LogOptions::default());
    let held = block_writer(&node, &control).await;
    let mut log = node.group(G);
    let first = append(&mut log, 0).await;
    let mut voter = node.group(G);
    let voting = tokio::spawn(async move { voter.save_vote(&vote(5)).await });
    tokio::task::yield_now().await;
    let second = append(&mut log, 1).await;
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), None, "a vote is seen once it is durable");
    drop(held);
    voting.await.unwrap().unwrap();
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), Some(vote(5)));
    assert_eq!(control.written()[1], ["1: append 1", "1: vote 5", "1: append 1", "1: committed None"]);
}

#[tokio::test]
async fn a_full_queue_makes_append_wait() {
    let (_dir, node, control) = create(LogOptions { queue_bytes: 10, ..LogOptions::default() });
    let held = block_writer(&node, &control).await;
    let mut log = node.group(G);
    let mut waiting = Box::pin(append(&mut log, 0));
    assert!((&mut waiting).now_or_never().is_none());
    assert!(node.queued_bytes() > 0);
    drop(held);
    waiting.await.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_append_larger_than_the_queue_is_written_alone() {
    let (_dir, node, _) = create(LogOptions { queue_bytes: 1, batch_bytes: 1, ..LogOptions::default() });
    node.group(G).blocking_append((0..9).map(blank)).await.unwrap();
    assert_eq!(node.stats().entries, 9);
}

#[tokio::test]
async fn committed_id_is_written_once_the_log_contains_it() {
    let (_dir, node, control) = create(LogOptions { batch_bytes: 1, ..LogOptions::default() });
    let held = block_writer(&node, &control).await;
    let mut log = node.group(G);
    let flushed = [append(&mut log, 0).await, append(&mut log, 1).await, append(&mut log, 2).await];
    log.save_committed(Some(log_id(1, 1))).await.unwrap();
    drop(held);
    for flushed in flushed {
        flushed.await.unwrap().unwrap();
    }
    assert_eq!(
        control.written()[1..],
        [
            ["1: append 1", "1: committed None"],
            ["1: append 1", "1: committed Some(1)"],
            ["1: append 1", "1: committed Some(1)"]
        ]
    );
}

#[tokio::test]
async fn append_with_a_gap_is_rejected_and_changes_nothing() {
    let (_dir, node, _) = create(LogOptions::default());
    let mut log = node.group(G);
    append(&mut log, 4).await.await.unwrap().unwrap();
    let error = log.append([blank(6)], IOFlushed::noop()).await.unwrap_err();
    std::assert_matches!(cause(error), LogError::Hole { expected: 5, got: 6, .. });
    let error = log.append([blank(5), blank(7)], IOFlushed::noop()).await.unwrap_err();
    std::assert_matches!(cause(error), LogError::Hole { expected: 6, got: 7, .. });
    append(&mut log, 5).await.await.unwrap().unwrap();
    assert_eq!(log.get_log_reader().await.try_get_log_entries(..).await.unwrap(), [blank(4), blank(5)]);
}

#[tokio::test]
async fn failed_write_stops_the_store_and_preserves_durable_data() {
    for (failure, kind) in [
        (io::Error::from(io::ErrorKind::StorageFull), io::ErrorKind::StorageFull),
        (io::Error::other("fsync failed"), io::ErrorKind::Other),
    ] {
        let (dir, node, control) = create(LogOptions { batch_bytes: 1, ..LogOptions::default() });
        let mut log = node.group(G);
        append(&mut log, 0).await.await.unwrap().unwrap();
        log.save_vote(&vote(3)).await.unwrap();
        let held = control.gate.close();
        control.fail_with(failure);
        let writing = append(&mut log, 1).await;
        let queued = append(&mut log, 2).await;
        drop(held);
        let error = writing.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), kind);
        assert!(error.to_string().contains("log of group 1"), "{error}");
        std::assert_matches!(cause(queued.await.unwrap().unwrap_err()), LogError::Stopped(_));

        std::assert_matches!(cause(log.save_vote(&vote(4)).await.unwrap_err()), LogError::Stopped(_));
        std::assert_matches!(cause(log.get_log_state().await.unwrap_err()), LogError::Stopped(_));
        std::assert_matches!(cause(log.append([blank(3)], IOFlushed::noop()).await.unwrap_err()), LogError::Stopped(_));
        assert!(node.failure().is_some());
        assert!(node.close().is_err());
        drop(log);

        let (node, _) = open(dir.path(), LogOptions::default());
        let mut log = node.group(G);
        assert_eq!(log.get_log_reader().await.try_get_log_entries(..).await.unwrap(), [blank(0)]);
        assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), Some(vote(3)));
    }
}

#[tokio::test]
async fn removing_a_group_invalidates_its_handles_and_resets_its_log() {
    let (_dir, node, _) = create(LogOptions::default());
    let mut old = node.group(G);
    append(&mut old, 0).await.await.unwrap().unwrap();
    old.save_vote(&vote(3)).await.unwrap();
    node.remove_group(G).await.unwrap();
    assert_eq!(node.groups(), []);
    std::assert_matches!(cause(old.save_vote(&vote(4)).await.unwrap_err()), LogError::Removed(G));
    let mut new = node.group(G);
    assert_eq!(new.get_log_reader().await.read_vote().await.unwrap(), None);
    append(&mut new, 7).await.await.unwrap().unwrap();
    assert_eq!(new.get_log_reader().await.try_get_log_entries(..).await.unwrap(), [blank(7)]);
}

#[tokio::test]
async fn closing_drains_the_queue_and_rejects_later_writes() {
    let (_dir, node, _) = create(LogOptions::default());
    let mut log = node.group(G);
    let flushed = append(&mut log, 0).await;
    node.close().unwrap();
    flushed.await.unwrap().unwrap();
    std::assert_matches!(cause(log.save_vote(&vote(4)).await.unwrap_err()), LogError::Closed);
}

#[tokio::test]
async fn closed_log_can_be_reopened_while_an_old_handle_exists() {
    let (dir, node, _) = create(LogOptions::default());
    let mut log = node.group(G);
    log.blocking_append([blank(0)]).await.unwrap();
    let mut left = log.get_log_reader().await;
    left.evict(0);
    node.close().unwrap();
    let (node, _) = open(dir.path(), LogOptions::default());
    assert_eq!(node.group(G).get_log_reader().await.try_get_log_entries(..).await.unwrap(), [blank(0)]);
    std::assert_matches!(cause(left.try_get_log_entries(..).await.unwrap_err()), LogError::Closed);
}

#[tokio::test]
async fn bounded_read_returns_nothing_if_its_start_was_purged() {
    let (_dir, node, _) = create(LogOptions { read_bytes: 1, ..LogOptions::default() });
    let mut log = node.group(G);
    log.blocking_append((0..5).map(blank)).await.unwrap();
    let mut reader = log.get_log_reader().await;
    assert_eq!(reader.limited_get_log_entries(1, 5).await.unwrap(), [blank(1)]);
    log.purge(log_id(1, 2)).await.unwrap();
    assert_eq!(reader.limited_get_log_entries(1, 5).await.unwrap(), []);
    assert_eq!(reader.try_get_log_entries(1..5).await.unwrap(), [blank(3), blank(4)]);
}

#[tokio::test]
async fn purged_files_are_reclaimed_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let options = LogOptions { file_bytes: 8 << 10, reclaim_bytes: 16 << 10, ..LogOptions::default() };
    let node = NodeLog::open(&dir.path().join("log"), options).unwrap();
    let files = || {
        let names = std::fs::read_dir(dir.path().join("log")).unwrap().map(|file| file.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".raftlog")).count()
    };
    let mut log = node.group(G);
    let mut next = 0;
    while files() < 6 {
        log.blocking_append((next..next + 50).map(blank)).await.unwrap();
        next += 50;
    }
    log.purge(log_id(1, next - 1)).await.unwrap();
    until(|| files() <= 2, "the files were not reclaimed").await;
}

#[tokio::test]
async fn is_reclaiming_is_true_only_during_reclamation() {
    let (_dir, node, control) = create(LogOptions { file_bytes: 8 << 10, ..LogOptions::default() });
    let mut log = node.group(G);
    let reader = log.get_log_reader().await;
    assert!(!reader.is_reclaiming());
    let held = control.reclaiming.lock().await;
    let mut next = 0;
    while node.stats().written_bytes < 8 << 10 {
        log.blocking_append((next..next + 50).map(blank)).await.unwrap();
        next += 50;
    }
    until(|| reader.is_reclaiming(), "reclamation was never reported").await;
    drop(held);
    until(|| !reader.is_reclaiming(), "reclamation is still reported").await;
}

async fn until(condition: impl Fn() -> bool, message: &str) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.expect(message);
}
