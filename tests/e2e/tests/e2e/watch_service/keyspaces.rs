//! Watches through an adoption that the cluster drives.

use drover_client::{AdoptOptions, KeyspaceOptions, KeyspaceState};

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn old_and_new_keys_get_every_write_of_an_adoption_until_they_are_refused_or_dropped() {
    let (cluster, client) = start(builder(3)).await;
    let open = async |node, keyspace_id| {
        let create = v1::WatchCreate { previous: true, keyspace_id, ..prefix("") };
        One::open(connect(&cluster, NodeId(node)), create).await.unwrap()
    };
    let mut old = open(2, 0).await;
    let mut new =
        open(3, client.create_keyspace("app", KeyspaceOptions::from_prefix("b/"), "test").await.unwrap().id).await;
    let mut expect = Vec::new();
    let mut end = Timestamp::ZERO;
    for n in 0_u32.. {
        if n == 20 {
            client.adopt_keyspace("app", AdoptOptions::default().max_pause(TIMEOUT), "test").await.unwrap();
        }
        let is_complete = client.keyspace_status("app", false).await.unwrap().state() == KeyspaceState::Complete;
        end = client.put(format!("b/{}", n % 20), n.to_string()).await.unwrap();
        expect.push(format!("b/{}:{}>{n}", n % 20, n.checked_sub(20).map_or(String::new(), |last| last.to_string())));
        if is_complete {
            break;
        }
    }
    assert_eq!(show(old.until(end).await.unwrap()), expect.join(" "));
    assert_eq!(show(new.until(end).await.unwrap()), expect.join(" ").replace("b/", ""));

    client.set_keyspace_legacy("app", true, "test").await.unwrap();
    assert_eq!(old.error().await.reason, Reason::FailedPrecondition);
    client.drop_keyspace("app", "test").await.unwrap();
    assert_eq!(new.error().await.reason, Reason::FailedPrecondition);
    assert_eq!([old.events.len(), new.events.len()], [expect.len(); 2]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn previous_values_reach_many_watches_over_slow_links_during_a_copy() {
    let (cluster, client) = start(builder(3).with_proxies()).await;
    let write_all = async |value: &'static str| {
        let txn = client.begin_at(client.now().await.unwrap());
        (0..1_024).for_each(|n| txn.put(format!("b/{}/{n:04}", n % 8), value));
        txn.commit().await.unwrap();
        client.now().await.unwrap()
    };
    // At one byte a second, the copy stops after this key.
    client.put("b/!", vec![0; 100_000]).await.unwrap();
    let after_ts = write_all("old").await.raw();
    client.create_keyspace("app", KeyspaceOptions::from_prefix("b/"), "test").await.unwrap();
    let slowly = AdoptOptions::default().max_pause(TIMEOUT).max_bytes_per_second(1);
    client.adopt_keyspace("app", slowly, "test").await.unwrap();
    let is_copying = async || (client.keyspace_status("app", false).await.unwrap().rows > 0).then_some(()).ok_or("no");
    eventually("the copy", is_copying).await;
    let end = write_all("new").await;
    cluster.lead_all(NodeId(2)).await.unwrap();
    cluster.slow_links(&cluster.node_ids(), Duration::from_millis(100));

    let watch = async |n| {
        let create = v1::WatchCreate { previous: true, after_ts, ..prefix(&format!("b/{n}/")) };
        let mut watch = One::open(connect(&cluster, FIRST), create).await.unwrap();
        show(watch.until(end).await.unwrap()).matches(":old>new").count()
    };
    let all = tokio::time::timeout(TIMEOUT * 2, futures::future::join_all((0..8).map(watch)));
    assert_eq!(all.await, Ok(vec![128; 8]));
}
