//! Tests the apply driver: batches, flushes, snapshots, digests and restarts.

#![allow(clippy::disallowed_methods, reason = "these tests inspect the replica's directory")]

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_fsm::{At, Command, FsmStateMachine, ReadOutcome};
use drover_mvcc::{StoreEnv, StoreEnvOptions};
use drover_types::{GroupId, Reason, ScanLimits, ScanRequest, WriteKind};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};

use crate::support::*;

fn value(machine: &Machine, name: &str) -> Option<String> {
    match machine.handle.get(&key(name), At::Latest, V1).unwrap() {
        ReadOutcome::Version(version) => version.map(|v| String::from_utf8(v.value.to_vec()).unwrap()),
        ReadOutcome::NeedTimestamp => panic!("nothing expires here"),
    }
}

fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

async fn digest(machine: &mut Machine) -> drover_mvcc::Digest {
    let index = machine.next_index();
    machine.command(Command::TakeDigest { request_id: 1 }).await;
    machine.handle.digest(index).await.unwrap()
}

/// The contents of `ACTIVE` before the first store exists.
const NOTHING_YET: &str = "1 0 4a083f0a36828e44\n";

/// Hazard H30.
#[tokio::test]
async fn a_restart_reverts_data_and_applied_id_to_the_last_flush() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let mut machine = Machine::bootstrapped(&env, dir.path()).await;
    machine.write(10, put("k", "1")).await;
    let flushed = machine.handle.flush().await.unwrap();
    assert_eq!(flushed, Some(log_id(1, 1)));
    machine.write(20, put("k", "2")).await;
    assert_eq!(*machine.handle.applied_log_id().borrow(), Some(log_id(1, 2)));
    assert_eq!(*machine.handle.flushed_log_id().borrow(), Some(log_id(1, 1)));
    drop(machine);
    let mut machine = Machine::open(&env, dir.path());
    assert_eq!(machine.machine.applied_state().await.unwrap().0, Some(log_id(1, 1)));
    assert_eq!(*machine.handle.flushed_log_id().borrow(), Some(log_id(1, 1)));
    assert_eq!(value(&machine, "k").as_deref(), Some("1"));
}

#[tokio::test]
async fn the_snapshot_builder_reports_the_flushed_log_id() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let mut machine = Machine::bootstrapped(&env, dir.path()).await;
    machine.write(10, put("k", "1")).await;
    let mut builder = machine.machine.get_snapshot_builder().await;
    machine.write(20, put("k", "2")).await;
    let built = builder.build_snapshot().await.unwrap();
    assert_eq!(built.meta.last_log_id, Some(log_id(1, 2)));
    assert_eq!(*machine.handle.flushed_log_id().borrow(), Some(log_id(1, 2)));
    // The log may be purged up to this entry, so it must survive a crash.
    drop((machine, builder));
    let mut machine = Machine::open(&env, dir.path());
    assert_eq!(machine.machine.applied_state().await.unwrap().0, built.meta.last_log_id);
}

#[tokio::test]
async fn replicas_with_the_same_log_have_the_same_digest_and_others_do_not() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let mut digests = Vec::new();
    for (dir, last) in dirs.iter().zip(["v", "v", "w"]) {
        let mut machine = Machine::bootstrapped(&env, dir.path()).await;
        machine.write(10, put("k", "1")).await;
        machine.write(20, put("k", last)).await;
        digests.push(digest(&mut machine).await);
    }
    assert_eq!(digests[0], digests[1]);
    assert_ne!(digests[0], digests[2]);
    assert_eq!(digests[0].rows, digests[2].rows);
}

/// Hazard H24.
#[tokio::test]
async fn a_digest_shows_the_state_at_its_entry_and_nothing_later() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let write = |commit_ts| Command::Write(vec![at(commit_ts, put("k", "v"))]);
    let take = Command::TakeDigest { request_id: 7 };
    let mut machine = Machine::open(&env, dirs[0].path());
    // All entries are ready in one stream, so only a digest entry ends a batch.
    let entries = [bootstrap(), write(10), take.clone(), write(20), take.clone()];
    let entries = entries.iter().zip(0..).map(|(command, index)| entry(1, index, command));
    machine.apply(entries.collect()).await.unwrap();
    let mut other = Machine::bootstrapped(&env, dirs[1].path()).await;
    other.command(write(10)).await;
    other.command(take).await;
    assert_eq!(machine.handle.digest(2).await.unwrap(), other.handle.digest(2).await.unwrap());
    assert_ne!(machine.handle.digest(4).await.unwrap(), machine.handle.digest(2).await.unwrap());
    assert_eq!(machine.handle.digest(3).await.unwrap_err().reason, Reason::FailedPrecondition);
}

#[tokio::test]
async fn an_unknown_entry_stops_apply_and_discards_its_batch() {
    let mut machine = Machine::new().await;
    let good = entry(1, 1, &Command::Write(vec![at(10, put("k", "1"))]));
    let error = machine.apply(vec![good, raw_entry(1, 2, &[8, 9, 16, 1])]).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert_eq!(*machine.handle.failure().borrow(), Some(error.to_string()), "the handle reports the cause");
    assert_eq!(*machine.handle.applied_log_id().borrow(), Some(log_id(1, 0)));
    assert_eq!(value(&machine, "k"), None);
}

#[tokio::test]
async fn a_failed_flush_is_reported_even_when_idle() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::bootstrapped(&env(), dir.path()).await;
    machine.write(10, put("k", "1")).await;
    assert_eq!(*machine.handle.failure().borrow(), None);
    std::fs::remove_dir_all(dir.path()).unwrap();
    let error = machine.handle.flush().await.unwrap_err();
    assert_eq!(*machine.handle.failure().borrow(), Some(error.to_string()), "the handle reports the cause");
}

/// Taking a snapshot must not force a flush. A compaction backlog can delay the flush, and the leader would apply
/// nothing in the meantime.
#[tokio::test]
async fn a_snapshot_ends_at_the_last_flush() {
    let mut machine = Machine::new().await;
    machine.write(10, put("k", "1")).await;
    machine.handle.flush().await.unwrap();
    machine.write(20, put("k", "2")).await;
    let snapshot = machine.machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(snapshot.meta.last_log_id, Some(log_id(1, 1)));
    assert_eq!(*machine.handle.flushed_log_id().borrow(), Some(log_id(1, 1)));
}

/// The runtime has a single worker thread, so blocking it would stop all other tasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_stall_does_not_block_other_tasks() {
    let dir = tempfile::tempdir().unwrap();
    let slow = StoreEnvOptions {
        background_bytes_per_second: 1 << 20,
        write_buffer_bytes: 1 << 20,
        ..StoreEnvOptions::default()
    };
    let mut machine = Machine::bootstrapped(&StoreEnv::new(slow).unwrap(), dir.path()).await;
    // Incompressible, so that it flushes slowly, and small enough to be applied on the worker.
    let noise = std::iter::successors(Some(1_u64), |n| Some(n.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1)));
    let value: bytes::Bytes = noise.take(1 << 15).flat_map(u64::to_be_bytes).collect();
    let ticks = Arc::new(AtomicU64::new(0));
    let ticker = tokio::spawn({
        let ticks = Arc::clone(&ticks);
        async move {
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
                ticks.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let applies = tokio::spawn(async move {
        for n in 1..=200 {
            let stalled = machine.handle.store().is_write_stalled();
            let before = ticks.load(Ordering::Relaxed);
            machine.write(n * 10, WriteKind::Put { key: key("k"), value: value.clone(), ttl_ms: None }).await;
            if stalled && ticks.load(Ordering::Relaxed) > before + 5 {
                return;
            }
        }
        panic!("no other task ran during a write stall");
    });
    applies.await.unwrap();
    ticker.abort();
}

#[tokio::test]
async fn a_snapshot_replaces_an_empty_store_and_survives_a_restart() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let mut source = Machine::bootstrapped(&env, dirs[0].path()).await;
    source.write(10, put("k", "1")).await;
    let snapshot = source.latest_snapshot().await;
    source.write(20, put("k", "2")).await;

    let mut target = Machine::open(&env, dirs[1].path());
    assert!(target.machine.get_current_snapshot().await.unwrap().is_none());
    let mut applied = target.handle.applied_log_id();
    target.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(*applied.borrow_and_update(), Some(log_id(1, 1)));
    assert_eq!(value(&target, "k").as_deref(), Some("1"));
    target.write(20, put("k", "2")).await;
    assert_eq!(digest(&mut target).await, digest(&mut source).await);
    target.handle.flush().await.unwrap();
    drop(target);
    let target = Machine::open(&env, dirs[1].path());
    assert_eq!(value(&target, "k").as_deref(), Some("2"));
    assert_eq!(names(dirs[1].path()), ["ACTIVE", "snapshots", "store-2"]);
}

#[tokio::test]
async fn a_replaced_store_stays_readable_until_released() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let mut source = Machine::bootstrapped(&env, dirs[0].path()).await;
    let mut target = Machine::bootstrapped(&env, dirs[1].path()).await;
    target.write(10, put("k", "old")).await;
    source.write(10, put("k", "old")).await;
    source.write(20, put("k", "new")).await;
    let held = target.handle.store();
    let snapshot = source.latest_snapshot().await;
    target.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(value(&target, "k").as_deref(), Some("new"));
    let newest = held.snapshot().newest(drover_types::ShardId(1), &drover_types::LogicalKey::plain("k")).unwrap();
    assert_eq!(newest.map(|(at, _)| at), Some(ts(10)), "the old store stays readable");
    drop(held);
    let env_again = env.clone();
    drop(target);
    let target = Machine::open(&env_again, dirs[1].path());
    assert_eq!(names(dirs[1].path()), ["ACTIVE", "snapshots", "store-2"]);
    assert_eq!(value(&target, "k").as_deref(), Some("new"));
}

#[tokio::test]
async fn an_invalid_snapshot_changes_nothing() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let mut source = Machine::bootstrapped(&env, dirs[0].path()).await;
    source.write(10, put("k", "source")).await;
    let mut target = Machine::bootstrapped(&env, dirs[1].path()).await;
    target.write(10, put("k", "target")).await;
    target.write(20, put("l", "target")).await;

    let older = source.latest_snapshot().await;
    assert!(target.machine.install_snapshot(&older.meta, older.snapshot).await.is_err(), "an older snapshot");

    source.write(20, put("k", "source")).await;
    source.write(30, put("k", "source")).await;
    let mut wrong = source.latest_snapshot().await;
    wrong.meta.last_log_id = Some(log_id(1, 9));
    assert!(target.machine.install_snapshot(&wrong.meta, wrong.snapshot).await.is_err(), "another log id");

    let (mut foreign, _) = FsmStateMachine::open(env.clone(), dirs[2].path(), GroupId(99)).unwrap();
    let blank = |index| openraft::Entry { log_id: log_id(1, index), payload: drover_rafttypes::Payload::Blank };
    foreign.apply(futures::stream::iter([Ok((blank(9), None))])).await.unwrap();
    let foreign = foreign.get_current_snapshot().await.unwrap().unwrap();
    let error = target.machine.install_snapshot(&foreign.meta, foreign.snapshot).await.unwrap_err();
    assert!(error.to_string().contains("belongs to group 99"), "{error}");

    let damaged = source.latest_snapshot().await;
    let table = names(damaged.snapshot.path()).into_iter().find(|name| name.ends_with(".sst")).unwrap();
    let path = damaged.snapshot.path().join(table);
    let copy: Vec<u8> = fs::read(&path).unwrap().into_iter().map(|byte| byte ^ 0x40).collect();
    fs::remove_file(&path).unwrap();
    fs::write(&path, copy).unwrap();
    assert!(target.machine.install_snapshot(&damaged.meta, damaged.snapshot).await.is_err(), "a damaged file");

    assert_eq!(value(&target, "k").as_deref(), Some("target"));
    assert_eq!(names(dirs[1].path()), ["ACTIVE", "snapshots", "store-1"]);
}

#[tokio::test]
async fn startup_removes_leftovers_and_fails_on_a_missing_store() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let mut machine = Machine::bootstrapped(&env, dir.path()).await;
    machine.handle.flush().await.unwrap();
    let snapshot = machine.machine.get_current_snapshot().await.unwrap().unwrap();
    std::mem::forget(snapshot);
    drop(machine);
    fs::create_dir(dir.path().join("store-7")).unwrap();
    fs::create_dir(dir.path().join("store-8.gone")).unwrap();
    fs::write(dir.path().join("ACTIVE.new"), "7").unwrap();
    drop(Machine::open(&env, dir.path()));
    assert_eq!(names(&dir.path().join("snapshots")), [""; 0]);
    assert_eq!(names(dir.path()), ["ACTIVE", "ACTIVE.new", "snapshots", "store-1"]);
    fs::rename(dir.path().join("store-1"), dir.path().join("elsewhere")).unwrap();
    let error = FsmStateMachine::open(env, dir.path(), GROUP).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().contains("store-1 is missing"), "{error}");
}

/// `ACTIVE` determines which stores are removed at startup.
#[tokio::test]
async fn a_corrupt_or_missing_active_file_destroys_no_store() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let mut source = Machine::bootstrapped(&env, dirs[0].path()).await;
    source.write(10, put("k", "1")).await;
    let snapshot = source.latest_snapshot().await;
    let mut target = Machine::open(&env, dirs[1].path());
    target.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    drop(target);
    let active_path = dirs[1].path().join("ACTIVE");
    let whole = fs::read(&active_path).unwrap();
    let opened = || FsmStateMachine::open(env.clone(), dirs[1].path(), GROUP);
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        fs::write(&active_path, damaged).unwrap();
        assert_eq!(opened().err().unwrap().kind(), ErrorKind::InvalidData, "byte {at}");
    }
    fs::remove_file(&active_path).unwrap();
    let error = opened().err().unwrap();
    assert!(error.to_string().contains("ACTIVE is missing but a store exists"), "{error}");
    fs::write(&active_path, whole).unwrap();
    assert_eq!(value(&Machine::open(&env, dirs[1].path()), "k").as_deref(), Some("1"), "nothing was changed");
}

/// The replica writes `ACTIVE` once before it creates the first store, and again afterwards.
#[tokio::test]
async fn an_incomplete_first_store_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    drop(Machine::open(&env, dir.path()));
    let first = fs::read_to_string(dir.path().join("ACTIVE")).unwrap();
    assert!(first.starts_with("1 1 "), "{first}");
    let other = tempfile::tempdir().unwrap();
    fs::create_dir(other.path().join("store-1")).unwrap();
    fs::write(other.path().join("store-1/CURRENT"), "half").unwrap();
    fs::write(other.path().join("ACTIVE"), NOTHING_YET).unwrap();
    let mut machine = Machine::bootstrapped(&env, other.path()).await;
    machine.write(10, put("k", "1")).await;
    assert_eq!(fs::read_to_string(other.path().join("ACTIVE")).unwrap(), first);
}

#[tokio::test]
async fn the_directory_of_another_group_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let machine = Machine::bootstrapped(&env, dir.path()).await;
    machine.handle.flush().await.unwrap();
    drop(machine);
    let error = FsmStateMachine::open(env, dir.path(), GroupId(4)).err().unwrap();
    assert!(error.to_string().contains("belongs to group 3"), "{error}");
}

/// Readers run while the ownership state, the versions and the store itself change. Each read must return the correct
/// version or be refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn concurrent_readers_see_the_right_version_or_a_refusal() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let env = env();
    let mut machine = Machine::bootstrapped(&env, dirs[0].path()).await;
    let mut follower = Machine::bootstrapped(&env, dirs[1].path()).await;
    machine.write(10, put("k", "10")).await;
    follower.write(10, put("k", "10")).await;
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let readers: Vec<_> = [&machine, &follower]
        .map(|m| {
            let handle = m.handle.clone();
            let stop = stop.clone();
            tokio::task::spawn_blocking(move || {
                let mut successes = 0u64;
                while successes == 0 || !stop.load(Ordering::Relaxed) {
                    let newest = handle.latest_commit_ts(&key("k"), V1).unwrap().unwrap().raw();
                    let read_ts = newest.saturating_sub(15);
                    let expect = read_ts / 10 * 10;
                    let request = ScanRequest {
                        interval: interval("k", "l"),
                        read_ts: ts(read_ts),
                        reverse: false,
                        keys_only: false,
                        count_only: false,
                        limits: ScanLimits::default(),
                        prefixes_only: false,
                    };
                    if let Ok(page) = handle.scan_page(&request, V1)
                        && expect >= 10
                    {
                        assert_eq!(page.entries[0].version.commit_ts, ts(expect));
                        successes += 1;
                    }
                }
                successes
            })
        })
        .into();
    for round in 2..200u64 {
        let write = Command::Write(vec![at(round * 10, put("k", &format!("{}", round * 10)))]);
        for m in [&mut machine, &mut follower] {
            m.command(write.clone()).await;
            m.command(Command::AdvanceSafePoint(ts(round * 10 - 16))).await;
        }
        if round % 20 == 0 {
            let store = machine.handle.store();
            tokio::task::spawn_blocking(move || store.compact()).await.unwrap().unwrap();
            let snapshot = machine.latest_snapshot().await;
            follower.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        }
    }
    stop.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.await.unwrap();
    }
}

#[test]
fn only_long_batches_leave_the_runtime_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    let names: Vec<String> = (0..1_000).map(|n| format!("k{n}")).collect();
    let rows: Vec<_> = names.iter().map(|name| (name.as_str(), "v")).collect();
    let table = [
        ("a put", at(10, put("k", "1")), true),
        ("a small commit", step(20, commit(txn(1, 1), 15, puts(&rows[..9]), reads(&["k"], &[]))), true),
        ("a large commit", step(30, commit(txn(2, 1), 25, puts(&rows), reads(&[], &[]))), false),
        ("a read range", step(40, commit(txn(3, 1), 35, puts(&rows[..1]), reads(&[], &[("a", "m")]))), false),
        ("a range delete", at(50, delete_range("a", "m")), false),
        ("a large value", at(60, put("k", &"v".repeat(1 << 20))), false),
    ];
    runtime.block_on(async {
        let mut machine = Machine::new().await;
        for (case, write, inline) in table {
            // While the only blocking thread is busy, only an inline apply can finish.
            let (release, released) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || released.recv());
            let mut applied = Box::pin(machine.command(Command::Write(vec![write])));
            assert_eq!(futures::FutureExt::now_or_never(&mut applied).is_some(), inline, "{case}");
            drop(release);
            if !inline {
                applied.await;
            }
        }
    });
}
