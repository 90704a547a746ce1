//! Publish and subscribe. `blocking` has the tests with moves, kills and a detach.

use std::cell::Cell;
use std::time::Duration;

use drover_client::{Grant, NodeId};
use drover_guards::Place;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use super::blocking::{last, next, send, wait_blocked};
use super::{Redis, dial, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_gets_exactly_the_messages_between_its_two_commands() {
    let redis = Redis::start(Cluster::builder().nodes(3).data_groups(1)).await;
    let subscriber = &mut redis.client(1).await;
    let publisher = &mut redis.client(2).await;
    let acknowledged = Cell::new(0);
    let is_done = Cell::new(false);
    let publish = async {
        while !is_done.get() {
            let receivers = text(publisher, &format!("PUBLISH c {}", acknowledged.get() + 1)).await;
            assert!(receivers == "0" || receivers == "1", "{receivers}");
            acknowledged.update(|count| count + 1);
        }
    };
    let subscribe = async {
        for _ in 0..15 {
            let before = acknowledged.get();
            assert_eq!(text(subscriber, "SUBSCRIBE c").await, "[subscribe, c, 1]");
            let unsent = acknowledged.get() + 2;
            let mut number = next(subscriber).await.trim_matches(|c: char| !c.is_numeric()).parse().unwrap();
            assert!((before + 1..=unsent).contains(&number), "{before} < {number} <= {unsent}");
            let owed = acknowledged.get();
            let mut reply = text(subscriber, "UNSUBSCRIBE").await;
            while reply == format!("[message, c, {}]", number + 1) {
                number += 1;
                reply = next(subscriber).await;
            }
            assert!(reply == "[unsubscribe, c, 0]" && number >= owed, "{reply} after {number} of {owed}");
        }
        is_done.set(true);
    };
    tokio::join!(publish, subscribe);

    let costly: String = (0..20).map(|number| format!(" *{number:01000}")).collect();
    assert!(text(subscriber, &format!("PSUBSCRIBE{costly}")).await.contains("too many subscriptions"));
    // The first message creates its database.
    assert_eq!(text(subscriber, "PSUBSCRIBE n*").await, "[psubscribe, n*, 1]");
    assert_eq!(last(publisher, "SELECT 7; MULTI; PUBLISH new 1; PUBLISH new 2; EXEC").await, "[1, 1]");
    let refused = format!("MULTI; PUBLISH new never; SET {} v; EXEC", "k".repeat(70_000));
    assert!(last(publisher, &refused).await.starts_with("EXECABORT"));
    assert_eq!(text(publisher, "EVAL redis.call('publish','new',3) 0").await, "nil");
    send(subscriber, "PUNSUBSCRIBE").await;
    for number in 1..=3 {
        assert_eq!(next(subscriber).await, format!("[pmessage, n*, new, {number}]"));
    }
    assert_eq!(next(subscriber).await, "[punsubscribe, n*, 0]");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_arrives_even_if_its_commit_or_its_watch_takes_longer_than_its_row_lives() {
    let redis = Redis::single().await;
    let subscriber = &mut redis.client(1).await;
    let publisher = &mut redis.client(1).await;
    let node = redis.cluster.node(NodeId(1));
    let prompt = &mut redis.client(1).await;
    assert_eq!(text(subscriber, "SUBSCRIBE c").await, "[subscribe, c, 1]");
    node.arm(None, Place::ReadAdmitted.into()).unwrap();
    send(publisher, "EVAL redis.call('publish','c','late');redis.call('get','k') 0").await;
    send(prompt, "PUBLISH c late").await;
    tokio::time::sleep(Duration::from_millis(1200)).await;
    node.arm(None, None).unwrap();
    assert_eq!([next(publisher).await, next(prompt).await], ["nil", "1"]);
    assert_eq!([text(subscriber, "UNSUBSCRIBE").await, next(subscriber).await], ["[message, c, late]"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_that_never_reads_is_disconnected_and_delays_no_other() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("limits.inflight_bytes", "16MiB")).await;
    let [stalled, reader, publisher] = &mut [redis.client(1).await, redis.client(1).await, redis.client(1).await];
    assert_eq!([text(stalled, "SUBSCRIBE c").await, text(reader, "SUBSCRIBE c").await], ["[subscribe, c, 1]"; 2]);
    let padding = "x".repeat(200_000);
    let mut sent = 0;
    while text(publisher, &format!("PUBLISH c {sent}{padding}")).await == "2" {
        assert!(next(reader).await.starts_with(&format!("[message, c, {sent}x")));
        sent += 1;
        assert!(sent < 300, "the stalled subscriber is still connected");
    }
    assert!(next(reader).await.starts_with(&format!("[message, c, {sent}x")));
    for number in 0.. {
        match next(stalled).await.as_str() {
            "closed" => break,
            message => assert!(message.starts_with(&format!("[message, c, {number}x")), "{message:.100}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_and_waiters_need_their_grants_for_as_long_as_they_wait() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let admin = redis.cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let grants = [Grant::ReadIn, Grant::WriteIn].map(|grant| grant("redis".into(), "app:".into()));
    admin.create_role("app", &grants).await.unwrap();
    admin.create_user("app", &["app"]).await.unwrap();
    let connect = async || dial(&redis.cluster.certs().dialer(Some("app")), &redis.address(1)).await;
    let [user, popper, reader] = &mut [connect().await, connect().await, connect().await];
    let [root, other] = &mut [redis.client(1).await, redis.client(1).await];
    for line in ["SUBSCRIBE app:a secret", "PSUBSCRIBE app*", "PUBLISH secret m"] {
        assert!(text(user, line).await.starts_with("NOPERM"), "{line}");
    }
    assert_eq!(text(other, "SUBSCRIBE secret app:a").await, "[subscribe, secret, 1]");
    assert_eq!(text(user, "PUBSUB CHANNELS").await, "[app:a]");
    assert_eq!(text(user, "PUBSUB NUMSUB secret app:a").await, "[secret, 0, app:a, 1]");

    assert_eq!(last(user, "PSUBSCRIBE app:*; SUBSCRIBE app:idle").await, "[subscribe, app:idle, 2]");
    assert_eq!(last(root, "SELECT 1; PUBLISH app:b foreign; SELECT 0; PUBLISH app:b own").await, "1");
    assert_eq!(text(user, "PUNSUBSCRIBE").await, "[pmessage, app:*, app:b, own]");
    assert_eq!(next(user).await, "[punsubscribe, app:*, 1]");

    send(popper, "BLPOP app:q 0").await;
    send(reader, "XREAD BLOCK 0 STREAMS app:s $").await;
    wait_blocked(root, 2).await;
    admin.remove_grants("app", &grants[..1]).await.unwrap();
    assert_eq!(next(user).await, "closed");
    assert_eq!(last(root, "RPUSH app:q job; XADD app:s * f v; LLEN app:q").await, "1");
    assert!(next(popper).await.starts_with("NOPERM") && next(reader).await.starts_with("NOPERM"));
}
