use std::time::Duration;

use drover_client::{EventKind, GroupId, Interval, Timestamp, Watch, WatchEvent, WatchQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};

use super::{Running, soon, start};

async fn events(watch: &mut Watch, count: usize) -> Vec<WatchEvent> {
    let mut events = Vec::new();
    while events.len() < count {
        events.extend(soon(watch.next()).await.unwrap().events);
    }
    events
}

fn summary(events: &[WatchEvent]) -> Vec<(EventKind, &str, Timestamp)> {
    events.iter().map(|event| (event.kind, str::from_utf8(&event.key).unwrap(), event.timestamp)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_reports_every_change_once_although_its_node_dies() {
    use EventKind::{Delete, Expire, Initial, Put};
    let (cluster, client, cli) = start(Cluster::builder().data_groups(2)).await;
    let first = client.put("a", "1").await.unwrap();
    let leader = cluster.leader(GroupId(2), TIMEOUT).await.unwrap();
    let mut watch = client.watch(WatchQuery::new(Interval::all()).initial().previous().expiries()).await.unwrap();
    let mut printed = Running::start(&mut cli.command("watch a --initial --previous --timeout 1m"));
    assert_eq!(summary(&events(&mut watch, 1).await), [(Initial, "a", first)]);
    assert_eq!(printed.line().await, format!("{first}\tinitial\ta\t1"));

    // The transaction spans both groups, and exceeds the watch's credit.
    let written = client.transaction(async |txn| {
        txn.put("z", "2");
        txn.put("b", vec![0; 1 << 20]);
        txn.put("a", "two\n");
        Ok::<_, drover_client::Error>(())
    });
    written.await.unwrap();
    let both = client.latest_commit_ts("a").await.unwrap().unwrap();
    let batch = events(&mut watch, 1).await;
    assert_eq!(summary(&batch), [(Put, "a", both), (Put, "b", both), (Put, "z", both)]);
    assert_eq!(printed.line().await, format!("{both}\tput\ta\ttwo\\x0a\t1"));

    cluster.node(leader).kill().unwrap();
    let deleted = client.delete("a").await.unwrap();
    let brief = client.put_ttl("z", "3", Duration::from_millis(50)).await.unwrap();
    let rest = events(&mut watch, 3).await;
    let expired = rest[1].version.as_ref().unwrap().expire_at.unwrap();
    assert_eq!(summary(&rest), [(Delete, "a", deleted), (Put, "z", brief), (Expire, "z", expired)]);
    assert_eq!((&rest[0].previous, &rest[2].previous), (&batch[0].version, &rest[1].version));
    assert_eq!(printed.line().await, format!("{deleted}\tdelete\ta\t\ttwo\\x0a"));
    drop(printed.lines);
    assert!(soon(printed.child.wait()).await.unwrap().success());

    let replayed = cli.run(&format!("kv watch --start y --after {first} --until {both} --timeout 1m")).await;
    assert_eq!((replayed.code, replayed.out), (0, format!("{both}\tput\tz\t2\n")));
    let line = format!("watch z --after {brief} --until {expired} --expiries --progress --json --timeout 1m");
    let out = cli.run(&line).await.out;
    let objects: Vec<Value> = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let expire = json!({ "type": "expire", "timestamp": expired.to_string(), "key": "z", "value": null });
    let position = format!("{expired}@{}", client.history().await.unwrap().id.unwrap());
    let resolved = json!({ "type": "resolved", "timestamp": expired.to_string(), "position": position });
    assert!(objects.ends_with(&[expire, resolved]), "{objects:?}");
    let early = cli.run("watch a --after 2999-01-01T00:00:00Z --timeout 1m").await;
    assert!(early.code == 4 && early.err.contains("TIMESTAMP_IN_FUTURE"), "{}", early.err);
    cli.refused("watch a --until 1.0 --timeout 1m", "INVALID_ARGUMENT").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn ten_thousand_watches_resume_after_a_restart() {
    let (cluster, client, _) = start(Cluster::builder().nodes(1)).await;
    let keys = || (0..10_000).map(|n| format!("key/{n}"));
    let starting = futures::stream::iter(keys()).map(|key| client.watch(Interval::point(key)));
    let watches: Vec<Watch> = starting.buffered(500).try_collect().await.unwrap();
    cluster.kill_all().unwrap();
    let reading = watches.into_iter().map(|mut watch| tokio::spawn(async move { watch.next().await.unwrap().events }));
    let reading: Vec<_> = reading.collect();
    cluster.start_all(TIMEOUT).await.unwrap();
    let writing = futures::stream::iter(keys()).map(|key| client.put(key, "v"));
    let written: Vec<Timestamp> = writing.buffered(500).try_collect().await.unwrap();
    for ((key, commit_ts), events) in keys().zip(written).zip(reading) {
        assert_eq!(summary(&soon(events).await.unwrap()), [(EventKind::Put, key.as_str(), commit_ts)]);
    }
}
