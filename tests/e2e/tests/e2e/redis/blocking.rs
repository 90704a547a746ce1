//! Commands that wait for data.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use drover_guards::Place;
use drover_resp::Client;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{GroupId, NodeId};
use futures::future::join_all;
use serde_json::json;

use super::{Redis, head_key, show, text};
use crate::aws;
use crate::cli::Cli;
use crate::port::{wait_all_serving, with_all_ports};

pub async fn send(client: &mut Client, line: &str) {
    client.send(line.split_whitespace()).await.unwrap();
}

/// The next reply or message, or `closed`.
pub async fn next(client: &mut Client) -> String {
    let received = tokio::time::timeout(3 * TIMEOUT, client.receive()).await.expect("a reply in time");
    received.map_or("closed".to_owned(), |reply| show(&reply))
}

/// Sends the commands between semicolons together, and returns the last reply.
pub async fn last(client: &mut Client, lines: &str) -> String {
    show(client.pipeline(lines.split(';').map(str::split_whitespace)).await.unwrap().last().unwrap())
}

pub async fn wait_blocked(client: &mut Client, count: usize) {
    wait_for_match!("the number of blocked clients", TIMEOUT, text(client, "INFO clients").await,
        info if info.lines().any(|line| line == format!("blocked_clients:{count}")));
}

/// Blocks one client of node 1 after another.
pub async fn block<const N: usize>(redis: &Redis, lines: [&str; N]) -> [Client; N] {
    let mut observer = redis.client(1).await;
    let mut clients = Vec::new();
    for line in lines {
        let mut client = redis.client(1).await;
        send(&mut client, line).await;
        clients.push(client);
        wait_blocked(&mut observer, clients.len()).await;
    }
    clients.try_into().ok().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_are_served_in_order_before_the_next_command_and_ignore_other_types() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let reader = "XREAD BLOCK 0 STREAMS text s $ $";
    let lines = ["BZPOPMIN q 0", "BLPOP text q 0", "BLMOVE q r LEFT LEFT 0", "BLMPOP 0 2 text r LEFT", reader, reader];
    let [mut sorted, mut first, mut mover, mut chained, readers @ ..] = block(&redis, lines).await;
    assert_eq!(last(client, "SET text v; MULTI; RPUSH q undone; DEL q; EXEC; RPUSH q a b c; LPOP q").await, "c");
    assert_eq!([next(&mut first).await, next(&mut mover).await, next(&mut chained).await], ["[q, a]", "b", "[r, [b]]"]);
    assert_eq!(last(client, "ZADD q 1 m; XADD s 1 f v; EXISTS q r").await, "0");
    assert_eq!(next(&mut sorted).await, "[q, m, 1]");
    for mut reader in readers {
        assert_eq!(next(&mut reader).await, "[[s, [[1-0, [f, v]]]]]");
    }
    assert_eq!(text(client, "BLPOP q 0.01").await, "nil");
    assert_eq!(last(client, "MULTI; BLPOP q 0; XREAD BLOCK 0 STREAMS s $; EXEC").await, "[nil, nil]");
    assert!(text(client, &format!("BLPOP {} 0", "k ".repeat(1025))).await.contains("at most 1024 keys"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_stops_pops_nothing_unless_its_commit_is_in_flight() {
    let redis = Redis::single().await;
    let node = redis.cluster.node(NodeId(1));
    let churn = redis.churn().await;
    let pusher = &mut redis.client(1).await;
    let observer = &mut redis.client(1).await;
    let [leaving, mut staying] = block(&redis, ["BLPOP q 0"; 2]).await;
    node.arm(None, Place::ReadProven.into()).unwrap();
    send(pusher, "RPUSH q a b").await;
    node.wait_held(Place::ReadProven.into(), 1, TIMEOUT).await.unwrap();
    drop(leaving);
    wait_blocked(observer, 1).await;
    node.arm(None, None).unwrap();
    assert_eq!([next(pusher).await, next(&mut staying).await, text(pusher, "LPOP q").await], ["2", "[q, a]", "b"]);

    let source = churn.split(&head_key("z")).await.unwrap();
    churn.place(&head_key("z"), *churn.groups.iter().find(|group| **group != source).unwrap()).await.unwrap();
    let id = text(&mut staying, "CLIENT ID").await;
    send(&mut staying, "BRPOPLPUSH q z 0").await;
    wait_blocked(observer, 1).await;
    node.arm(None, Place::TxnPrepared.into()).unwrap();
    send(pusher, "RPUSH q c d").await;
    node.wait_held(Place::TxnPrepared.into(), 1, TIMEOUT).await.unwrap();
    assert_eq!(text(observer, &format!("CLIENT UNBLOCK {id} TIMEOUT")).await, "1");
    node.arm(None, None).unwrap();
    // On a slow machine, the locks expire and the push runs again alone.
    let moved = next(&mut staying).await;
    let length = next(pusher).await;
    assert_eq!((text(pusher, "LPOP z").await, length.as_str()), (moved, "2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_push_through_another_node_is_missed() {
    let redis = Redis::start(Cluster::builder().nodes(3).data_groups(1)).await;
    let waiter = &mut redis.client(1).await;
    let pusher = &mut redis.client(2).await;
    // The database does not exist yet.
    assert_eq!([text(waiter, "SELECT 3").await, text(pusher, "SELECT 3").await], ["OK"; 2]);
    for round in 0..40 {
        // Every other key already has a watch.
        let key = round / 2;
        send(pusher, &format!("RPUSH {key} {round}")).await;
        assert_eq!(text(waiter, &format!("BLPOP {key} 0")).await, format!("[{key}, {round}]"));
        assert_eq!(next(pusher).await, "1");
    }
    let waiters = block(&redis, ["BLPOP q 0"; 3]).await;
    assert_eq!(last(pusher, "SELECT 0; RPUSH q 0 1 2 3").await, "4");
    assert_eq!(last(waiter, "SELECT 0; BLPOP q 0").await, "[q, 3]");
    for (index, mut waiter) in waiters.into_iter().enumerate() {
        assert_eq!(next(&mut waiter).await, format!("[q, {index}]"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_and_subscribers_end_at_a_detach_and_at_a_shutdown() {
    let redis = Redis::single().await;
    let cli = Cli::of(&redis.cluster);
    let client = &mut redis.client(1).await;
    let start = async |client: &mut Client| {
        let [waiter] = block(&redis, ["BLPOP q 0"]).await;
        let mut subscriber = redis.client(1).await;
        assert_eq!(text(&mut subscriber, "SUBSCRIBE c").await, "[subscribe, c, 1]");
        assert_eq!([text(client, "PUBLISH c m").await, next(&mut subscriber).await], ["1", "[message, c, m]"]);
        (waiter, subscriber)
    };
    for change in ["attach redis", "drop redis --yes"] {
        let (mut waiter, mut subscriber) = start(client).await;
        cli.text("keyspace detach redis --timeout 1m").await;
        assert!(next(&mut waiter).await.starts_with("ERR the keyspace was detached"));
        assert_eq!(next(&mut subscriber).await, "closed");
        cli.text(&format!("keyspace {change} --timeout 1m")).await;
        redis.wait_serving().await;
    }
    let (mut waiter, mut subscriber) = start(client).await;
    assert!(redis.cluster.node(NodeId(1)).terminate(TIMEOUT).await.unwrap().success());
    assert_eq!([next(&mut waiter).await, next(&mut subscriber).await], ["closed"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn waiters_and_subscribers_get_everything_once_through_moves_and_a_leader_kill() {
    let redis = Redis::start(Cluster::builder().nodes(3).data_groups(2)).await;
    let is_done = AtomicBool::new(false);
    let mut subscriber = redis.client(1).await;
    assert_eq!(text(&mut subscriber, "SUBSCRIBE c").await, "[subscribe, c, 1]");
    let disturb = async {
        let churning = redis.churn().await.start(&[b"\0\0m\x80"[..].into(), head_key("q")]);
        churning.wait_moves(2).await;
        for group in 1..=3 {
            redis.cluster.lead(GroupId(group), NodeId(3), TIMEOUT).await.unwrap();
        }
        redis.cluster.node(NodeId(3)).kill().unwrap();
        churning.wait_moves(2).await;
        churning.finish().await;
        is_done.store(true, SeqCst);
    };
    let produce = async {
        let client = &mut redis.client(2).await;
        let mut count = 0;
        while !is_done.load(SeqCst) {
            let reply = last(client, &format!("MULTI; RPUSH q {count}; PUBLISH c {count}; EXEC")).await;
            count += usize::from(!reply.contains("LOADING"));
        }
        text(client, "RPUSH q end end end").await;
        count
    };
    let consume = async |timeout: &str| {
        let client = &mut redis.client(1).await;
        let mut popped = Vec::<usize>::new();
        loop {
            match text(client, &format!("BLPOP q {timeout}")).await.as_str() {
                "[q, end]" => return popped,
                reply if reply == "nil" || reply.starts_with("LOADING") => {}
                reply => popped.push(reply[4..reply.len() - 1].parse().expect(reply)),
            }
        }
    };
    let ((), count, popped) = tokio::join!(disturb, produce, join_all(["0", "0.01", "0.03"].map(consume)));
    let mut popped = popped.concat();
    popped.sort_unstable();
    assert!(count > 0);
    assert_eq!(popped, Vec::from_iter(0..count));
    send(&mut subscriber, "UNSUBSCRIBE").await;
    for number in 0..count {
        assert_eq!(next(&mut subscriber).await, format!("[message, c, {number}]"));
    }
    assert_eq!(next(&mut subscriber).await, "[unsubscribe, c, 0]");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_node_fails_pings_and_ends_its_waits() {
    let redis = Redis::start(with_all_ports(Cluster::builder()).data_groups(1).with_proxies()).await;
    wait_all_serving(&redis.cluster).await;
    let sqs = aws::Client::new(Default::default(), &redis.cluster.node(NodeId(1)).aws_address());
    let queue = aws::sqs(&sqs, "CreateQueue", json!({"QueueName": "jobs"})).await;
    let poll = sqs.sqs("ReceiveMessage", json!({"QueueUrl": queue["QueueUrl"], "WaitTimeSeconds": 20}));
    let mut subscriber = redis.client(1).await;
    let mut prober = redis.client(1).await;
    let (polled, ()) = tokio::join!(poll, async {
        let [mut popper] = block(&redis, ["BRPOP jobs 0"]).await;
        text(&mut subscriber, "SUBSCRIBE news").await;
        redis.cluster.isolate(NodeId(1));
        assert_eq!([next(&mut popper).await, next(&mut subscriber).await], ["closed", "closed"]);
    });
    assert!(polled.unwrap_err().is_retryable());
    assert!(text(&mut prober, "PING").await.starts_with("LOADING"));
    redis.cluster.heal();
    let pong = async || (text(&mut prober, "PING").await == "PONG").then_some(()).ok_or("an error");
    eventually("a PONG", pong).await;
}
