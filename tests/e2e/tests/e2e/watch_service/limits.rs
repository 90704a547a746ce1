//! Stalled consumers, many watchers, the largest events and collected history.

use std::collections::BTreeSet;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn stalled_consumers_among_ten_thousand_watchers_are_closed_in_bounded_memory() {
    // If the response pool ran out, the node would close the connections instead.
    let (cluster, client) =
        start(builder(1).set("watch.stall_timeout_ms", "5s").set("limits.inflight_bytes", "1GiB")).await;
    let before = cluster.node(FIRST).peak_resident_bytes().unwrap();
    let keys: Vec<String> = (0..10_000).map(|n| format!("k{n:05}")).collect();
    let mut stream = Many::open(connect(&cluster, FIRST)).await;
    for (id, key) in (0..).zip(&keys) {
        stream
            .send(id, Op::Create(v1::WatchCreate { keys: Some(Keys::Key(key.clone().into())), ..Default::default() }));
    }
    let current = tokio::spawn(async move {
        let mut served = BTreeSet::new();
        while served.len() < 10_000 {
            let response = next(&mut stream.responses).await.unwrap();
            assert!(response.error.is_empty(), "{}", status_bytes_to_error(&response.error));
            for event in response.events {
                assert!(event.key == format!("k{:05}", response.id) && served.insert(response.id));
            }
        }
    });
    let mut stalled = Vec::new();
    for _ in 0..100 {
        let channel = endpoint(&cluster, FIRST).initial_stream_window_size(16 << 10).connect_lazy();
        stalled.push(One::open(channel, prefix("s")).await.unwrap());
    }
    let mut reader = One::open(connect(&cluster, FIRST), prefix("s")).await.unwrap();
    // Queues for the stalled consumers would take 500 MB.
    for _ in 0..100 {
        reader.until(client.put("s", vec![7; 50_000]).await.unwrap()).await.unwrap();
    }
    wait_metric(&cluster, "drover_watch_errors_total", 100).await;
    commit(&client, &keys.iter().map(String::as_str).collect::<Vec<_>>(), "v").await;
    tokio::time::timeout(TIMEOUT, current).await.unwrap().unwrap();
    let grown = cluster.node(FIRST).peak_resident_bytes().unwrap() - before;
    println!("the node grew by {} MiB", grown >> 20);
    assert!(grown < 256 << 20);
    for mut watch in stalled {
        let error = watch.error().await;
        assert!(error.reason == Reason::Overloaded && error.message.contains("watch.stall_timeout_ms"), "{error}");
        assert!(reader.events.starts_with(&watch.events));
    }

    drop(reader);
    for gauge in ["drover_watchers", "drover_watch_buffer_bytes", "drover_watch_index_bytes"] {
        wait_metric(&cluster, gauge, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_consumer_that_pauses_keeps_only_its_cursor_and_then_gets_the_largest_events() {
    let (cluster, client) =
        start(builder(3).set("watch.buffer_bytes", "1MiB").set("watch.stall_timeout_ms", "1h")).await;
    cluster.lead(GroupId(2), NodeId(2), TIMEOUT).await.unwrap();
    let create = v1::WatchCreate { previous: true, ..prefix("a") };
    let mut unread = One::open(connect(&cluster, FIRST), create).await.unwrap();
    let mut other = One::open(connect(&cluster, FIRST), prefix("b")).await.unwrap();
    let mut end = Timestamp::ZERO;
    for byte in 0..4 {
        end = client.put("a", vec![byte; 8 << 20]).await.unwrap();
    }
    assert_eq!(show(other.until(client.put("b", "1").await.unwrap()).await.unwrap()), "b:>1");
    wait_metric(&cluster, "drover_watch_buffer_bytes", 0).await;
    let events = unread.until(end).await.unwrap();
    assert!(events.len() == 4 && events.windows(2).all(|pair| pair[0].version == pair[1].previous));
}

/// Hazard H58.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_watch_behind_the_safe_point_fails_and_an_idle_one_survives() {
    let forgetful = builder(1).set("storage.gc_retention_ms", "1s").set("limits.default_deadline_ms", "1s");
    let (cluster, client) = start(forgetful).await;
    let open = async |create: v1::WatchCreate| {
        eventually("a watch", async || One::open(connect(&cluster, FIRST), create.clone()).await).await
    };
    let mut idle = open(prefix("b")).await;
    let after_ts = client.put("a", "v").await.unwrap().raw();
    crate::holds::collect(&cluster, &client, "a", client.delete("a").await.unwrap()).await;
    let error = open(v1::WatchCreate { after_ts, ..prefix("a") }).await.error().await;
    assert!(error.reason == Reason::SnapshotTooOld && error.message.contains("scan the range"), "{error}");
    assert_eq!(show(idle.until(client.put("b", "1").await.unwrap()).await.unwrap()), "b:>1");
}
