//! Many watches, stalled clients, the largest revisions and collected history.

use std::collections::BTreeSet;

use drover_testkit::wait::wait_until;
use tonic::transport::Endpoint;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_thousand_watches_get_a_large_revision_before_progress_in_bounded_memory() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).set("watch.max_watchers", 1_000)).await;
    wait_watches(&etcd, 0).await;
    let client = etcd.client(1);
    let node = &etcd.cluster.nodes()[0];
    let mut stream = Stream::open(&client, all_from(0)).await;
    (0..1_000).for_each(|_| stream.create(all_from(0)));
    for id in 1..1_000 {
        assert_eq!(stream.said().await, format!("{id} created"));
    }
    let refusal = stream.said().await;
    assert!(refusal.starts_with("-1 created canceled") && refusal.contains("watch.max_watchers"), "{refusal}");
    let before = node.peak_resident_bytes().unwrap();
    write(&client, &["a", "b", "c"], 150_000).await;
    stream.request_progress();
    let mut served = BTreeSet::new();
    while served.len() < 1_000 {
        let response = stream.next().await;
        assert!(response.events.len() == 3 && served.insert(response.watch_id));
    }
    assert_eq!(stream.said().await, "-1");
    assert!(node.peak_resident_bytes().unwrap() - before < 256 << 20);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_stalled_client_is_told_to_resume_and_misses_nothing() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).set("watch.stall_timeout_ms", "5s")).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", etcd.address(1))).unwrap();
    let slow = Client::new(endpoint.initial_stream_window_size(16 << 10).connect_lazy());
    let client = etcd.client(1);
    let mut stream = Stream::open(&slow, all_from(0)).await;
    for _ in 0..100 {
        write(&client, &["k"], 50_000).await;
    }
    wait_watches(&etcd, 0).await;
    let mut events = Vec::new();
    let status = loop {
        match stream.try_next().await {
            Ok(response) => events.extend(response.events),
            Err(status) => break status,
        }
    };
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: request timed out"));
    let mut resumed = Stream::open(&client, all_from(kv(events.last().unwrap()).mod_revision + 1)).await;
    events.extend(resumed.events(100 - events.len()).await);
    assert!(events.iter().map(|event| kv(event).version).eq(1..=100));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_revision_that_is_too_large_cancels_only_its_watch() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).set("limits.inflight_bytes", "2GiB")).await;
    let client = etcd.client(1);
    for key in 0..70 {
        write(&client, &[key], 1_000_000).await;
    }
    let deleted = delete_all(&client).await;
    let mut stream = Stream::open(&client, Create { prev_kv: true, ..all_from(deleted) }).await;
    let end = stream.said().await;
    assert!(end.starts_with("0 canceled BATCH_TOO_LARGE: one transaction has over 64 MiB"), "{end}");
    stream.create(all_from(deleted));
    assert_eq!(stream.events(1).await.len(), 70);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_watch_of_collected_history_names_a_revision_that_can_be_watched() {
    let forgetful = Cluster::builder().set("storage.gc_retention_ms", "10s").set("limits.default_deadline_ms", "10s");
    let etcd = Etcd::start(forgetful.nodes(1)).await;
    crate::cli::Cli::of(&etcd.cluster).text("keyspace history etcd off").await;
    let client = etcd.client(1);
    let mark = write(&client, &["k"], 1).await;
    compact(&client, mark).await;
    wait_until("garbage collection", TIMEOUT * 2, async || {
        let read = client.call(pb::RangeRequest { revision: mark, ..range("k") }).await;
        read.err().filter(|status| status.code() == Code::OutOfRange).ok_or("the revision is kept")
    })
    .await
    .unwrap();
    for start in [mark - 1, mark] {
        let end = Stream::open(&client, all_from(start)).await.next().await;
        assert!(end.canceled && end.compact_revision > mark, "{end:?}");
        let mut stream = Stream::open(&client, all_from(end.compact_revision)).await;
        stream.request_progress();
        assert_eq!(stream.said().await, "-1");
    }
}
