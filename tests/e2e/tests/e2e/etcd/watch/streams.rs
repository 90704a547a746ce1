//! Watches with a stream each on one connection, as Rust's etcd-client opens them.

use futures::{StreamExt, stream};

use super::*;

async fn open(client: &Client, count: usize) -> Vec<Stream> {
    stream::iter(0..count).map(|n| Stream::open(client, key(n.to_string()))).buffered(500).collect().await
}

async fn assert_delivers(client: &Client, streams: &mut [Stream], every: usize) {
    for (n, stream) in streams.iter_mut().enumerate().step_by(every) {
        client.call(put(n.to_string(), "v")).await.unwrap();
        assert_eq!(stream.said().await, format!("0 Put {n}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_beyond_the_shared_streams_gets_an_error_and_other_connections_are_served() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).set("server.http2_shared_streams", 76)).await;
    let client = etcd.client(1);
    let mut streams = open(&client, 1_100).await;
    let status = tokio::time::timeout(TIMEOUT, client.call(put("k", "v"))).await.unwrap().unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, "etcdserver: too many requests"));
    assert!(format!("{status:?}").contains("server.http2_shared_streams"), "{status:?}");
    assert_eq!(etcd.client(1).call(range("k")).await.unwrap().count, 0);
    streams.truncate(1_090);
    wait_watches(&etcd, 1_090).await;
    assert_delivers(&client, &mut streams, 120).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn fifty_thousand_streams_work_in_bounded_memory_and_the_next_watch_is_refused() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let mut streams = open(&client, 50_000).await;
    assert_delivers(&client, &mut streams, 4_999).await;
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(key("k"))) };
    let refusal = client.stream(stream::iter([create])).await.unwrap().message().await.unwrap().unwrap();
    assert!(refusal.canceled && refusal.cancel_reason.contains("watch.max_watchers"), "{refusal:?}");
    let resident = etcd.cluster.nodes()[0].peak_resident_bytes().unwrap();
    assert!(resident < 1_280 << 20, "{resident}");
    drop(streams);
    wait_watches(&etcd, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_larger_than_the_request_pool_waits_in_the_client_beside_open_watches() {
    let builder = Cluster::builder().nodes(1).set("server.http2_max_streams", 8).set("limits.inflight_bytes", "16MiB");
    let etcd = Etcd::start(builder).await;
    let client = etcd.client(1);
    let mut streams = open(&client, 200).await;
    let puts = (0..400).map(|n| client.call(put(format!("burst/{n}"), "v".repeat(32 << 10))));
    futures::future::try_join_all(puts).await.unwrap();
    assert_delivers(&client, &mut streams, 199).await;
}
