//! A leader resolves a timestamp only when no write can still appear below it.

use std::time::{Duration, Instant};

use drover_raftgroup::{Group, GroupOptions};
use drover_types::watch::{Position, SpanRead, Topic, WatchOp};
use drover_types::{Error, Interval, NodeId, ReadOp, ReadReply, Timestamp};

use crate::support::cluster::{Cluster, long_timeouts};
use crate::support::{Fixture, observed, soon, waits};

/// The commit timestamps of "a" above `after`.
async fn events(group: &Group, after: Timestamp, deadline: Instant) -> Result<Vec<Timestamp>, Error> {
    let interval = Interval::point("a");
    let from = Position::after(after);
    let through = after.checked_add(1_000).unwrap();
    let observed = observed().unwrap();
    let spans = vec![SpanRead { interval, observed, topic: Topic(0), from, through, previous: false, max_bytes: 999 }];
    let reply = group.serve_read(ReadOp::Watch(WatchOp::Read { node: NodeId(1), spans }), None, None, deadline).await?;
    let ReadReply::WatchPages(mut pages) = reply else { panic!("{reply:?}") };
    Ok(pages.remove(0)?.events.iter().map(|event| event.position.ts).collect())
}

/// Hazard H67.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_waits_for_a_pending_write() {
    let fixture = Fixture::new().await;
    let after = fixture.put("a", "old").await.unwrap();
    let write = fixture.pending_put("a", "new").await;
    let mut read = Box::pin(events(&fixture.group, after, soon()));
    assert!(waits(&fixture, &mut read, "b").await);
    fixture.script.release();
    let (written, seen) = tokio::join!(write, read);
    assert_eq!(seen.unwrap(), [written.unwrap()]);
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_stops_answering_polls() {
    let cluster = Cluster::found(3, GroupOptions::default()).await;
    let [old, a, b] = cluster.roles();
    cluster.cut(old, a);
    cluster.cut(old, b);
    let mut term = 0;
    let deadline = soon();
    let error = loop {
        assert!(Instant::now() < deadline, "the polls keep reporting that nothing has changed");
        match cluster
            .group(old)
            .serve_read(ReadOp::Watch(WatchOp::Poll { node: NodeId(9), term }), None, None, soon())
            .await
        {
            Ok(ReadReply::WatchHints { term: current, .. }) => term = current,
            other => break other.unwrap_err(),
        }
    };
    assert_eq!(error.reason, drover_types::Reason::NotLeader);
    cluster.close().await;
}

/// Hazard H67.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_that_is_cut_off_resolves_nothing() {
    let cluster = Cluster::found(3, GroupOptions { read_index: true, ..long_timeouts() }).await;
    let [old, a, b] = cluster.roles();
    let after = cluster.put(old, "a", "old").await.unwrap();
    assert_eq!(events(cluster.group(old), after, soon()).await, Ok(vec![]));
    cluster.cut(old, a);
    cluster.cut(old, b);
    events(cluster.group(old), after, Instant::now() + Duration::from_millis(200)).await.unwrap_err();
    cluster.close().await;
}
