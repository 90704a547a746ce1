//! Responses, range deletes and Txns beyond the memory and the limits of a request.

use drover_etcdtypes::pb::range_request::{SortOrder, SortTarget};
use drover_etcdtypes::pb::response_op::Response;
use drover_etcdtypes::{Client, pb};
use drover_testkit::Cluster;
use drover_tls::Dialer;
use drover_types::NodeId;
use futures::future::join_all;
use http_body_util::BodyExt;
use prost::Message;
use tonic::Code;

use super::raw::{Raw, framed};
use super::{Etcd, put, range, range_all};

fn key(number: usize) -> String {
    format!("/registry/pods/{number:07}")
}

fn always(success: impl IntoIterator<Item = impl Into<pb::RequestOp>>) -> pb::TxnRequest {
    pb::TxnRequest { success: success.into_iter().map(Into::into).collect(), ..Default::default() }
}

fn delete_all(prev_kv: bool) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "/".into(), range_end: "0".into(), prev_kv }
}

/// Returns the rows.
async fn fill(client: &Client, count: usize, bytes: usize, per_txn: usize) -> Vec<pb::KeyValue> {
    let mut rows = Vec::new();
    for numbers in Vec::from_iter(0..count).chunks(per_txn) {
        let puts: Vec<_> = numbers.iter().map(|number| put(key(*number), vec![*number as u8; bytes])).collect();
        let at = client.call(always(puts.clone())).await.unwrap().header.unwrap().revision;
        let row = pb::KeyValue { create_revision: at, mod_revision: at, version: 1, ..Default::default() };
        rows.extend(puts.into_iter().map(|put| pb::KeyValue { key: put.key, value: put.value, ..row.clone() }));
    }
    rows
}

/// The rows of all operations.
fn rows_of(response: pb::TxnResponse) -> Vec<pb::KeyValue> {
    let rows = response.responses.into_iter().flat_map(|one| match one.response.unwrap() {
        Response::ResponseRange(range) => range.kvs,
        Response::ResponseDeleteRange(delete) => delete.prev_kvs,
        Response::ResponsePut(_) => Vec::new(),
        Response::ResponseTxn(nested) => rows_of(nested),
    });
    rows.collect()
}

fn assert_peak_below(etcd: &Etcd, limit_mib: u64) {
    let peak_mib = etcd.cluster.node(NodeId(1)).peak_resident_bytes().unwrap() >> 20;
    eprintln!("the node took {peak_mib} MiB");
    assert!(peak_mib < limit_mib);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_of_every_shape_may_exceed_the_memory_for_requests() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).set("limits.inflight_bytes", "16MiB")).await;
    let client = &etcd.client(1);
    let rows = fill(client, 60, 200_000, 1).await;
    for all in join_all((0..6).map(async |_| etcd.client(1).call(range_all()).await.unwrap())).await {
        assert!(all.kvs == rows && (all.count, all.more) == (60, false));
    }
    for target in [SortTarget::Key, SortTarget::Mod] {
        let sort_target = target.into();
        let sort_order = SortOrder::Descend.into();
        let page = client.call(pb::RangeRequest { limit: 50, sort_target, sort_order, ..range_all() }).await.unwrap();
        assert!(page.kvs.iter().eq(rows[10..].iter().rev()) && (page.count, page.more) == (60, true), "{target:?}");
    }
    assert!(rows_of(client.call(always((0..60).map(key).map(range))).await.unwrap()) == rows);

    let mut gateway = Raw::http1(&Dialer::default(), &etcd.address(1)).await;
    let (_, json) = gateway.json(r#"POST /v3/kv/range {"key":"Lw==","range_end":"MA=="}"#).await;
    assert!(json["kvs"].as_array().unwrap().iter().map(|kv| kv["value"].as_str().unwrap().len()).eq([266_668; 60]));

    let past = pb::RangeRequest { revision: rows[39].mod_revision, ..range_all() };
    let operations: [pb::RequestOp; 2] = [put(key(30), "new").into(), always([range_all(), past]).into()];
    let seen = rows_of(client.call(always(operations)).await.unwrap());
    let changed = [&rows[..30], &client.call(range(key(30))).await.unwrap().kvs, &rows[31..]].concat();
    assert!(seen == [&changed, &rows[..40]].concat());
    let operations: [pb::RequestOp; 2] = [range(key(0)).into(), delete_all(true).into()];
    assert!(rows_of(client.call(always(operations)).await.unwrap()) == [&rows[..1], &changed].concat());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_long_response_keeps_its_revision_through_a_delete_and_a_kill() {
    let etcd = Etcd::start(Cluster::builder().data_groups(1)).await;
    let rows = fill(&etcd.client(1), 100, 900_000, 1).await;
    etcd.cluster.lead_all(NodeId(3)).await.unwrap();
    let mut raw = Raw::http2(&Dialer::default(), &etcd.address(1)).await;
    let unread = raw.open("/etcdserverpb.KV/Range", framed(&range_all().encode_to_vec())).await;
    assert_eq!(etcd.client(2).call(delete_all(false)).await.unwrap().deleted, 100);
    etcd.cluster.node(NodeId(3)).kill().unwrap();
    let message = unread.into_body().collect().await.unwrap().to_bytes();
    assert!(pb::RangeResponse::decode(message.slice(5..)).unwrap().kvs == rows);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_response_has_up_to_2_gib_in_bounded_memory() {
    let etcd = Etcd::single().await;
    fill(&etcd.client(1), 20, 1 << 20, 1).await;
    let refused = etcd.client(1).call(always(vec![range_all(); 103])).await.map(drop).unwrap_err();
    assert!(refused.code() == Code::ResourceExhausted && refused.message().contains("2 GiB"), "{refused}");
    let mut raw = Raw::http2(&Dialer::default(), &etcd.address(1)).await;
    let mut bytes = 0;
    let mut response = raw.open("/etcdserverpb.KV/Txn", framed(&always(vec![range_all(); 102]).encode_to_vec())).await;
    while let Some(frame) = response.frame().await {
        bytes += frame.unwrap().data_ref().map_or(0, |data| data.len());
    }
    assert_eq!(bytes >> 20, 2_040);
    assert_peak_below(&etcd, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_may_write_ten_times_as_much_as_a_request() {
    let builder = Cluster::builder().nodes(1).data_groups(2).set("etcd.max_txn_ops", 500);
    let etcd = Etcd::start(builder.set("txn.max_mutations", 500)).await;
    let client = &etcd.client(1);
    let churn = etcd.churn().await;
    churn.place(key(0).as_bytes(), churn.groups[0]).await.unwrap();
    churn.place(key(250).as_bytes(), churn.groups[1]).await.unwrap();
    let too_many = client.call(always((0..501).map(key).map(range))).await.unwrap_err();
    assert_eq!(too_many.message(), "etcdserver: too many operations in txn request");

    let rows = fill(client, 5_001, 100, 500).await;
    assert_eq!(client.call(delete_all(false)).await.unwrap_err().message(), "etcdserver: request is too large");
    let deleted = client.call(pb::DeleteRangeRequest { key: key(1).into(), ..delete_all(true) }).await.unwrap();
    assert!(deleted.deleted == 5_000 && deleted.prev_kvs == rows[1..]);
    let at = deleted.header.unwrap().revision;
    for (revision, count) in [(at - 1, 5_001), (at, 1)] {
        let counted = client.call(pb::RangeRequest { revision, count_only: true, ..range_all() }).await.unwrap();
        assert_eq!(counted.count, count);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_delete_removes_a_million_keys_that_a_client_keeps_writing() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).set("etcd.max_txn_ops", 16_384)).await;
    let client = &etcd.client(1);
    fill(client, 1_000_000, 10, 16_384).await;
    let write = async {
        loop {
            // A put times out while the delete holds its key.
            let _ = client.call(put(key(7), "again")).await;
        }
    };
    tokio::select! {
        deleted = client.call(delete_all(false)) => assert_eq!(deleted.unwrap().deleted, 1_000_000),
        () = write => {}
    }
    assert!(client.call(range_all()).await.unwrap().kvs.iter().all(|kv| kv.value == "again"));
    assert_peak_below(&etcd, 1_024);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_delete_passes_more_deleted_keys_than_a_commit_validates() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("etcd.max_txn_ops", 16_384);
    let etcd = Etcd::start(builder.set("txn.max_validated_keys", 800_000)).await;
    let client = &etcd.client(1);
    fill(client, 810_000, 0, 16_384).await;
    assert_eq!(client.call(delete_all(false)).await.unwrap().deleted, 810_000);
    fill(client, 3, 0, 3).await;
    assert_eq!(client.call(delete_all(false)).await.unwrap().deleted, 3);
}
