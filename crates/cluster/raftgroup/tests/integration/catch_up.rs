//! The log that is kept for a replica that is down, or that receives a snapshot.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use drover_raftgroup::{GroupOptions, Presence};
use drover_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::{Cluster, long_timeouts};

const VALUE_BYTES: usize = 256 << 10;
/// So many values make a MiB.
const MIB: u64 = 4;

/// Founds a group that normally keeps one entry, and at most 2 MiB.
async fn found() -> Cluster {
    let options = GroupOptions {
        flush_interval: Duration::from_millis(50),
        log_keep_entries: 1,
        log_keep_bytes: 2 << 20,
        purge_batch_entries: 1,
        ..long_timeouts()
    };
    Cluster::found(3, options).await
}

fn set_presence(cluster: &Cluster, connected: &[u64], dead: &[u64]) {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
    *cluster.options.presence.lock() = Some(Presence { connected: nodes(connected), dead: nodes(dead) });
}

fn purged(cluster: &Cluster, id: u64) -> u64 {
    cluster.group(id).raft().metrics().borrow_watched().purged.map_or(0, |log_id| log_id.index)
}

fn applied(cluster: &Cluster, id: u64) -> u64 {
    cluster.group(id).fsm().applied_log_id().borrow().unwrap().index
}

/// Writes values that fill the log but not the store, slowly enough for a purge after each.
async fn write(cluster: &Cluster, leader: u64, values: u64) {
    for _ in 0..values {
        cluster.put(leader, "k", &"x".repeat(VALUE_BYTES)).await.unwrap();
        let written = applied(cluster, leader);
        let mut flushed = cluster.group(leader).fsm().flushed_log_id();
        flushed.wait_for(|flushed| flushed.is_some_and(|flushed| flushed.index >= written)).await.unwrap();
    }
}

/// Returns how many values it took.
async fn write_until(cluster: &Cluster, leader: u64, is_done: impl Fn() -> bool) -> u64 {
    let mut values = 0;
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < Duration::from_secs(60), "{values} values were not enough");
        write(cluster, leader, 1).await;
        values += 1;
    }
    values
}

/// Fills the store with 8 to 16 MiB, and stops a follower. Returns the roles, and the follower's last entry.
async fn fill_and_stop_one(cluster: &mut Cluster) -> ([u64; 3], u64) {
    let roles @ [leader, other, away] = cluster.roles();
    let mut random = StdRng::seed_from_u64(1);
    for n in 0..16 * MIB {
        let value: String = (0..VALUE_BYTES / 16).map(|_| format!("{:016x}", random.random::<u64>())).collect();
        cluster.put(leader, &n.to_string(), &value).await.unwrap();
    }
    write(cluster, leader, 1).await;
    cluster.caught_up(leader).await;
    let had = applied(cluster, away);
    set_presence(cluster, &[leader, other], &[]);
    cluster.stop(away).await;
    (roles, had)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_away_catches_up_from_the_log_even_of_a_new_leader() {
    let mut cluster = found().await;
    let ([leader, other, away], had) = fill_and_stop_one(&mut cluster).await;
    let snapshots = cluster.snapshots();
    write(&cluster, leader, 2 * MIB).await;
    cluster.caught_up(leader).await;
    cluster.group(leader).raft().trigger().transfer_leader(other).await.unwrap();
    cluster.written_by_leader(&[other], "k", "").await;
    write(&cluster, other, 2 * MIB).await;
    // The node is back, but its replica is still opening.
    set_presence(&cluster, &[1, 2, 3], &[]);
    write(&cluster, other, 2).await;
    cluster.start(away).await;
    cluster.caught_up(other).await;
    assert_eq!(cluster.snapshots(), snapshots);
    write_until(&cluster, other, || [1, 2, 3].iter().all(|id| purged(&cluster, *id) > had)).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_for_an_absent_replica_is_no_larger_than_the_store() {
    let mut cluster = found().await;
    let ([leader, other, _], had) = fill_and_stop_one(&mut cluster).await;
    let values = write_until(&cluster, leader, || purged(&cluster, leader) > had).await;
    assert!((7 * MIB..24 * MIB).contains(&values), "{values}");
    write_until(&cluster, leader, || purged(&cluster, other) > had).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_log_is_held_for_a_dead_node_or_on_a_disk_that_is_short_of_space() {
    for is_dead in [true, false] {
        let mut cluster = found().await;
        let ([leader, other, away], had) = fill_and_stop_one(&mut cluster).await;
        write(&cluster, leader, MIB).await;
        assert!(purged(&cluster, leader).max(purged(&cluster, other)) <= had);
        match is_dead {
            true => set_presence(&cluster, &[leader, other], &[away]),
            false => *cluster.options.presence.lock() = None,
        }
        let values =
            write_until(&cluster, leader, || purged(&cluster, leader).min(purged(&cluster, other)) > had).await;
        assert!(values < 6 * MIB, "{values}");
        cluster.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_log_is_held_beyond_the_memory_for_its_index() {
    let mut cluster = found().await;
    let ([leader, other, _], had) = fill_and_stop_one(&mut cluster).await;
    write(&cluster, leader, MIB).await;
    assert!(purged(&cluster, leader).max(purged(&cluster, other)) <= had);
    cluster.options.max_held_entries.store(MIB, Ordering::Relaxed);
    let values = write_until(&cluster, leader, || purged(&cluster, leader).min(purged(&cluster, other)) > had).await;
    assert!(values < 6 * MIB, "{values}");
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_without_writes_purges_the_log_that_it_held_for_a_dead_node() {
    let mut cluster = found().await;
    let ([leader, other, away], had) = fill_and_stop_one(&mut cluster).await;
    write(&cluster, leader, MIB).await;
    tokio::time::sleep(10 * cluster.options.flush_interval).await;
    assert!(purged(&cluster, leader).max(purged(&cluster, other)) <= had);
    set_presence(&cluster, &[leader, other], &[away]);
    for id in [leader, other] {
        let wait = cluster.group(id).raft().wait(Some(Duration::from_secs(30)));
        wait.metrics(|metrics| metrics.purged.is_some_and(|purged| purged.index > had), "a purge").await.unwrap();
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_restarts_when_its_log_is_too_long_and_each_round_may_keep_more_while_there_is_space() {
    let mut cluster = found().await;
    let [leader, _, late] = cluster.roles();
    let had = applied(&cluster, late);
    cluster.stop(late).await;
    write_until(&cluster, leader, || purged(&cluster, leader) > had + 1).await;
    let in_transit = cluster.hold_snapshots().await;
    cluster.start(late).await;
    let mut rounds = Vec::new();
    write_until(&cluster, leader, || cluster.snapshots() > 0).await;
    let began_at = applied(&cluster, leader);
    for round in 1..=3 {
        rounds.push(write_until(&cluster, leader, || cluster.snapshots() > round).await);
    }
    // The limits are 2, 4 and 8 MiB, and the log is measured to within one.
    assert!(rounds[0] < 5 * MIB && rounds[1] > 3 * MIB && rounds[2] > 7 * MIB, "{rounds:?}");
    assert!(purged(&cluster, leader) > began_at);
    // The fourth round could keep 16 MiB.
    cluster.options.is_out_of_log_space.store(true, Ordering::Relaxed);
    let values = write_until(&cluster, leader, || cluster.snapshots() > 4).await;
    assert!(values < 6 * MIB, "{values}");
    cluster.options.is_out_of_log_space.store(false, Ordering::Relaxed);
    write(&cluster, leader, 4 * MIB).await;
    drop(in_transit);
    cluster.caught_up(leader).await;
    assert_eq!(cluster.snapshots(), 5, "the log after the last round was kept");
    cluster.close().await;
}
