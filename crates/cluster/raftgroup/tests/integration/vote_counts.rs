//! Proofs of leadership by the followers' vote counts.

use std::time::{Duration, Instant};

use drover_raftgroup::GroupOptions;
use drover_rafttypes::VoteCount;
use drover_types::{ReadOp, ReadReply, WriteKind, WriteOp};

use crate::support::cluster::Cluster;
use crate::support::{observed, soon};

/// Long enough for a read that is wrongly served, and short enough to wait out.
const BRIEF: Duration = Duration::from_millis(500);

/// Raft's lease outlasts the test, as on a machine whose clocks were paused.
fn stopped_clock() -> GroupOptions {
    GroupOptions { election_min_ms: 60_000, election_max_ms: 120_000, read_index: true, ..GroupOptions::default() }
}

fn heartbeat_proofs(cluster: &Cluster, leader: u64) -> u64 {
    cluster.group(leader).stats().snapshot().heartbeat_proofs
}

/// Waits until both followers have acknowledged a heartbeat at their current counts.
async fn acknowledged(cluster: &Cluster) {
    let [leader, a, b] = cluster.roles();
    while !(cluster.confirms(leader, a) && cluster.confirms(leader, b)) {
        cluster.group(leader).raft().trigger().heartbeat().await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns a cluster whose followers have the usual timers, so that they can replace the leader.
async fn with_usual_followers() -> (Cluster, [u64; 3]) {
    let mut cluster = Cluster::found(3, stopped_clock()).await;
    let roles @ [leader, a, b] = cluster.roles();
    cluster.options.election_min_ms = 1_000;
    cluster.options.election_max_ms = 2_000;
    for follower in [a, b] {
        cluster.stop(follower).await;
        cluster.start(follower).await;
    }
    cluster.put(leader, "k", "old").await.unwrap();
    acknowledged(&cluster).await;
    (cluster, roles)
}

async fn forwarded_get(cluster: &Cluster, leader: u64, key: &'static str, sender: VoteCount) -> Option<ReadReply> {
    let get = ReadOp::Get { key: key.into(), read_ts: None };
    cluster.group(leader).serve_read(get, observed(), Some(sender), Instant::now() + BRIEF).await.ok()
}

/// Hazard H2.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_with_a_valid_lease_serves_no_read() {
    let (cluster, [old, a, b]) = with_usual_followers().await;
    // Polls still get answers, so only the counts can tell the leader.
    cluster.cut_raft(old, a);
    cluster.cut_raft(old, b);
    cluster.elected(a, &[a, b], "k", "new").await;
    assert!(cluster.group(old).is_leader());
    assert_eq!(forwarded_get(&cluster, old, "k", cluster.votes(a).read()).await, None);
    cluster.get(old, "k", BRIEF).await.unwrap_err();
    cluster.close().await;
}

/// Hazard H2.
#[tokio::test(flavor = "multi_thread")]
async fn a_senders_count_covers_no_timestamp_that_the_leader_takes() {
    let (cluster, [old, a, b]) = with_usual_followers().await;
    let kind = WriteKind::Put { key: "session".into(), value: "v".into(), ttl_ms: Some(1) };
    cluster
        .group(old)
        .serve_write(WriteOp { kind, observed_version: observed(), idempotency: None }, soon())
        .await
        .unwrap();
    let sent = cluster.votes(a).read();
    cluster.cut(old, a);
    cluster.cut(old, b);
    cluster.elected(a, &[a, b], "session", "renewed").await;
    cluster.script.advance_to(1 << 32);
    assert!(forwarded_get(&cluster, old, "k", sent).await.is_some(), "it was sent before the election");
    // The expired version makes the leader read again at a new timestamp.
    assert_eq!(forwarded_get(&cluster, old, "session", sent).await, None);
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_need_no_heartbeats_even_if_either_follower_is_silent() {
    let cluster = Cluster::found(3, stopped_clock()).await;
    let [leader, a, b] = cluster.roles();
    for silent in [a, b] {
        acknowledged(&cluster).await;
        let before = heartbeat_proofs(&cluster, leader);
        cluster.cut(leader, silent);
        for _ in 0..10 {
            cluster.get(leader, "k", Duration::from_secs(30)).await.unwrap();
        }
        assert_eq!(heartbeat_proofs(&cluster, leader), before);
        cluster.heal();
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn votes_in_other_groups_only_cost_a_round_of_heartbeats() {
    // No periodic heartbeat renews the acknowledgements.
    let cluster = Cluster::found(3, GroupOptions { heartbeat_ms: 50_000, ..stopped_clock() }).await;
    let [leader, a, b] = cluster.roles();
    acknowledged(&cluster).await;
    let before = heartbeat_proofs(&cluster, leader);
    cluster.votes(a).count();
    cluster.votes(b).count();
    assert_eq!(cluster.get(leader, "founded", Duration::from_secs(30)).await.unwrap().as_deref(), Some(""));
    assert_eq!(heartbeat_proofs(&cluster, leader), before + 1);
    assert!(cluster.confirms(leader, a) || cluster.confirms(leader, b));
    cluster.close().await;
}
