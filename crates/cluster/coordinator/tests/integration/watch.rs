//! Watchers over two groups.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::watch::{Hub, MIN_PROGRESS, WatchSpec, Watcher};
use drover_types::watch::Event;
use drover_types::{Interval, KeyspaceId, Mutation, NodeId, Timestamp, Update, WriteKind};
use futures::FutureExt;
use futures::future::join_all;

use crate::support::*;

fn hub(fixture: &Fixture) -> Arc<Hub> {
    Hub::new(Arc::clone(&fixture.coordinator), 1 << 20, Duration::MAX)
}

async fn watch(hub: &Arc<Hub>, interval: Interval, after: Option<Timestamp>) -> Watcher {
    hub.open_watch_at(WatchSpec::new(KeyspaceId::DEFAULT, &interval, true, MIN_PROGRESS), after, None, soon())
        .await
        .unwrap()
}

/// Consumes events until `at` is resolved. Now and then, drops what it has read.
pub async fn until(watcher: &mut Watcher, at: Timestamp) -> Vec<Event> {
    let mut events = Vec::new();
    while watcher.resolved() < at {
        let resolved = watcher.resolved();
        tokio::time::timeout_at(soon().into(), watcher.read_more()).await.expect("the watch is stalled").unwrap();
        if let Some(event) = watcher.events().first().cloned() {
            watcher.consume(1);
            assert!(event.position.ts > resolved);
            assert_eq!(watcher.is_fragment(), event.position.ts > watcher.resolved());
            events.push(event);
        }
        if events.len() % 100 == 3 {
            watcher.release();
        }
    }
    events
}

/// Each event as `key:previous>value`.
pub fn show(events: &[Event]) -> String {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let value =
        |version: &Option<drover_types::Versioned>| version.as_ref().map_or(String::new(), |one| text(&one.value));
    let shown = events
        .iter()
        .map(|one| format!("{}:{}>{}", text(&one.position.key), value(&one.previous), value(&one.version)));
    shown.collect::<Vec<_>>().join(" ")
}

async fn eventually(holds: impl Fn() -> bool) {
    let deadline = soon();
    while !holds() {
        assert!(std::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Hazard H67.
#[tokio::test(flavor = "multi_thread")]
async fn events_of_any_size_arrive_once_and_in_order() {
    let fixture = Fixture::new().await;
    let hub = hub(&fixture);
    let mut expect = Vec::new();
    let mut live = watch(&hub, Interval::all(), None).await;
    let start = live.resolved();
    // The large values exceed the hub's whole memory.
    for (id, keys, bytes) in [(1, 300, 10), (2, 1, 1_200_000), (3, 20, 9_000)] {
        let keys = ["a", "z"].into_iter().flat_map(|side| (0..keys).map(move |n| Bytes::from(format!("{side}{n:03}"))));
        let update = Update::Put { value: vec![id; bytes].into(), ttl_ms: None };
        let mutations = keys.clone().map(|key| Mutation { key, update: update.clone().into() }).collect();
        let at = fixture.commit(request(id, fixture.now().await, mutations, &[])).await.unwrap();
        expect.extend(keys.map(|key| (at, key, bytes)));
    }
    let end = fixture.now().await;
    let walks = || fixture.left().options().watch.walks();
    let events = until(&mut live, end).await;
    let seen = events.iter().cloned().map(|one| (one.position.ts, one.position.key, one.version.unwrap().value.len()));
    assert!(seen.eq(expect));
    let before = walks();
    let mut late = watch(&hub, Interval::new("a", drover_types::End::Key("zz".into())).unwrap(), Some(start)).await;
    assert!(until(&mut late, end).await == events);
    assert_eq!(walks() - before, 0, "the stores list their recent writes");
}

/// Hazard H67.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_whose_coordinator_stopped_arrives_whole() {
    let fixture = Fixture::new().await;
    let hub = hub(&fixture);
    let mut all = watch(&hub, Interval::all(), None).await;
    let mut other = watch(&hub, Interval::point("y"), None).await;
    let start_ts = fixture.now().await;
    let txn = fixture.prepare(7, start_ts, &["a", "z"]).await;
    let commit_ts = fixture.now().await;
    fixture.put("y", "later").await.unwrap();
    let end = fixture.now().await;
    // The locks stall only the watch that covers them, which soon holds no memory.
    let meanwhile = async {
        assert_eq!(show(&until(&mut other, end).await), "y:>later");
        let reads = hub.stats().reads;
        eventually(|| hub.stats().reads > reads + 8 && hub.stats().buffer_bytes == 0).await;
    };
    tokio::select! {
        early = until(&mut all, commit_ts) => panic!("resolved despite the locks: {early:?}"),
        () = meanwhile => {}
    }
    fixture.decide(txn, start_ts, &["a"], commit_ts).await;
    assert_eq!(show(&until(&mut all, end).await), "a:>prepared z:>prepared y:>later");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_neither_repeats_nor_loses_events_and_an_expired_value_is_not_previous() {
    let fixture = Fixture::new().await;
    let hub = hub(&fixture);
    let mut current = watch(&hub, Interval::all(), None).await;
    let mut behind = watch(&hub, moving(), None).await;
    write(fixture.right(), WriteKind::Put { key: "y".into(), value: "1".into(), ttl_ms: Some(5) }).await.unwrap();
    let mut events = until(&mut current, fixture.now().await).await;
    fixture.clock.advance(Duration::from_millis(5));
    fixture.begin_move().await;
    fixture.put("y", "2").await.unwrap();
    write(fixture.right(), WriteKind::Delete { key: "z".into() }).await.unwrap();
    fixture.fence(1).await;
    fixture.fence_reads(1).await;
    let cutover = async {
        let reads = hub.stats().reads;
        eventually(|| hub.stats().reads > reads + 4).await;
        fixture.activate(1, fixture.publish_route(LEFT, false)).await;
    };
    let fenced = fixture.now().await;
    events.extend(tokio::join!(until(&mut current, fenced), cutover).0);
    let end = fixture.commit(request(1, fixture.now().await, vec![set("y", "3")], &[])).await.unwrap();
    events.extend(until(&mut current, end).await);
    assert_eq!(show(&events), "y:>1 y:>2 z:> y:2>3");
    assert_eq!(until(&mut behind, end).await, events);
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_alone_or_the_timer_alone_deliver_and_nothing_runs_after_the_last_watcher() {
    let fixture = Fixture::new().await;
    let hub = hub(&fixture);
    let mut watcher = watch(&hub, Interval::prefix("a"), None).await;
    until(&mut watcher, fixture.now().await).await;
    // A later poll takes the hint instead of the hub's.
    let lost = fixture.left().fsm().watch_index().hints(NodeId(1));
    tokio::join!(lost, fixture.put("a", "1")).1.unwrap();
    assert_eq!(show(&until(&mut watcher, fixture.now().await).await), "a:>1");

    let (oracle, answers) = tokio::sync::watch::channel(false);
    fixture.on_timestamp(move |_| {
        let mut answers = answers.clone();
        async move { answers.wait_for(|answers| *answers).await.map(drop).unwrap() }.boxed()
    });
    let Ok(drover_types::Outcome::Written { commit_ts }) = fixture.put("a", "2").await else {
        panic!("the put failed")
    };
    assert_eq!(show(&until(&mut watcher, commit_ts).await), "a:1>2");
    oracle.send_replace(true);

    drop(watcher);
    eventually(|| Arc::strong_count(&hub) == 1).await;
    assert_eq!((hub.stats().links, hub.stats().buffer_bytes), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_at_one_position_share_a_round() {
    let fixture = Fixture::new().await;
    let hub = hub(&fixture);
    let start_ts = fixture.now().await;
    // The lock keeps the round in flight until all have joined it.
    let txn = fixture.prepare(7, start_ts, &["a"]).await;
    let commit_ts = fixture.now().await;
    let mut watchers = join_all((0..100).map(|_| watch(&hub, Interval::point("a"), Some(start_ts)))).await;
    watchers.iter_mut().for_each(|watcher| assert_eq!(watcher.read_more().now_or_never(), None));
    fixture.decide(txn, start_ts, &["a"], commit_ts).await;
    join_all(watchers.iter_mut().map(Watcher::read_more)).await;
    assert!(watchers.iter().all(|watcher| show(watcher.events()) == "a:>prepared"));
    assert_eq!(hub.stats().buffer_bytes, watchers[0].events()[0].bytes());
    watchers.iter_mut().for_each(Watcher::release);
    assert_eq!(hub.stats().buffer_bytes, 0);
}
