//! Txns that run on the leader of their keys. The client uses node 1, and node 2 leads.

use std::time::Duration;

use drover_client::Grant;
use drover_etcdtypes::pb::compare::{CompareTarget, TargetUnion};
use drover_etcdtypes::pb::response_op::Response;
use drover_etcdtypes::{Client, pb};
use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::{GroupId, NodeId};
use futures::future::try_join_all;
use tonic::Code;

use super::leases::{LONG_TTL, attach, grant};
use super::restore::{all, attached_keys};
use super::{Etcd, dial, put, range, range_all};
use crate::watch_service::metric;

const EXECUTOR: NodeId = NodeId(2);

async fn forwarded(etcd: &Etcd, outcome: &str) -> f64 {
    metric(&etcd.cluster, &format!("drover_protocol_forwarded_total{{outcome=\"{outcome}\"")).await
}

pub async fn place_leaders(etcd: &Etcd, client: &Client) {
    for group in etcd.cluster.data_groups() {
        etcd.cluster.lead(group, EXECUTOR, TIMEOUT).await.unwrap();
    }
    let before = forwarded(etcd, "ran").await;
    let forwards = async || {
        let success = vec![range("a").into(), range("z").into()];
        let is_served = client.call(pb::TxnRequest { success, ..Default::default() }).await.is_ok();
        (is_served && forwarded(etcd, "ran").await > before).then_some(()).ok_or("not yet")
    };
    eventually("a forwarded Txn", forwards).await;
}

/// Puts `keys` and reads all rows if `b` has this version. Otherwise it puts `a`.
fn if_version(version: i64, keys: &[&'static str]) -> pb::TxnRequest {
    let target = CompareTarget::Version.into();
    let target_union = Some(TargetUnion::Version(version));
    pb::TxnRequest {
        compare: vec![pb::Compare { key: "b".into(), target, target_union, ..Default::default() }],
        success: keys.iter().map(|key| put(*key, vec![7; 4_000]).into()).chain([range_all().into()]).collect(),
        failure: vec![put("a", "failed").into()],
    }
}

async fn assert_succeeded_once(client: &Client, mut response: pb::TxnResponse, versions: &[i64]) {
    let rows = all(client).await;
    let header = response.header.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|kv| kv.version)), versions);
    assert_eq!((response.succeeded, header.member_id, header.revision), (true, 1, rows[0].mod_revision));
    std::assert_matches!(response.responses.pop().unwrap().response, Some(Response::ResponseRange(read)) if read.kvs == rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn leased_puts_and_txns_take_one_request_to_the_leader_and_do_not_conflict_there() {
    let etcd = Etcd::start(Cluster::builder().nodes(2).data_groups(1).set("raft.preset", "regions")).await;
    let clients @ [client, other] = &[etcd.client(1), etcd.client(2)];
    place_leaders(&etcd, client).await;
    let first = grant(other, LONG_TTL).await;
    let second = grant(client, LONG_TTL).await;
    let returned = forwarded(&etcd, "returned").await;
    // A put that is not forwarded is one commit.
    for (key, lease, previous, forwards) in [
        ("b", first, None, 1.0),
        ("c", first, None, 0.0),
        ("b", first, None, 0.0),
        ("b", first, Some(2), 1.0),
        ("b", second, None, 1.0),
    ] {
        let before = forwarded(&etcd, "ran").await;
        let response = client.call(pb::PutRequest { prev_kv: previous.is_some(), ..attach(key, lease) }).await.unwrap();
        assert_eq!(
            (response.prev_kv.map(|kv| kv.version), forwarded(&etcd, "ran").await - before),
            (previous, forwards)
        );
    }
    assert_eq!(attached_keys(client, first).await.unwrap().1, ["c"]);
    assert_eq!(attached_keys(client, second).await.unwrap().1, ["b"]);

    // The origin reads a long response itself.
    client.call(put("c", vec![1; 300_000])).await.unwrap();
    assert_succeeded_once(client, client.call(if_version(4, &["b"])).await.unwrap(), &[5, 2]).await;

    let raced = try_join_all((0..16).map(|number| clients[number % 2].call(if_version(5, &["b"])))).await.unwrap();
    assert_eq!(raced.iter().filter(|response| response.succeeded).count(), 1);
    assert_eq!((all(client).await[0].version, forwarded(&etcd, "returned").await), (15, returned));
    assert_eq!(client.call(attach("b", 7)).await.unwrap_err().code(), Code::NotFound);
}

/// Hazard H86.
#[tokio::test(flavor = "multi_thread")]
async fn a_txn_applies_once_and_gets_its_response_if_its_executor_stalls() {
    let builder = Cluster::builder().nodes(2).data_groups(2).with_tls();
    let etcd = Etcd::start(builder.set("raft.preset", "regions")).await;
    let admin = etcd.native().await;
    let executor = etcd.cluster.node(EXECUTOR);
    let grants = [Grant::ReadIn("etcd".into(), "".into()), Grant::WriteIn("etcd".into(), "".into())];
    admin.create_role("app", &grants).await.unwrap();
    admin.create_user("app", &["app"]).await.unwrap();
    let client = dial(&etcd.cluster.certs().dialer(Some("app")), &etcd.address(1));
    etcd.churn().await.place(b"z", GroupId(2)).await.unwrap();
    for (entry, moment, keys, versions) in [
        (TxnEntry::Commit, Moment::Answered, &["b"][..], &[1][..]),
        (TxnEntry::Commit, Moment::Unsent, &["b"], &[2]),
        (TxnEntry::Decide, Moment::Answered, &["z", "b"], &[3, 1]),
    ] {
        place_leaders(&etcd, &client).await;
        let point = CrashPoint::Txn(entry, moment);
        let before = forwarded(&etcd, "settled").await;
        executor.arm(None, Some(point)).unwrap();
        let depose = async {
            executor.wait_held(point, 1, TIMEOUT).await.unwrap();
            etcd.cluster.lead(GroupId(3), NodeId(1), TIMEOUT).await.unwrap();
        };
        let (response, ()) = tokio::join!(client.call(if_version(versions[0] - 1, keys)), depose);
        executor.arm(None, None).unwrap();
        assert_succeeded_once(&client, response.unwrap(), versions).await;
        assert_eq!(forwarded(&etcd, "settled").await - before, 1.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_txn_applies_once_and_gets_its_response_if_its_executor_dies_or_is_paused() {
    let etcd = Etcd::start(Cluster::builder().data_groups(1)).await;
    let client = etcd.client(1);
    let executor = etcd.cluster.node(EXECUTOR);
    place_leaders(&etcd, &client).await;
    executor.stop().unwrap();
    let response = client.call(if_version(0, &["b"])).await.unwrap();
    // The executor now reads the request, and takes its other branch.
    executor.resume().unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_succeeded_once(&client, response, &[1]).await;

    place_leaders(&etcd, &client).await;
    let point = CrashPoint::Txn(TxnEntry::Commit, Moment::Answered);
    executor.arm(Some(point), None).unwrap();
    assert_succeeded_once(&client, client.call(if_version(1, &["b"])).await.unwrap(), &[2]).await;
    executor.wait_crash(point, TIMEOUT).await.unwrap();
}
