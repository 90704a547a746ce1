//! Sleeping groups. The tests deliver the notices, as a node does.

use std::time::{Duration, Instant};

use drover_raftgroup::{Group, GroupOptions};
use drover_types::{NodeId, Reason, Timestamp, WriteKind};

use crate::support::cluster::Cluster;
use crate::support::{Fixture, reason, soon};
use crate::transactions::commit;

const INTERVAL: Duration = Duration::from_millis(50);

/// Polls the leader as if a minute passed each time.
async fn put_to_sleep(group: &Group) {
    let mut now = Instant::now();
    let deadline = soon();
    while group.poll_sleep(Duration::from_secs(1), now).is_none() {
        assert!(Instant::now() < deadline, "the leader stays awake");
        now += Duration::from_secs(60);
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Delivers notices for longer than a lease and an election timeout.
async fn notify(cluster: &Cluster, leader: u64) {
    for _ in 0..30 {
        let (sent, followers) = cluster.group(leader).poll_sleep(Duration::ZERO, Instant::now()).expect("it sleeps");
        for node in followers {
            let answer = cluster.group(node.0).notice(NodeId(leader), sent.0, INTERVAL, Instant::now());
            cluster.group(leader).notice_answered(node, sent, answer);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sleeping_group_sends_no_raft_message_and_accepts_the_first_write() {
    let cluster = Cluster::found(3, GroupOptions::default()).await;
    let roles @ [leader, ..] = cluster.roles();
    put_to_sleep(cluster.group(leader)).await;
    notify(&cluster, leader).await;
    let delivered = cluster.delivered();
    notify(&cluster, leader).await;
    assert_eq!(cluster.delivered(), delivered);
    assert_eq!(roles.map(|id| cluster.group(id).refuses_pre_vote()), [true; 3]);
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notices_grant_no_lease_and_followers_elect_a_leader_when_they_stop() {
    let cluster = Cluster::found(3, GroupOptions::default()).await;
    let [leader, a, b] = cluster.roles();
    put_to_sleep(cluster.group(leader)).await;
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    notify(&cluster, leader).await;
    assert!(cluster.get(leader, "founded", Duration::from_millis(200)).await.is_err());
    cluster.written_by_leader(&[a, b], "k", "new").await;
    cluster.close().await;
}

/// Sets the time, and waits until a whole round of housekeeping has seen it.
async fn round_at(fixture: &Fixture, second: u64) {
    fixture.script.advance_to((second * 1_000) << 16);
    for _ in 0..3 {
        fixture.script.wait_for_request(fixture.script.requests()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sleeping_group_logs_only_to_collect_garbage_or_to_refuse_an_old_transaction() {
    let often = Duration::from_millis(5);
    let options = GroupOptions { housekeeping_interval: often, flush_interval: often, ..GroupOptions::default() };
    let fixture = Fixture::with(options).await;
    let applied = || fixture.group.fsm().applied_log_id().borrow().unwrap().index;
    round_at(&fixture, 1_000).await;
    fixture.write(WriteKind::Delete { key: "dead".into() }, None).await.unwrap();
    round_at(&fixture, 1_400).await;
    // A sweep must have examined the new store.
    let has_garbage_at = |ms: u64| fixture.group.fsm().store().has_garbage_at(Timestamp::from_raw(ms << 16));
    while !has_garbage_at(1_001_000) || has_garbage_at(999_000) {
        tokio::time::sleep(often).await;
    }
    put_to_sleep(&fixture.group).await;
    let before = applied();
    for second in (1_410..1_600).step_by(10) {
        round_at(&fixture, second).await;
    }
    assert_eq!(applied(), before);

    round_at(&fixture, 1_690).await;
    assert_eq!(fixture.group.fsm().state().owned[0].safe_point.physical().unix_ms(), 1_090_000);
    assert_eq!((applied(), fixture.group.is_asleep()), (before + 1, true));
    let old = fixture.write(commit(1, Timestamp::from_raw(1_300_000 << 16), &["a"], &[]), None).await.unwrap_err();
    assert_eq!(reason(&old), (Reason::TxnTooOld, false), "{old}");
    fixture.close().await;
}
