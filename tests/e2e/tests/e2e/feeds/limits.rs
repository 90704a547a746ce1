//! What breaks a feed, and what must not.

use super::*;

async fn wait_collected(client: &Client, key: &'static str, at: Timestamp) {
    wait_for_match!("the history to go", 2 * TIMEOUT, client.get_at(key, at).await,
        Err(error) if error.reason == Reason::SnapshotTooOld);
}

async fn wait_broken(client: &Client, name: &str, cause: &str) {
    wait_for_match!("the feed to break", 2 * TIMEOUT, client.feeds().await,
        Ok(listed) if listed.feeds.iter().any(|feed| feed.name == name && feed.broken.contains(cause)));
    let error = client.feed(FeedQuery::existing(name)).await.unwrap_err();
    assert!(error.is(Detail::FeedBroken) && error.message.contains(cause), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_opens_only_in_its_keyspace_and_breaks_with_it() {
    let (_cluster, client, cli) = start(one_node()).await;
    for name in ["acme", "beta"] {
        client.create_keyspace(name, KeyspaceOptions::default(), "test").await.unwrap();
    }
    let acme = client.keyspace("acme").await.unwrap();
    let beta = client.keyspace("beta").await.unwrap();
    let mut feed = acme.feed(query("f", "")).await.unwrap();
    acme.put("secret", "1").await.unwrap();
    for other in [&beta, &client] {
        let error = other.feed(FeedQuery::existing("f")).await.unwrap_err();
        assert!(error.message.contains("in another keyspace"), "{error}");
    }
    assert_eq!(keys(&next_events(&mut feed).await.events), ["secret"]);
    feed.ack().await.unwrap();

    cli.text("keyspace drop acme --yes").await;
    wait_broken(&client, "f", "its keyspace was dropped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_feed_breaks_and_frees_its_history_while_an_idle_one_goes_on() {
    let (cluster, client, cli) = start(forgetful_node().set("watch.feed_max_lag_ms", "5s")).await;
    let mut idle = client.feed(query("idle", "quiet/")).await.unwrap();
    // This consumer runs, but never acknowledges its event.
    let mut stuck = client.feed(query("stuck", "a")).await.unwrap();
    let written = client.put("a", "1").await.unwrap();
    let token = next_events(&mut stuck).await.token;

    wait_broken(&client, "stuck", "watch.feed_max_lag_ms").await;
    assert_eq!(end_of(&mut stuck).await.detail(), Some(&Detail::FeedBroken));
    assert_eq!(detail(apply(&client, "b", &token).await), Detail::FeedBroken);
    wait_collected(&client, "a", written).await;
    assert_eq!(metric(&cluster, r#"drover_feed_broken{feed="stuck""#).await, 1.0);
    assert!(metric(&cluster, r#"drover_feed_lag_seconds{feed="idle""#).await < 5.0);
    client.put("quiet/1", "1").await.unwrap();
    assert_eq!(keys(&next_events(&mut idle).await.events), ["quiet/1"]);

    assert!(cli.run("health").await.out.contains(r#"run `drover feed drop stuck --owner ""`"#));
    cli.text("feed drop stuck --owner=").await;
    assert!(client.feed(query("stuck", "a")).await.unwrap().is_new());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adoption_waits_for_a_feed_that_is_behind_and_a_drop_breaks_it() {
    let (_cluster, client, cli) = start(forgetful_node()).await;
    cli.text("keyspace create shop --from-prefix shop/").await;
    let shop = client.keyspace("shop").await.unwrap();
    let queries = [(&shop, query("inside", "")), (&client, query("outside", "shop/"))];
    let mut feeds = Vec::new();
    for (client, query) in &queries {
        feeds.push(client.feed(query.clone()).await.unwrap());
    }
    let written = shop.put("old", "1").await.unwrap();
    wait_collected(&client, "other", written).await;
    let refused = cli.run("keyspace adopt shop").await;
    assert!(refused.code == 4 && refused.err.contains("feed inside needs older changes"), "{}", refused.err);

    for feed in &mut feeds {
        next_events(feed).await;
        feed.ack().await.unwrap();
    }
    // With this hold, the floor stays below the feeds although they stop again.
    let held = client.set_hold("h", None, TIMEOUT * 4, "test").await.unwrap().at;
    wait_for_match!("the idle feeds to advance", TIMEOUT, client.feeds().await,
        Ok(listed) if listed.feeds.iter().all(|feed| feed.position_ts > held.raw()));
    drop(feeds);
    shop.put("before", "1").await.unwrap();
    wait_for_match!("the adoption", TIMEOUT, cli.run("keyspace adopt shop --wait --timeout 1m").await.code, 0);
    client.release_hold("h", "test").await.unwrap();
    let written = shop.put("after", "1").await.unwrap();
    client.create_keyspace("neighbour", KeyspaceOptions::default(), "test").await.unwrap();
    wait_collected(&client.keyspace("neighbour").await.unwrap(), "k", written).await;
    for ((client, query), expected) in queries.iter().zip([["before", "after"], ["shop/before", "shop/after"]]) {
        assert_eq!(keys(&drain(client, &mut client.feed(query.clone()).await.unwrap()).await), expected);
    }

    let mut inside = shop.feed(query("inside", "")).await.unwrap();
    drain(&shop, &mut inside).await;
    cli.run("keyspace legacy shop refuse --timeout 1m").await;
    wait_broken(&client, "outside", "adopted prefix").await;
    cli.run("keyspace drop shop --yes --timeout 1m").await;
    assert_eq!(end_of(&mut inside).await.detail(), Some(&Detail::FeedBroken));
    wait_broken(&client, "inside", "keyspace was dropped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_refuses_no_acknowledgement_and_a_served_keyspace_has_feeds_too() {
    let (cluster, client, cli) = start(one_node().redis()).await;
    crate::port::wait_all_serving(&cluster).await;
    cli.text("keyspace create small").await;
    let small = client.keyspace("small").await.unwrap();
    let redis = client.keyspace("redis").await.unwrap();
    let mut feed = small.feed(query("f", "")).await.unwrap();
    small.put("k", "value").await.unwrap();
    cli.text("keyspace quota small --bytes 1").await;
    wait_for_match!("the quota", TIMEOUT, small.put("k", "value").await, Err(error) if error.is(Detail::OverQuota));
    let token = next_events(&mut feed).await.token;
    assert_eq!(detail(apply(&small, "more", &token).await), Detail::OverQuota);
    let txn = small.begin();
    txn.ack_feed(token.clone());
    txn.commit().await.unwrap();
    assert_eq!(detail(apply(&client, "more", &token).await), Detail::FeedAcknowledged);

    let mut served = redis.feed(query("rows", "")).await.unwrap();
    let mut socket = tokio::net::TcpStream::connect(cluster.node(NodeId(1)).redis_address()).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut socket, b"SET greeting hello\r\n").await.unwrap();
    let mut batch = next_events(&mut served).await;
    while !batch.events.iter().any(|event| event.key.starts_with(b"greeting")) {
        batch = next_events(&mut served).await;
    }
    // A transaction that only acknowledges may read a keyspace that it could not write.
    let txn = redis.begin();
    txn.get("absent").await.unwrap();
    txn.ack_feed(batch.token);
    txn.commit().await.unwrap();
}

/// Hazard H114.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_short_disk_breaks_only_the_feed_that_is_behind() {
    let (cluster, client, _) = start(forgetful_node()).await;
    drop(client.feed(query("behind", "a")).await.unwrap());
    let written = client.put("a", "1").await.unwrap();
    wait_collected(&client, "b", written).await;
    client.get_at("a", written).await.unwrap();

    let node = cluster.node(NodeId(1));
    let status = cluster.node_status(NodeId(1)).await.unwrap();
    node.set_flags(&["--disk-reserve-bytes", &(status.disk_free_bytes / 4 * 3).to_string()]);
    node.restart().unwrap();
    let mut current = client.feed(query("current", "a")).await.unwrap();
    wait_broken(&client, "behind", "short of space").await;
    client.put("a", "2").await.unwrap();
    assert_eq!(keys(&next_events(&mut current).await.events), ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn initial_rows_take_little_memory_however_many_wait_for_the_consumer() {
    const BATCHES: usize = 96;
    const ROWS: usize = 256;
    let small = one_node().set("storage.block_cache_bytes", "32MiB").set("storage.write_buffer_bytes", "16MiB");
    let (cluster, client, _) = start(small).await;
    let key = |n: usize| format!("{}{n:05}", if n < BATCHES * ROWS / 2 { "a" } else { "z" });
    for batch in 0..BATCHES {
        put_all(&client, (0..ROWS).map(|row| key(batch * ROWS + row)), &[7; 16 << 10]).await;
    }
    // A restart forgets the peak of the load, and a count fills the cache.
    let node = cluster.node(NodeId(1));
    node.terminate(TIMEOUT).await.unwrap();
    node.start_and_wait().await.unwrap();
    assert_eq!(client.count(Interval::all(), None).await.unwrap(), (BATCHES * ROWS) as u64);
    let before = node.peak_resident_bytes().unwrap();

    let mut feed = client.feed(query("copy", "").initial()).await.unwrap();
    client.put("zz", "new").await.unwrap();
    // A node that read ahead of its consumer would do so now.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut events = Vec::new();
    let mut rows = 0;
    while events.is_empty() {
        for event in next_events(&mut feed).await.events {
            if event.kind == EventKind::Initial {
                assert_eq!(event.key, key(rows));
                rows += 1;
            } else {
                events.push(event);
            }
        }
        feed.ack().await.unwrap();
    }
    assert_eq!((rows, keys(&events)), (BATCHES * ROWS, vec!["zz"]));
    let grown_mib = (node.peak_resident_bytes().unwrap() - before) >> 20;
    assert!(grown_mib < 128, "384 MiB of rows took {grown_mib} MiB");
}
