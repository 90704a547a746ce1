//! Events and progress stay in order while ranges move and streams break.

use std::cell::Cell;

use drover_types::NodeId;

use super::*;

const KEYS: [&str; 3] = ["a", "m", "z"];

/// Lists, and then follows all keys and the key `z` until both have progress. Every write changes all keys, so their
/// versions count the events.
async fn list_and_watch(client: &Client) -> usize {
    let list = client.call(range_all()).await.unwrap();
    let mut versions = [list.kvs[0].version; 2];
    let mut seen = [revision(list.header); 2];
    let mut stream = Stream::open(client, Create { prev_kv: true, ..all_from(seen[0] + 1) }).await;
    stream.create(Create { prev_kv: true, start_revision: seen[1] + 1, ..key("z") });
    for _ in 0..5 {
        let asked_at = revision(client.call(range("a")).await.unwrap().header);
        stream.request_progress();
        let progress = loop {
            let response = stream.next().await;
            let Ok(id) = usize::try_from(response.watch_id) else { break revision(response.header) };
            for events in response.events.chunk_by(|a, b| kv(a).mod_revision == kv(b).mod_revision) {
                assert_eq!(events.iter().map(|event| kv(event).key.clone()).collect::<Vec<_>>(), KEYS[id * 2..]);
                assert_eq!(events[0].prev_kv.as_ref().unwrap().version, versions[id]);
                assert!(kv(&events[0]).mod_revision > seen[id]);
                versions[id] = kv(&events[0]).version;
                seen[id] = kv(&events[0]).mod_revision;
            }
            assert!(!response.canceled && (response.created || revision(response.header) == seen[id]));
        };
        assert!(progress >= asked_at.max(seen[0]).max(seen[1]));
        let then = client.call(pb::RangeRequest { revision: progress, ..range("a") }).await.unwrap();
        assert_eq!(versions, [then.kvs[0].version; 2]);
        seen = [progress; 2];
    }
    usize::try_from(versions[0] - list.kvs[0].version).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_and_a_watch_miss_and_repeat_nothing_and_progress_overtakes_nothing_during_moves() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let is_done = Cell::new(false);
    // A revision is larger than a watch's first page.
    write(&client, &KEYS, 3_000).await;
    let churn = etcd.churn().await.start(&["g", "t"]);
    let writing = async {
        while !is_done.get() {
            write(&client, &KEYS, 3_000).await;
        }
    };
    let watching = async {
        let mut events = 0;
        while events < 30 || churn.moves() < 3 {
            events += list_and_watch(&client).await;
        }
        is_done.set(true);
    };
    tokio::time::timeout(TIMEOUT * 3, futures::future::join(writing, watching)).await.unwrap();
    churn.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_breaks_after_any_response_loses_no_part_of_a_large_revision() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(2).set("limits.inflight_bytes", "32MiB")).await;
    let client = etcd.client(1);
    let keys = (0..100).map(|n| format!("k{n:02}")).collect::<Vec<_>>();
    let written = [write(&client, &keys, 12_000).await, write(&client, &keys, 12_000).await, delete_all(&client).await];
    let mut start = 1;
    for expected in written {
        let response = Stream::open(&client, Create { prev_kv: true, ..all_from(start) }).await.next().await;
        assert_eq!(response.events.iter().map(|event| kv(event).key.clone()).collect::<Vec<_>>(), keys);
        assert_eq!((revision(response.header), response.fragment), (expected, false));
        start = expected + 1;
    }

    // Together these exceed the connection's memory.
    let create = Create { prev_kv: true, fragment: true, ..all_from(written[1]) };
    let mut stream = Stream::open(&client, create.clone()).await;
    (1..4).for_each(|_| stream.create(create.clone()));
    let mut whole = 0;
    while whole < 4 {
        let first = stream.next().await;
        if first.fragment {
            let last = stream.next().await;
            assert_eq!((last.watch_id, last.fragment, revision(last.header)), (first.watch_id, false, written[1]));
            assert_eq!(first.events.len() + last.events.len(), keys.len());
            whole += 1;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_quiet_watch_gets_notifications_and_a_future_one_starts_on_time() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let mut stream = Stream::open(&client, key("quiet")).await;
    stream.create(Create { progress_notify: true, ..key("quiet") });
    assert_eq!(stream.said().await, "1 created");
    // Revisions rise by 128,000 a second.
    let start = write(&client, &["k"], 1).await + 256_000;
    let mut future = Stream::open(&client, all_from(start)).await;
    let early = write(&client, &["k"], 1).await;
    loop {
        let response = stream.next().await;
        assert_eq!(response, WatchResponse { header: response.header, watch_id: 1, ..Default::default() });
        if revision(response.header) >= start {
            break;
        }
    }
    let late = write(&client, &["k"], 1).await;
    assert_eq!(kv(&future.next().await.events[0]).mod_revision, if early < start { late } else { early });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_isolated_node_ends_its_streams_so_that_clients_resume_elsewhere() {
    let etcd = Etcd::start(Cluster::builder().nodes(3).with_proxies()).await;
    let go = etcd.client(1).with_metadata("client-api-version", "3.5".parse().unwrap());
    let mut go = Stream::open(&go, all_from(0)).await;
    let strict = etcd.client(1).with_metadata("hasleader", "true".parse().unwrap());
    let mut strict = Stream::open(&strict, key("quiet")).await;
    write(&etcd.client(2), &["a"], 1).await;
    let seen = revision(go.next().await.header);
    etcd.cluster.isolate(NodeId(1));
    for (stream, message) in [(&mut strict, "etcdserver: no leader"), (&mut go, "etcdserver: request timed out")] {
        let status = stream.try_next().await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::Unavailable, message));
    }
    write(&etcd.client(2), &["b"], 1).await;
    assert_eq!(Stream::open(&etcd.client(3), all_from(seen + 1)).await.said().await, "0 Put b");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_stream_of_a_client_that_does_not_resume_outlasts_an_outage() {
    let etcd = Etcd::start(Cluster::builder().nodes(3).with_proxies()).await;
    let mut plain = Stream::open(&etcd.client(1), all_from(0)).await;
    let go = etcd.client(1).with_metadata("client-api-version", "3.5".parse().unwrap());
    let mut go = Stream::open(&go, key("quiet")).await;
    write(&etcd.client(2), &["a"], 1).await;
    assert_eq!(plain.said().await, "0 Put a");

    etcd.cluster.isolate(NodeId(1));
    // The end of this stream shows that the node has noticed the outage.
    assert_eq!(go.try_next().await.unwrap_err().code(), Code::Unavailable);
    let missed = write(&etcd.client(2), &["b", "c"], 1).await;
    plain.create(Create { start_revision: missed, ..key("c") });
    let response = tokio::time::timeout(std::time::Duration::from_secs(12), plain.responses.message()).await;
    assert!(response.is_err(), "{response:?}");

    etcd.cluster.heal();
    let mut said = [plain.said().await, plain.said().await, plain.said().await];
    said.sort();
    assert_eq!(said, ["0 Put b Put c", "1 Put c", "1 created"]);
    write(&etcd.client(2), &["d"], 1).await;
    assert_eq!(plain.said().await, "0 Put d");
}
