//! What a leader does without being asked.

use std::path::Path;
use std::time::{Duration, Instant};

use drover_fsm::moving::MoveStep;
use drover_fsm::{GroupState, MoveCommand};
use drover_hlc::{PhysicalMs, Timestamp};
use drover_keys::{End, GroupId, Interval, JobEpoch, JobId, LogicalKey};
use drover_kv::WriteKind;
use drover_mvcc::{GcRule, GcRules};
use drover_raftgroup::{Group, GroupOptions};
use drover_raftlog::{LogOptions, NodeLog};
use drover_rafttypes::{CommandBytes, Entry, LogId, Payload};
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use crate::support::cluster::{Cluster, patient};
use crate::support::{Fixture, soon};

/// A replica that looks after its duties all the time.
async fn busy(dir: &Path, retention: Duration) -> Fixture {
    let housekeeping_interval = Duration::from_millis(5);
    let options = GroupOptions { retention, housekeeping_interval, ..GroupOptions::default() };
    Fixture::with(dir, options).await
}

/// The last entry that is gone from the log of a replica.
fn purged(group: &Group) -> u64 {
    group.raft().metrics().borrow_watched().purged.map_or(0, |log_id| log_id.index)
}

impl Fixture {
    /// It is this second from now on.
    fn go_on_at(&self, second: u64) {
        self.script.go_on_at(Timestamp::new(PhysicalMs::new(second * 1_000).unwrap(), 0).raw());
    }

    async fn step(&self, job: u64, step: MoveStep) {
        let command = MoveCommand { job: JobId(job), epoch: JobEpoch(1), step };
        self.group.move_step(command, soon()).await.unwrap();
    }

    async fn arm(&self, job: u64, start: &'static str, end: &'static str) {
        let interval = Interval::new(start, End::Key(end.into())).unwrap();
        self.step(job, MoveStep::ArmMigration { interval, target: GroupId(9) }).await;
    }

    /// Waits until the group's state is as it is wanted.
    async fn state(&self, is: impl Fn(&GroupState) -> bool) {
        let mut applied = self.group.fsm().applied_log_id();
        while !is(&self.group.fsm().state()) {
            tokio::time::timeout_at(soon().into(), applied.changed()).await.expect("it does not come to that").unwrap();
        }
    }

    /// Waits until Raft knows that the last applied entry is durable, and returns that.
    async fn all_is_flushed(&self) -> LogId {
        let last = self.group.fsm().applied_log_id().borrow().unwrap();
        let flushed = self.group.raft().wait(Some(Duration::from_secs(30)));
        flushed.metrics(|metrics| metrics.snapshot >= Some(last), "all is flushed").await.unwrap();
        last
    }

    /// Waits for a sweep that removes something; how many versions. They are counted when all of a round are gone.
    async fn swept(&self) -> u64 {
        let deadline = soon();
        loop {
            let swept = self.group.stats().snapshot().swept_versions;
            if swept > 0 {
                return swept;
            }
            assert!(Instant::now() < deadline, "nothing is swept of {:?}", self.group.fsm().state().owned);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Tombstones count.
    fn has_versions(&self, key: &'static str) -> bool {
        let (fsm, key) = (self.group.fsm(), LogicalKey::plain(key));
        fsm.store().snapshot().newest(fsm.state().owned[0].shard, &key).unwrap().is_some()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_was_cut_for_a_move_that_was_called_off_is_one_again_although_the_retention_is_longer_by_now() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = busy(dir.path(), Duration::from_secs(1)).await;
    fixture.arm(1, "m", "x").await;
    // What moves away keeps its safe point, and those of the others rise.
    fixture.go_on_at(30);
    fixture.state(|state| state.owned[0].safe_point > state.owned[1].safe_point).await;
    fixture.close().await;
    let fixture = busy(dir.path(), Duration::from_secs(3_600)).await;
    fixture.go_on_at(31);
    fixture.step(1, MoveStep::Retire).await;
    fixture.state(|state| state.owned.len() == 1).await;
    fixture.arm(2, "k", "z").await;
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_deleted_is_removed_for_good_without_being_asked() {
    let dir = tempfile::tempdir().unwrap();
    let options = GroupOptions {
        retention: Duration::from_secs(1),
        housekeeping_interval: Duration::from_millis(5),
        flush_interval: Duration::from_millis(5),
        ..GroupOptions::default()
    };
    let fixture = Fixture::with(dir.path(), options).await;
    fixture.put("alive", "1").await.unwrap();
    for key in ["dead", "gone"] {
        fixture.put(key, "1").await.unwrap();
        fixture.write(WriteKind::Delete { key: key.into() }, None).await.unwrap();
    }
    fixture.go_on_at(30);
    // Only a sweep removes the tombstones. A compaction may take the values below them first, however few files there are: RocksDB
    // writes one that has nothing below it anew as soon as a reader has come and gone.
    let swept = fixture.swept().await;
    assert!((2..=4).contains(&swept), "{swept}");
    assert_eq!(["alive", "dead", "gone"].map(|key| fixture.has_versions(key)), [true, false, false]);
    fixture.close().await;
}

/// Rules of collection are set behind the batch that they follow from. A flush that begins in between has the entry and not them.
#[tokio::test(flavor = "multi_thread")]
async fn a_safe_point_that_the_flush_of_its_entry_has_missed_acts_although_nothing_more_is_applied() {
    let dir = tempfile::tempdir().unwrap();
    let options = GroupOptions {
        housekeeping_interval: Duration::from_secs(3_600),
        flush_interval: Duration::from_millis(5),
        ..GroupOptions::default()
    };
    let fixture = Fixture::with(dir.path(), options).await;
    fixture.put("dead", "1").await.unwrap();
    fixture.write(WriteKind::Delete { key: "dead".into() }, None).await.unwrap();
    fixture.all_is_flushed().await;
    // As such a flush leaves the store: all entries are durable, and the rules came when a batch was not known to be.
    let store = fixture.group.fsm().store();
    store.batch().commit().unwrap();
    let shard = fixture.group.fsm().state().owned[0].shard;
    let safe_point = Timestamp::from_raw(1_000);
    store.set_gc(GcRules(vec![GcRule { shard, interval: Interval::all(), safe_point, pinned: false }]));
    drop(store);
    fixture.swept().await;
    assert!(!fixture.has_versions("dead"));
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_bounded_although_a_replica_does_not_keep_up_and_that_one_gets_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let options = GroupOptions {
        flush_interval: Duration::from_millis(50),
        log_keep_entries: 1,
        log_keep_bytes: 4 << 20,
        ..patient()
    };
    let cluster = Cluster::found(dir.path(), 3, options).await;
    let [leader, slow, _] = cluster.roles();
    let purged = || purged(cluster.group(leader));
    let had = cluster.group(slow).fsm().applied_log_id().borrow().unwrap().index;
    let held = cluster.disk(slow).close();
    let (large, deadline) = ("x".repeat(256 << 10), soon());
    let mut written = 0;
    while purged() <= had + 1 {
        assert!(Instant::now() < deadline, "the log is kept from {} on after {written} puts behind {had}", purged());
        cluster.put(leader, "k", &large).await.unwrap();
        written += 1;
    }
    // It is not as if nothing were kept for somebody who lags.
    assert!(written > 16, "{written}");
    drop(held);
    cluster.caught_up(leader).await;
    assert!(cluster.snapshots() > 0);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_replica_gives_up_the_older_part_of_a_large_log_when_that_keeps_files_that_another_group_has_filled() {
    let dir = tempfile::tempdir().unwrap();
    let log = LogOptions { file_bytes: 64 << 10, reclaim_bytes: 512 << 10, ..LogOptions::default() };
    let log = NodeLog::open(&dir.path().join("log"), log).unwrap();
    let mut other = log.group(GroupId(9));
    let options = GroupOptions {
        housekeeping_interval: Duration::from_secs(3_600),
        flush_interval: Duration::from_millis(100),
        log_keep_bytes: 32 << 20,
        ..GroupOptions::default()
    };
    let fixture = Fixture::over(dir.path(), log, options).await.unwrap();
    // Eight mebibytes, which are compressed to next to nothing in the files.
    let large = "x".repeat(64 << 10);
    for _ in 0..128 {
        fixture.put("k", &large).await.unwrap();
    }
    let last = fixture.all_is_flushed().await;
    assert_eq!(purged(&fixture.group), 0);
    let (mut index, deadline) = (0, soon());
    // Twenty files, in which it is named again and again.
    let mut more = 320;
    while more > 0 {
        assert!(Instant::now() < deadline, "{} is purged behind {index} entries of the other", purged(&fixture.group));
        let log_id = LogId { index, ..last };
        let payload = Payload::Normal(CommandBytes(vec![0; 4 << 10].into()));
        other.blocking_append([Entry { log_id, payload }]).await.unwrap();
        other.purge(log_id).await.unwrap();
        index += 1;
        more -= u64::from(purged(&fixture.group) > 0);
    }
    // Half of it; half of that again would be too near to a sixteenth of what it may hold.
    let left = last.index - purged(&fixture.group);
    assert!((56..=72).contains(&left), "{left}");
    fixture.close().await;
}
