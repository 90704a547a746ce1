//! What clients rely on, checked against both etcd and Drover.

use drover_etcdtypes::pb::watch_create_request::FilterType;
use drover_testkit::etcd::ReferenceEtcd;

use super::*;
use crate::etcd::dial;

#[tokio::test(flavor = "multi_thread")]
async fn watches_behave_as_in_etcd() {
    let (etcd, reference) = tokio::join!(Etcd::single(), ReferenceEtcd::start(&[]));
    let reference = reference.unwrap();
    for (name, client) in [("etcd", dial(&etcd.cluster.dialer(), &reference.address())), ("Drover", etcd.client(1))] {
        println!("checking {name}");
        requests_are_answered_in_order(&client).await;
        history_has_previous_values_and_can_be_filtered(&client).await;
        compaction_cancels_only_the_watches_below_it(&client).await;
        leases_and_compaction_cause_only_events_of_user_keys(&client).await;
    }
    wait_watches(&etcd, 0).await;
    etcd.cluster.assert_no_warnings(&[]);
}

async fn requests_are_answered_in_order(client: &Client) {
    let mut stream = Stream::open(client, key("a")).await;
    stream.create(Create { watch_id: 1, ..all_from(0) });
    stream.create(Create { watch_id: 1, ..key("a") });
    stream.create(Create { range_end: "a".into(), ..key("a") });
    stream.create(Create { range_end: "a".into(), ..key("b") });
    stream.requests.unbounded_send(pb::WatchRequest::default()).unwrap();
    [9, 0, 0].into_iter().for_each(|id| stream.cancel(id));
    stream.create(Create { start_revision: i64::MAX, ..key("a") });
    stream.cancel(1);
    stream.create(Create { watch_id: 1, ..key("") });
    stream.requests.close_channel();
    let duplicate = "-1 created canceled mvcc: duplicate watch ID provided on the WatchStream";
    let empty = "-1 created canceled mvcc: watcher range is empty";
    for expected in ["1 created", duplicate, empty, empty, "0 canceled", "2 created", "1 canceled", "1 created"] {
        assert_eq!(stream.said().await, expected);
    }
    write(client, &["a"], 1).await;
    write(client, &["\0"], 1).await;
    assert_eq!(stream.said().await, r"1 Put \x00");
    delete_all(client).await;
}

async fn history_has_previous_values_and_can_be_filtered(client: &Client) {
    let mut versions = Vec::new();
    for bytes in [1, 2] {
        write(client, &["k"], bytes).await;
        versions.push(client.call(range("k")).await.unwrap().kvs.pop());
    }
    let tombstone = pb::KeyValue { key: "k".into(), mod_revision: delete_all(client).await, ..Default::default() };
    let expected = [
        pb::Event { r#type: 0, kv: versions[0].clone(), prev_kv: None },
        pb::Event { r#type: 0, kv: versions[1].clone(), prev_kv: versions[0].clone() },
        pb::Event { r#type: 1, kv: Some(tombstone), prev_kv: versions[1].clone() },
    ];
    let first = kv(&expected[0]).mod_revision;
    for (start, filter, wanted) in [
        (first, None, 0..3),
        (first + 1, None, 1..3),
        (first, Some(FilterType::Noput), 2..3),
        (first, Some(FilterType::Nodelete), 0..2),
    ] {
        let filters = filter.into_iter().map(i32::from).collect();
        let mut stream = Stream::open(client, Create { prev_kv: true, filters, ..all_from(start) }).await;
        assert_eq!(stream.events(wanted.len()).await, expected[wanted]);
        stream.request_progress();
        assert_eq!(stream.said().await, "-1");
    }
}

async fn compaction_cancels_only_the_watches_below_it(client: &Client) {
    let mut running = Stream::open(client, all_from(0)).await;
    let mark = write(client, &["c"], 1).await;
    compact(client, mark).await;
    assert_eq!(running.said().await, "0 Put c");
    for start in [mark - 1, 1] {
        let mut stream = Stream::open(client, all_from(start)).await;
        let expected = WatchResponse { canceled: true, compact_revision: mark, ..Default::default() };
        assert_eq!(WatchResponse { header: None, ..stream.next().await }, expected);
        stream.create(all_from(mark));
        assert_eq!([stream.said().await, stream.said().await], ["1 created", "1 Put c"]);
    }
    delete_all(client).await;
    assert_eq!(running.said().await, "0 Delete c");
}

async fn leases_and_compaction_cause_only_events_of_user_keys(client: &Client) {
    let mut stream = Stream::open(client, all_from(0)).await;
    let lease = client.call(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id;
    // The first key has the bytes of an internal row's.
    let success = ["\0\0c", "z"].map(|key| pb::PutRequest { lease, ..put(key, "v") }.into()).into();
    let written = client.call(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    assert_eq!(stream.said().await, r"0 Put \x00\x00c Put z");
    compact(client, revision(written.header)).await;
    client.call(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
    assert_eq!(stream.said().await, r"0 Delete \x00\x00c Delete z");
    stream.request_progress();
    assert_eq!(stream.said().await, "-1");
}

/// The reference is older than these fixes.
#[tokio::test(flavor = "multi_thread")]
async fn watches_start_as_in_etcd_3_5_24() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    write(&client, &["a"], 1).await;
    let mark = delete_all(&client).await;
    compact(&client, mark).await;
    etcd.cluster.nodes()[0].kill().unwrap();
    etcd.cluster.start_all(TIMEOUT).await.unwrap();
    crate::etcd::port::wait_health(&etcd.address(1), 200).await;

    let mut stream = Stream::open(&etcd.client(1), all_from(mark)).await;
    assert_eq!(stream.said().await, "0 Delete a");
    for start in [-1, i64::MIN] {
        stream.create(all_from(start));
        assert_eq!(stream.said().await, "-1 created canceled etcdserver: mvcc: required revision has been compacted");
    }
    stream.create(key("a"));
    assert_eq!(stream.said().await, "1 created");
}
