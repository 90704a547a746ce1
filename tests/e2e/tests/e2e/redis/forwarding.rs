//! Commands that run on the node that leads their keys.

use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::http_get_with;
use drover_testkit::wait::eventually;
use drover_types::{GroupId, NodeId};

use super::batches::{UNSENT, assert_waits, reply, send};
use super::*;

/// Three nodes. Node 1 leads the default group, and node 2 the group that has the keys.
pub async fn start(builder: ClusterBuilder) -> Redis {
    let redis = Redis::start(builder.data_groups(1)).await;
    let group = redis.churn().await.split(&head_key("a")).await.unwrap();
    redis.cluster.lead(GroupId::DEFAULT, NodeId(1), TIMEOUT).await.unwrap();
    redis.cluster.lead(group, NodeId(2), TIMEOUT).await.unwrap();
    redis
}

/// How many commands of a node have had this outcome on another.
pub async fn forwarded(cluster: &Cluster, node: u64, outcome: &str) -> u64 {
    let series = format!(r#"drover_protocol_forwarded_total{{outcome="{outcome}""#);
    let metrics =
        http_get_with(&cluster.dialer(), &cluster.node(NodeId(node)).admin_address(), "/metrics").await.unwrap().body;
    metrics
        .lines()
        .filter(|line| line.starts_with(&series))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

/// Returns a client of node 1, once that forwards the commands on `key`.
pub async fn make_busy(redis: &Redis, key: &str) -> Client {
    let mut client = redis.client(1).await;
    let before = forwarded(&redis.cluster, 1, "ran").await;
    let is_forwarded = async || {
        assert_eq!(text(&mut client, &format!("EVAL return(1) 1 {key}")).await, "1");
        (forwarded(&redis.cluster, 1, "ran").await > before).then_some(()).ok_or("it ran on node 1")
    };
    eventually("a forwarded script", is_forwarded).await;
    client
}

async fn start_patient() -> Redis {
    start(Cluster::builder().set("limits.default_deadline_ms", "60s")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_transactions_and_waiting_pops_commit_on_the_leader() {
    let redis = start_patient().await;
    let mut waiter = redis.client(1).await;
    let mut other = redis.client(2).await;
    let origin = redis.cluster.node(NodeId(1));
    let name = text(&mut other, "SCRIPT LOAD return{redis.call('rpush',KEYS[1],'a'),redis.call('incr','n')}").await;
    let mut client = make_busy(&redis, "jobs").await;
    origin.arm(None, Some(UNSENT)).unwrap();

    for (n, pusher) in [(1, &mut client), (2, &mut other)] {
        send(&mut waiter, "BLPOP idle jobs 0").await;
        assert_waits(&mut waiter).await;
        assert_eq!(text(pusher, &format!("EVALSHA {name} 1 jobs")).await, format!("[1, {n}]"));
        assert_eq!(reply(&mut waiter).await, "[jobs, a]");
    }
    assert_eq!(text(&mut waiter, "BLPOP jobs 0.05").await, "nil");
    for (between, expected) in [("INCR n", "nil"), ("GET n", "[1, 3]")] {
        pipeline(&mut client, "WATCH n; MULTI; RPUSH jobs b; GET n").await;
        text(&mut other, between).await;
        assert_eq!(text(&mut client, "EXEC").await, expected);
    }
    assert!(pipeline(&mut client, "LPOP jobs; RPUSH jobs c; INCR jobs").await.starts_with("b; 1; WRONGTYPE"));

    // These need several requests. The pop's reply exceeds a reply record, and later commands must wait for it.
    let pushes = vec![format!("RPUSH jobs {}", "v".repeat(200_000)); 12].join(";");
    assert!(pipeline(&mut client, &pushes).await.ends_with("12; 13"));
    origin.arm(None, None).unwrap();
    let returned = forwarded(&redis.cluster, 1, "returned").await;
    let replies = pipeline(&mut client, "LPOP jobs; LPOP jobs 10; LLEN jobs; DEL jobs; KEYS *; DBSIZE").await;
    assert_eq!(
        (replies.matches('v').count(), replies.replace(['v', ',', ' '], "").as_str()),
        (2_000_000, "c;[];2;1;[n];1")
    );
    assert_eq!(forwarded(&redis.cluster, 1, "returned").await, returned + 1);
}

async fn applies_once_if_the_executor_dies(moment: Moment) {
    let redis = start_patient().await;
    let point = CrashPoint::Txn(TxnEntry::Commit, moment);
    let mut client = make_busy(&redis, "jobs").await;
    let executor = redis.cluster.node(NodeId(2));
    assert_eq!(text(&mut client, "RPUSH jobs a b c").await, "3");
    executor.arm(Some(point), None).unwrap();
    assert_eq!(pipeline(&mut client, "LPOP jobs; INCR count").await, "a; 1");
    executor.wait_crash(point, TIMEOUT).await.unwrap();
    assert_eq!(pipeline(&mut client, "GET count; LRANGE jobs 0 -1").await, "1; [b, c]");
}

/// Hazard H86.
#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_command_applies_once_and_gets_its_reply_if_its_executor_dies() {
    applies_once_if_the_executor_dies(Moment::Answered).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_forwarded_command_applies_once_if_its_executor_dies_earlier() {
    for moment in [Moment::Unsent, Moment::Committed] {
        applies_once_if_the_executor_dies(moment).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_pop_takes_nothing_once_its_client_has_left() {
    let redis = start_patient().await;
    let mut client = make_busy(&redis, "jobs").await;
    let executor = redis.cluster.node(NodeId(2));
    assert_eq!(text(&mut client, "RPUSH jobs a").await, "1");
    let returned = forwarded(&redis.cluster, 1, "returned").await;
    executor.arm(None, Some(UNSENT)).unwrap();
    send(&mut client, "BLPOP jobs 0").await;
    executor.wait_held(UNSENT, 1, TIMEOUT).await.unwrap();
    drop(client);
    let is_fenced =
        async || (forwarded(&redis.cluster, 1, "returned").await > returned).then_some(()).ok_or("in flight");
    eventually("the origin to settle", is_fenced).await;
    executor.arm(None, None).unwrap();
    assert_eq!(text(&mut redis.client(2).await, "LPOP jobs").await, "a");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_receipt_outlasts_a_flush_and_a_move_while_its_executor_is_silent() {
    let redis = Redis::start(Cluster::builder().data_groups(2).set("limits.default_deadline_ms", "60s")).await;
    let churn = redis.churn().await;
    let point = CrashPoint::Txn(TxnEntry::Commit, Moment::Answered);
    let source = churn.split(&head_key("a")).await.unwrap();
    redis.cluster.lead(source, NodeId(2), TIMEOUT).await.unwrap();
    let mut client = make_busy(&redis, "count").await;
    let executor = redis.cluster.node(NodeId(2));
    executor.arm(None, Some(point)).unwrap();
    send(&mut client, "INCR count").await;
    executor.wait_held(point, 1, TIMEOUT).await.unwrap();
    assert_eq!(pipeline(&mut redis.client(3).await, "GET count; FLUSHDB").await, "1; OK");
    let target = *churn.groups.iter().find(|group| **group != source).unwrap();
    churn.place(&head_key("a"), target).await.unwrap();
    executor.kill().unwrap();
    assert_eq!([reply(&mut client).await, text(&mut client, "GET count").await], ["1", "nil"]);
}
