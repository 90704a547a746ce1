//! Commands of several clients that share a commit.

use std::time::Duration;

use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_resp::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::NodeId;

use super::{Redis, pipeline, show, text};

pub const UNSENT: CrashPoint = CrashPoint::Txn(TxnEntry::Commit, Moment::Unsent);

pub async fn send(client: &mut Client, command: &str) {
    client.send(command.split_whitespace()).await.unwrap();
}

pub async fn reply(client: &mut Client) -> String {
    show(&client.receive().await.unwrap())
}

/// Also gives the node time to queue the client's command.
pub async fn assert_waits(client: &mut Client) {
    let early = tokio::time::timeout(Duration::from_millis(100), client.receive()).await;
    assert!(early.is_err(), "{early:?}");
}

/// Starts `command` on node 1, and pauses its commit until [`release`].
pub async fn hold(redis: &Redis, point: CrashPoint, command: &str) -> Client {
    let node = redis.cluster.node(NodeId(1));
    let mut client = redis.client(1).await;
    node.arm(None, Some(point)).unwrap();
    send(&mut client, command).await;
    node.wait_held(point, 1, TIMEOUT).await.unwrap();
    client
}

pub fn release(redis: &Redis) {
    redis.cluster.node(NodeId(1)).arm(None, None).unwrap();
}

pub async fn wait_expired(client: &mut Client, name: &str) {
    let is_gone = async || (text(client, &format!("EXISTS {name}")).await == "0").then_some(()).ok_or("it exists");
    eventually("the expiry", is_gone).await;
}

async fn with_remote_leader(deadline: &str) -> Redis {
    super::forwarding::start(Cluster::builder().set("limits.default_deadline_ms", deadline)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_waits_for_its_commit_and_a_later_command_gets_a_later_snapshot() {
    let redis = Redis::start(Cluster::builder().nodes(2).data_groups(1)).await;
    let mut second = redis.client(1).await;
    let mut other = redis.client(2).await;
    let mut first = hold(&redis, UNSENT, "INCR hot").await;
    assert_eq!(pipeline(&mut second, "GET hot; EXISTS hot").await, "nil; 0");

    assert_eq!(text(&mut other, "SET cold new").await, "OK");
    pipeline(&mut second, "MULTI; INCR hot; GET cold").await;
    send(&mut second, "EXEC").await;
    tokio::join!(assert_waits(&mut first), assert_waits(&mut second));
    release(&redis);
    assert_eq!([reply(&mut first).await, reply(&mut second).await], ["1", "[2, new]"]);

    // The reply of a run that loses a conflict is never sent.
    let mut loser = hold(&redis, UNSENT, "INCR hot").await;
    assert_eq!(text(&mut other, "INCRBY hot 10").await, "12");
    release(&redis);
    assert_eq!(reply(&mut loser).await, "13");
}

async fn applies_once_if_the_leader_dies(moment: Moment) {
    let redis = with_remote_leader("60s").await;
    let mut client = redis.client(1).await;
    let point = CrashPoint::Txn(TxnEntry::Commit, moment);
    assert_eq!(text(&mut client, "RPUSH jobs a b c").await, "3");
    let leader = redis.cluster.node(NodeId(2));
    leader.arm(Some(point), None).unwrap();
    assert_eq!(pipeline(&mut client, "INCR count; LPOP jobs").await, "1; a");
    leader.wait_crash(point, TIMEOUT).await.unwrap();
    assert_eq!(pipeline(&mut client, "GET count; LRANGE jobs 0 -1").await, "1; [b, c]");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_not_repeated_if_its_leader_dies_after_applying_it() {
    applies_once_if_the_leader_dies(Moment::Applied).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_batch_applies_once_if_its_leader_dies_earlier() {
    applies_once_if_the_leader_dies(Moment::Unproposed).await;
    applies_once_if_the_leader_dies(Moment::Committed).await;
}

/// Hazard H78.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_outcome_that_cannot_be_settled_closes_the_connection() {
    let redis = with_remote_leader("3s").await;
    let mut client = redis.client(1).await;
    let point = CrashPoint::Txn(TxnEntry::Commit, Moment::Applied);
    let leader = redis.cluster.node(NodeId(2));
    redis.cluster.node(NodeId(3)).kill().unwrap();
    leader.arm(Some(point), None).unwrap();
    client.call(["INCR", "count"]).await.unwrap_err();
    leader.wait_crash(point, TIMEOUT).await.unwrap();

    let mut client = redis.client(1).await;
    assert_eq!(text(&mut client, "ECHO alive").await, "alive");
    leader.arm(None, None).unwrap();
    leader.start().unwrap();
    let read =
        async || Some(text(&mut client, "GET count").await).filter(|text| !text.starts_with("LOADING")).ok_or("none");
    assert_eq!(eventually("a majority", read).await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_command_fails_alone() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 100)).await;
    let mset = |prefix, count| (0..count).fold("MSET hot 0".to_owned(), |line, n| format!("{line} {prefix}{n} v"));
    // The commands with 60 keys fit a transaction, but not the same one. A large one may write ten times as much.
    let commands = [
        (mset("a", 60), "OK"),
        (mset("b", 1_000), "txn.max_mutations"),
        ("SETRANGE hot 100000000 v".to_owned(), "limits.value_bytes"),
        (format!("MSET hot 0 b0 v {} v", "k".repeat(70_000)), "ERR"),
        (mset("c", 60), "OK"),
    ];
    let mut first = hold(&redis, UNSENT, "INCR hot").await;
    let mut clients = Vec::new();
    for (command, _) in &commands {
        clients.push(redis.client(1).await);
        send(clients.last_mut().unwrap(), command).await;
    }
    assert_waits(&mut first).await;
    release(&redis);
    assert_eq!(reply(&mut first).await, "1");
    for (client, (_, expected)) in clients.iter_mut().zip(&commands) {
        let reply = reply(client).await;
        assert!(reply.contains(expected), "{reply}");
    }
    assert_eq!(text(&mut first, "MGET a59 b0 c59").await, "[v, nil, v]");

    let replies = pipeline(&mut first, &format!("INCR hot; {}; INCR hot", mset("b", 1_000))).await;
    assert!(replies.starts_with("1; ERR") && replies.ends_with("; 2"), "{replies}");
    let replies = pipeline(&mut first, &format!("MULTI; INCR hot; {}; EXEC; GET hot", mset("b", 1_000))).await;
    assert!(replies.contains("EXECABORT") && replies.ends_with("; 2"), "{replies}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_expires_before_the_commit_is_not_revived() {
    let redis = Redis::single().await;
    let mut client = redis.client(1).await;
    assert_eq!(text(&mut client, "MSET count 10 lock mine").await, "OK");
    assert_eq!(pipeline(&mut client, "PEXPIRE lock 700; PEXPIRE count 700").await, "1; 1");
    let script = "EVAL return{redis.call('incr','count'),redis.call('persist','lock')} 0";
    let mut late = hold(&redis, UNSENT, script).await;
    wait_expired(&mut client, "count").await;
    release(&redis);
    assert_eq!(reply(&mut late).await, "[1, 0]");
    assert_eq!(pipeline(&mut client, "GET count; TTL count; GET lock").await, "1; -1; nil");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_pipeline_on_large_rows_still_shares_its_snapshots() {
    let redis = Redis::single().await;
    let mut client = redis.client(1).await;
    assert_eq!(text(&mut client, "SETRANGE large 5000000 v").await, "5000001");
    let replies = pipeline(&mut client, &["STRLEN large; TIME"; 20].join(";")).await;
    // The times of one batch differ only in their microseconds.
    let milliseconds = replies.split("; ").map(|reply| &reply[..reply.len().saturating_sub(4)]);
    assert!(std::collections::BTreeSet::from_iter(milliseconds).len() < 10, "{replies}");
}
