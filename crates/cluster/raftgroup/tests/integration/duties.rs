//! Background tasks of a replica.

use std::path::Path;
use std::time::{Duration, Instant};

use drover_fsm::moving::MoveStep;
use drover_fsm::{GroupState, MoveCommand};
use drover_mvcc::{GcRule, GcRules};
use drover_raftgroup::{Group, GroupOptions};
use drover_raftlog::{LogOptions, NodeLog};
use drover_rafttypes::{CommandBytes, Entry, LogId, Payload};
use drover_types::{End, GroupId, Interval, JobEpoch, JobId, LogicalKey, PhysicalMs, Timestamp, WriteKind};
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use crate::support::cluster::{Cluster, long_timeouts};
use crate::support::{Fixture, soon};

/// Opens a replica that runs housekeeping almost continuously.
async fn busy(dir: &Path, retention: Duration) -> Fixture {
    let housekeeping_interval = Duration::from_millis(5);
    let options = GroupOptions { retention, housekeeping_interval, ..GroupOptions::default() };
    Fixture::over(dir, NodeLog::open(&dir.join("log"), LogOptions::default()).unwrap(), options).await.unwrap()
}

/// Returns the last purged log index of a replica.
fn purged(group: &Group) -> u64 {
    group.raft().metrics().borrow_watched().purged.map_or(0, |log_id| log_id.index)
}

impl Fixture {
    /// Advances the timestamp source to `second`.
    fn advance_to(&self, second: u64) {
        self.script.advance_to(Timestamp::new(PhysicalMs::new(second * 1_000).unwrap(), 0).raw());
    }

    async fn step(&self, job: u64, step: MoveStep) {
        let command = MoveCommand { job: JobId(job), epoch: JobEpoch(1), step };
        self.group.propose_move_step(command, soon()).await.unwrap();
    }

    async fn arm(&self, job: u64, start: &'static str, end: &'static str) {
        let interval = Interval::new(start, End::Key(end.into())).unwrap();
        self.step(job, MoveStep::ArmMigration { interval, target: GroupId(9) }).await;
    }

    /// Waits until the group's state satisfies the predicate.
    async fn state(&self, is: impl Fn(&GroupState) -> bool) {
        let mut applied = self.group.fsm().applied_log_id();
        while !is(&self.group.fsm().state()) {
            tokio::time::timeout_at(soon().into(), applied.changed()).await.expect("state not reached").unwrap();
        }
    }

    /// Waits until Raft knows that the last applied entry is durable, and returns its log id.
    async fn wait_for_flush(&self) -> LogId {
        let last = self.group.fsm().applied_log_id().borrow().unwrap();
        let flushed = self.group.raft().wait(Some(Duration::from_secs(30)));
        flushed.metrics(|metrics| metrics.snapshot >= Some(last), "all is flushed").await.unwrap();
        last
    }

    /// Waits for a sweep to remove versions, and returns their number. The counter is updated at the end of each round.
    async fn swept(&self) -> u64 {
        let deadline = soon();
        loop {
            let swept = self.group.stats().snapshot().swept_versions;
            if swept > 0 {
                return swept;
            }
            assert!(Instant::now() < deadline, "nothing was swept in {:?}", self.group.fsm().state().owned);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Whether the key has any version, including a tombstone.
    fn has_versions(&self, key: &'static str) -> bool {
        let fsm = self.group.fsm();
        let key = LogicalKey::plain(key);
        fsm.store().snapshot().newest(fsm.state().owned[0].shard, &key).unwrap().is_some()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_coalesces_after_a_cancelled_move_despite_a_longer_retention() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = busy(dir.path(), Duration::from_secs(1)).await;
    fixture.arm(1, "m", "x").await;
    // The outgoing range keeps its safe point while the other safe points advance.
    fixture.advance_to(30);
    fixture.state(|state| state.owned[0].safe_point > state.owned[1].safe_point).await;
    fixture.close().await;
    let fixture = busy(dir.path(), Duration::from_secs(3_600)).await;
    fixture.advance_to(31);
    fixture.step(1, MoveStep::Retire).await;
    fixture.state(|state| state.owned.len() == 1).await;
    fixture.arm(2, "k", "z").await;
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_keys_are_swept_in_the_background() {
    let options = GroupOptions {
        retention: Duration::from_secs(1),
        housekeeping_interval: Duration::from_millis(5),
        flush_interval: Duration::from_millis(5),
        ..GroupOptions::default()
    };
    let fixture = Fixture::with(options).await;
    fixture.put("alive", "1").await.unwrap();
    for key in ["dead", "gone"] {
        fixture.put(key, "1").await.unwrap();
        fixture.write(WriteKind::Delete { key: key.into() }, None).await.unwrap();
    }
    fixture.advance_to(30);
    // Only a sweep removes the tombstones, but a compaction may drop the values below them first. Even with few files,
    // RocksDB rewrites a bottommost file once a reader releases its snapshot.
    let swept = fixture.swept().await;
    assert!((2..=4).contains(&swept), "{swept}");
    assert_eq!(["alive", "dead", "gone"].map(|key| fixture.has_versions(key)), [true, false, false]);
    fixture.close().await;
}

/// Apply sets GC rules after it commits the batch that they derive from. A flush that starts in between covers the
/// entry but not the rules.
#[tokio::test(flavor = "multi_thread")]
async fn a_safe_point_missed_by_a_flush_takes_effect_on_an_idle_replica() {
    let options = GroupOptions {
        housekeeping_interval: Duration::from_secs(3_600),
        flush_interval: Duration::from_millis(5),
        ..GroupOptions::default()
    };
    let fixture = Fixture::with(options).await;
    fixture.put("dead", "1").await.unwrap();
    fixture.write(WriteKind::Delete { key: "dead".into() }, None).await.unwrap();
    fixture.wait_for_flush().await;
    // Reproduce the state after such a flush: all entries are durable, but the rules were set while a batch was not
    // known to be durable.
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
async fn the_log_stays_bounded_and_a_slow_follower_gets_a_snapshot() {
    let options = GroupOptions {
        flush_interval: Duration::from_millis(50),
        log_keep_entries: 1,
        log_keep_bytes: 4 << 20,
        ..long_timeouts()
    };
    let cluster = Cluster::found(3, options).await;
    let [leader, slow, _] = cluster.roles();
    let purged = || purged(cluster.group(leader));
    let had = cluster.group(slow).fsm().applied_log_id().borrow().unwrap().index;
    let held = cluster.disk(slow).close();
    let large = "x".repeat(256 << 10);
    let deadline = soon();
    let mut written = 0;
    while purged() <= had + 1 {
        assert!(Instant::now() < deadline, "purged only to {} after {written} puts past index {had}", purged());
        cluster.put(leader, "k", &large).await.unwrap();
        written += 1;
    }
    // The leader did keep entries for the lagging follower, up to the size limit.
    assert!(written > 16, "{written}");
    drop(held);
    cluster.caught_up(leader).await;
    assert!(cluster.snapshots() > 0);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_replica_purges_entries_that_block_file_reclamation() {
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
    // Write 8 MiB, which compresses to almost nothing in the log files.
    let large = "x".repeat(64 << 10);
    for _ in 0..128 {
        fixture.put("k", &large).await.unwrap();
    }
    let last = fixture.wait_for_flush().await;
    assert_eq!(purged(&fixture.group), 0);
    let mut index = 0;
    let deadline = soon();
    // Fill twenty more files, so that the log repeatedly reports this group as blocking reclamation.
    let mut more = 320;
    while more > 0 {
        assert!(Instant::now() < deadline, "purged to {} after {index} entries of group 9", purged(&fixture.group));
        let log_id = LogId { index, ..last };
        let payload = Payload::Normal(CommandBytes(vec![0; 4 << 10].into()));
        other.blocking_append([Entry { log_id, payload }]).await.unwrap();
        other.purge(log_id).await.unwrap();
        index += 1;
        more -= u64::from(purged(&fixture.group) > 0);
    }
    // Half of the log remains. Halving it again would come too close to a sixteenth of its size limit.
    let left = last.index - purged(&fixture.group);
    assert!((56..=72).contains(&left), "{left}");
    fixture.close().await;
}

/// Hazard H57.
#[tokio::test(flavor = "multi_thread")]
async fn the_safe_point_stays_at_the_floor() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = busy(dir.path(), Duration::from_secs(1)).await;
    let held = Timestamp::from_raw(7);
    *fixture.floor.lock() = held;
    fixture.advance_to(1_000);
    // The transaction horizon advances later in the same round, and ignores holds.
    fixture.state(|state| state.owned[0].txn_horizon > held).await;
    assert_eq!(fixture.group.fsm().state().owned[0].safe_point, held);
    *fixture.floor.lock() = Timestamp::MAX;
    fixture.state(|state| state.owned[0].safe_point.physical().unix_ms() == 999_000).await;
    fixture.close().await;
}
