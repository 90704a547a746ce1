//! Leases and leadership changes among three replicas under network partitions.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::{CatalogCommand, CatalogCommandKind, RequestId};
use drover_fsm::encode_catalog_command;
use drover_raftgroup::{Group, GroupOptions};
use drover_types::{Error, Reason};
use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;

use crate::support::cluster::{Cluster, long_timeouts};
use crate::support::{reason, soon};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The leader's lease depends on one voter, because the other's promise has expired. That voter restarts before the
/// lease ends, and the leader is partitioned. If the voter voted now, two leaders would serve reads.
///
/// Hazard H43.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_restarts_does_not_break_the_lease_it_gave() {
    assert_the_lease_survives_a_restart_with(long_timeouts()).await;
}

/// openraft knows only the current timers.
///
/// Hazard H43.
#[tokio::test(flavor = "multi_thread")]
async fn a_voter_that_restarts_with_shorter_timers_does_not_break_the_lease_it_gave() {
    let promised_ms = long_timeouts().election_max_ms;
    assert_the_lease_survives_a_restart_with(GroupOptions { promised_ms, ..GroupOptions::default() }).await;
}

async fn assert_the_lease_survives_a_restart_with(options: GroupOptions) {
    let mut cluster = Cluster::found(3, long_timeouts()).await;
    let [old, voter, other] = cluster.roles();
    cluster.put(old, "k", "old").await.unwrap();
    cluster.caught_up(old).await;
    cluster.cut(old, other);
    tokio::time::sleep(ms(long_timeouts().election_max_ms + 50)).await;
    assert_eq!(cluster.get(old, "k", ms(500)).await.unwrap().as_deref(), Some("old"), "one follower makes a quorum");

    cluster.stop(voter).await;
    cluster.cut(old, voter);
    cluster.options = GroupOptions { housekeeping_interval: cluster.options.housekeeping_interval, ..options };
    cluster.start(voter).await;
    cluster.elected(other, &[other, voter], "k", "new").await;
    let mut stale = 0;
    for _ in 0..100 {
        stale += u32::from(cluster.get(old, "k", ms(5)).await.is_ok());
    }
    assert_eq!(stale, 0, "stale reads, of 100");
    cluster.close().await;
}

/// Hazard H43.
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_stops_serving_before_its_voters_are_free() {
    let options = GroupOptions { election_max_ms: 3_000, lease_margin_ms: 2_000, ..long_timeouts() };
    let cluster = Cluster::found(3, options).await;
    let [leader, a, b] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    assert_eq!(cluster.get(leader, "k", ms(500)).await.unwrap().as_deref(), Some("v"));
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    // The lease lasts 3,000 ms on the voters and 1,000 ms on the leader.
    tokio::time::sleep(ms(1_100)).await;
    cluster.get(leader, "k", ms(50)).await.unwrap_err();
    cluster.close().await;
}

/// Returns the first term in which a replica leads after startup. Asserts that Raft does not resume leading in term
/// `before`.
async fn first_term(group: &Group, before: u64) -> u64 {
    let first = group.led();
    tokio::pin!(first);
    loop {
        let (term, leads) = {
            let metrics = group.raft().server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote.leader_id.term, metrics.state.is_leader())
        };
        assert!(!leads || term > before, "Raft resumed leading in term {term}");
        if let Ok(leadership) = tokio::time::timeout(ms(2), &mut first).await {
            return leadership.term;
        }
    }
}

/// Hazard H43.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_restarts_wins_a_new_term_before_it_leads() {
    let mut cluster = Cluster::found(1, GroupOptions::default()).await;
    let before = cluster.group(1).require_leader().unwrap().term;
    cluster.stop(1).await;
    cluster.start(1).await;
    let term = first_term(cluster.group(1), before).await;
    assert!(term > before, "the replica claims to lead in term {term}");
    cluster.close().await;
}

/// The keys are never released in the leadership that registered them. A new leader starts with an empty registry, so
/// they block no reads there.
///
/// Hazard H52.
#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_write_whose_outcome_is_unknown_stay_pending() {
    let cluster = Arc::new(Cluster::found(3, long_timeouts()).await);
    let [leader, a, b] = cluster.roles();
    let leadership = cluster.group(leader).require_leader().unwrap();
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    let entries = cluster.group(leader).stats().snapshot().entries;
    let writer = Arc::clone(&cluster);
    let write = tokio::spawn(async move { writer.put(leader, "k", "lost").await });
    while cluster.group(leader).stats().snapshot().entries == entries {
        tokio::time::sleep(ms(1)).await;
    }
    cluster.elected(a, &[a, b], "k", "new").await;
    cluster.heal();
    let error = write.await.unwrap().unwrap_err();
    assert_eq!(reason(&error), (Reason::TimeoutIndefinite, true));
    assert_eq!(leadership.pending.len(), 1);
    drop(leadership);
    Arc::into_inner(cluster).unwrap().close().await;
}

/// No heartbeat is sent during the test, so an expired lease stays expired.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_after_lease_expiry_contacts_a_quorum() {
    let heartbeat_ms = 20_000;
    let election_min_ms = 60_000;
    let election_max_ms = 61_000;
    let lease = ms(300);
    let lease_margin_ms = election_max_ms - 300;
    let options = GroupOptions { heartbeat_ms, election_min_ms, election_max_ms, lease_margin_ms, ..long_timeouts() };
    let cluster = Cluster::found(3, options).await;
    let [leader, ..] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.caught_up(leader).await;
    tokio::time::sleep(lease + ms(50)).await;
    let before = cluster.delivered();
    assert_eq!(cluster.get(leader, "k", ms(5_000)).await.unwrap().as_deref(), Some("v"));
    assert!(cluster.delivered() > before, "the read did not contact a quorum");
    cluster.close().await;
}

/// A transfer frees the voters from their promises, and the leader may never hear of its successor.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_read_waits_for_no_other_task_but_fails_once_a_transfer_begins() {
    let options = GroupOptions { election_min_ms: 60_000, election_max_ms: 61_000, ..long_timeouts() };
    let cluster = Cluster::found(3, options).await;
    let [leader, a, b] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    // This read may have to wait until Raft has heard that the put is applied.
    cluster.get(leader, "k", ms(30_000)).await.unwrap();
    for _ in 0..100 {
        let read = tokio::task::unconstrained(cluster.get(leader, "k", ms(30_000))).now_or_never();
        assert_eq!(read.expect("one poll is enough").unwrap().as_deref(), Some("v"));
    }

    let raft = cluster.group(leader).raft();
    raft.trigger().transfer_leader(a).await.unwrap();
    // The Raft task handles requests in order.
    raft.with_raft_state(|_| ()).await.unwrap();
    assert_not_leader(&cluster.get(leader, "k", ms(30_000)).await.unwrap_err());
    cluster.close().await;
}

/// The lease never expires here, as on a host whose monotonic clock has stopped.
#[tokio::test(flavor = "multi_thread")]
async fn read_index_does_not_trust_a_valid_lease() {
    let options =
        GroupOptions { election_min_ms: 60_000, election_max_ms: 61_000, read_index: true, ..long_timeouts() };
    let cluster = Cluster::found(3, options).await;
    let [leader, a, b] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.cut(leader, a);
    assert_eq!(cluster.get(leader, "k", ms(30_000)).await.unwrap().as_deref(), Some("v"));
    cluster.cut(leader, b);
    cluster.get(leader, "k", ms(300)).await.unwrap_err();
    cluster.close().await;
}

/// The lease is valid by the suspended clock, but the voters' promises may have expired long ago.
///
/// Hazard H43.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_after_a_suspension_contacts_a_quorum() {
    let heartbeat_ms = 20_000;
    let election_min_ms = 60_000;
    let election_max_ms = 61_000;
    let options =
        GroupOptions { heartbeat_ms, election_min_ms, election_max_ms, lease_margin_ms: 1_000, ..long_timeouts() };
    let cluster = Cluster::found(3, options).await;
    let [leader, a, b] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.caught_up(leader).await;
    let before = cluster.delivered();
    assert_eq!(cluster.get(leader, "k", ms(5_000)).await.unwrap().as_deref(), Some("v"));
    assert_eq!(cluster.delivered(), before, "a lease read sends no messages");

    cluster.suspend(ms(30_000));
    assert_eq!(cluster.get(leader, "k", ms(5_000)).await.unwrap().as_deref(), Some("v"));
    assert!(cluster.delivered() > before, "the read did not contact a quorum");
    assert_eq!(cluster.group(leader).stats().snapshot().suspensions, 1);
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    cluster.get(leader, "k", ms(100)).await.unwrap_err();
    cluster.close().await;
}

/// RocksDB stalls writes for many seconds when compaction falls behind. A stalled replica must still append entries and
/// count towards the quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn a_replica_with_stalled_apply_still_appends_entries() {
    const ENTRIES: u64 = 1_500;
    let mut cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, follower, offline] = cluster.roles();
    cluster.stop(offline).await;
    // Block apply: it cannot publish its progress while another thread borrows the watch.
    let applied = cluster.group(follower).fsm().applied_log_id();
    let (release, held) = std::sync::mpsc::channel::<()>();
    let holding = std::thread::spawn(move || {
        let borrowed = applied.borrow();
        let _ = held.recv();
        drop(borrowed);
    });
    for n in 0..ENTRIES {
        cluster.put(leader, "k", &n.to_string()).await.unwrap();
    }
    assert_eq!(cluster.get(leader, "k", ms(5_000)).await.unwrap(), Some((ENTRIES - 1).to_string()));
    drop(release);
    holding.join().unwrap();
    cluster.caught_up(leader).await;
    cluster.close().await;
}

/// The log omits large commands from the entries that wait for apply.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_of_large_and_small_entries_is_applied_whole() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, follower, _] = cluster.roles();
    let value = |n: usize| format!("{n:03}").repeat(if n.is_multiple_of(3) { 1 } else { 10_000 });
    cluster.cut(leader, follower);
    for n in 0..100 {
        cluster.put(leader, &n.to_string(), &value(n)).await.unwrap();
    }
    cluster.heal();
    cluster.caught_up(leader).await;
    cluster.group(leader).transfer_leadership(drover_types::NodeId(follower), soon()).await.unwrap();
    cluster.written_by_leader(&[follower], "led", "").await;
    for n in 0..100 {
        assert_eq!(cluster.get(follower, &n.to_string(), ms(5_000)).await.unwrap(), Some(value(n)));
    }
    cluster.close().await;
}

fn assert_not_leader(error: &Error) {
    assert_eq!(reason(error), (Reason::NotLeader, false), "{error}");
    assert!(error.is_transient(), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_waits_for_a_write_fails_definitely_when_the_leadership_is_lost() {
    let cluster = Arc::new(Cluster::found(3, long_timeouts()).await);
    let [old, a, b] = cluster.roles();
    cluster.script.hold();
    let requests = cluster.script.requests();
    let writer = Arc::clone(&cluster);
    let write = tokio::spawn(async move { writer.put(old, "k", "late").await });
    cluster.script.wait_for_request(requests).await;
    let waited = cluster.group(old).stats().snapshot().waited_reads;
    let reader = Arc::clone(&cluster);
    let read = tokio::spawn(async move { reader.get(old, "k", ms(60_000)).await });
    while cluster.group(old).stats().snapshot().waited_reads == waited {
        tokio::time::sleep(ms(1)).await;
    }
    cluster.cut(old, a);
    cluster.cut(old, b);
    cluster.leads(a).await;
    assert!(!read.is_finished(), "the old leader does not know of its successor yet");
    cluster.heal();
    assert_not_leader(&read.await.unwrap().unwrap_err());
    assert_not_leader(&write.await.unwrap().unwrap_err());
    cluster.script.release();
    Arc::into_inner(cluster).unwrap().close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_waits_for_a_quorum_fails_definitely_when_the_leadership_is_lost() {
    let cluster = Arc::new(Cluster::found(3, long_timeouts()).await);
    let [old, a, b] = cluster.roles();
    cluster.put(old, "k", "v").await.unwrap();
    cluster.cut(old, a);
    cluster.cut(old, b);
    tokio::time::sleep(ms(long_timeouts().election_max_ms)).await;
    let proofs = cluster.group(old).stats().snapshot().proofs;
    let reader = Arc::clone(&cluster);
    let read = tokio::spawn(async move { reader.get(old, "k", ms(60_000)).await });
    while cluster.group(old).stats().snapshot().proofs == proofs {
        tokio::time::sleep(ms(1)).await;
    }
    cluster.elected(a, &[a, b], "k", "new").await;
    cluster.heal();
    assert_not_leader(&read.await.unwrap().unwrap_err());
    Arc::into_inner(cluster).unwrap().close().await;
}

/// The command carries the term it was admitted in, and the same replica leads again by the time it is proposed.
#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_command_of_an_earlier_leadership_is_refused_definitely_and_may_be_sent_again() {
    let cluster = Arc::new(Cluster::found(3, long_timeouts()).await);
    let [old, a, b] = cluster.roles();
    let first = cluster.group(old).require_leader().unwrap();
    let term = first.term;
    cluster.script.hold();
    let requests = cluster.script.requests();
    let group = Arc::clone(cluster.group(old));
    let command = CatalogCommand::new(RequestId([1; 16]), "test".to_owned(), CatalogCommandKind::Freeze);
    let command = encode_catalog_command(&command).unwrap();
    let response = tokio::spawn(async move { group.change_catalog(command, soon()).await });
    cluster.script.wait_for_request(requests).await;
    cluster.cut(old, a);
    cluster.cut(old, b);
    cluster.leads(a).await;
    cluster.heal();
    let mut applied = cluster.group(old).fsm().applied_log_id();
    applied.wait_for(|applied| applied.is_some_and(|log_id| *log_id.leader_id > term)).await.unwrap();
    // A separate task ends the leadership, possibly after entries of the next term are applied. Until then the replica
    // would appear to have been re-elected.
    first.over.cancelled().await;
    cluster.cut(a, old);
    cluster.cut(a, b);
    cluster.leads(old).await;
    cluster.script.release();
    assert_not_leader(&response.await.unwrap().unwrap_err());
    assert!(cluster.group(old).require_leader().unwrap().term > term);
    Arc::into_inner(cluster).unwrap().close().await;
}
