//! Order, resumption, credit and bad input.

use super::*;
use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_follows_a_leader_change_and_a_move_and_resumes_after_a_shutdown() {
    let (cluster, client) = start(builder(3)).await;
    let create = v1::WatchCreate { previous: true, ..prefix("") };
    let mut watch = One::open(connect(&cluster, FIRST), create.clone()).await.unwrap();
    watch.until(commit(&client, &["z", "h"], "1").await).await.unwrap();
    let leader = cluster.leader(GroupId(2), TIMEOUT).await.unwrap();
    cluster.lead(GroupId(2), NodeId(if leader.0 == 2 { 3 } else { 2 }), TIMEOUT).await.unwrap();
    client.put("h", "2").await.unwrap();
    Cli::of(&cluster).text("route split 1 g --to-group 3 --wait --max-pause 60s --timeout 1m").await;
    let deleted = client.delete("h").await.unwrap();
    assert_eq!(show(watch.until(deleted).await.unwrap()), "h:>1 z:>1 h:1>2 h:2>");

    assert!(cluster.node(FIRST).terminate(TIMEOUT).await.unwrap().success());
    assert_eq!(watch.error().await.reason, Reason::ShuttingDown);
    let end = client.put("z", "3").await.unwrap();
    let resumed = One::open(connect(&cluster, NodeId(2)), v1::WatchCreate { after_ts: watch.resolved_ts, ..create });
    assert_eq!(show(resumed.await.unwrap().until(end).await.unwrap()), "z:1>3");
}

#[tokio::test(flavor = "multi_thread")]
async fn credit_paces_each_watch_and_bad_requests_are_refused() {
    let (cluster, client) = start(builder(1).set("watch.max_watchers", 2)).await;
    let mut stream = Many::open(connect(&cluster, FIRST)).await;
    let keys = |keys| v1::WatchCreate { keys, ..Default::default() };
    let range = |end: &'static str| keys(Some(Keys::Range(v1::KeyRange { start: "b".into(), end: Some(end.into()) })));
    let table = [
        (keys(None), Reason::InvalidArgument),
        (keys(Some(Keys::Key("".into()))), Reason::KeyEmpty),
        (keys(Some(Keys::Key(vec![1; 4_097].into()))), Reason::KeyTooLarge),
        (prefix(&"k".repeat(5_000)), Reason::KeyTooLarge),
        (range("a"), Reason::RangeReversed),
        (range(""), Reason::RangeReversed),
        (v1::WatchCreate { progress_ms: 99, ..prefix("") }, Reason::InvalidArgument),
        (v1::WatchCreate { progress_ms: u32::MAX, ..prefix("") }, Reason::InvalidArgument),
        (v1::WatchCreate { after_ts: u64::MAX, ..prefix("") }, Reason::TimestampInFuture),
        (v1::WatchCreate { keyspace_id: 9, ..prefix("") }, Reason::FailedPrecondition),
    ];
    for (id, (create, reason)) in (10..).zip(table) {
        assert_eq!(One::open(connect(&cluster, FIRST), create.clone()).await.unwrap_err().reason, reason);
        assert_eq!(stream.create(id, create).await.unwrap_err().reason, reason);
        wait_metric(&cluster, "drover_watchers", 0).await;
    }
    stream.create(1, v1::WatchCreate { progress_ms: 100, ..prefix("a") }).await.unwrap();
    stream.create(2, v1::WatchCreate { progress_ms: 3_600_000, ..prefix("b") }).await.unwrap();
    let refused = stream.create(3, prefix("c")).await.unwrap_err();
    assert!(refused.reason == Reason::Overloaded && refused.message.contains("watch.max_watchers"), "{refused}");

    // The second event overdraws the credit, in the middle of the transaction.
    let at = commit(&client, &["a1", "a2", "a3"], &"v".repeat(600_000)).await.raw();
    let mut events = Vec::new();
    while events.len() < 2 {
        events.extend(stream.next(1).await.unwrap().events);
    }
    let debt = events.iter().map(watch_event_cost).sum::<u64>() - drover_wire::WATCH_CREDIT_BYTES;
    stream.send(1, Op::CreditBytes(debt));
    for id in [1, 2, 99] {
        stream.send(id, Op::Progress(v1::Unit {}));
    }
    assert!(stream.next(2).await.unwrap().resolved_ts > at);
    let notice = stream.next(1).await.unwrap();
    assert_eq!((notice.events.len(), notice.resolved_ts, notice.fragment), (0, at - 1, true));
    stream.send(1, Op::CreditBytes(1));
    while events.len() < 3 {
        events.extend(stream.next(1).await.unwrap().events);
    }
    assert_eq!(events[2].key, "a3");

    stream.send(2, Op::CreditBytes(u64::MAX));
    stream.send(1, Op::Cancel(v1::Unit {}));
    stream.create(4, prefix("c")).await.unwrap();
    assert_eq!(stream.create(2, prefix("c")).await.unwrap_err().reason, Reason::InvalidArgument);
    wait_metric(&cluster, "drover_watchers", 0).await;

    let mut stream = Many::open(connect(&cluster, FIRST)).await;
    stream.create(1, v1::WatchCreate { progress_ms: 3_600_000, ..prefix("c") }).await.unwrap();
    stream.requests.close_channel();
    client.put("c", "after the client closed its side").await.unwrap();
    assert_eq!(stream.next(1).await.unwrap().events.len(), 1);
    drop(stream);
    wait_metric(&cluster, "drover_watchers", 0).await;
}
