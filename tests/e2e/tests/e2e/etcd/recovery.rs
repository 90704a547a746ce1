//! `drover recover` with an etcd keyspace. Node 1 survives with group 3, and groups 1 and 2 are lost.

use bytes::Bytes;
use drover_client::GroupId;
use drover_datadir::keyspaces;
use drover_etcdtypes::pb;
use drover_etcdtypes::row::{REPAIR_KEY, index_key, lease_key, renewal_key};
use drover_testkit::wait::eventually;

use super::restore::{all, assert_continues_after, assert_lease_is_lost, attached_keys, grant, put_leased, revision};
use super::{Etcd, range};
use crate::recovery::{apply_and_start, layout, plan};

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_without_the_catalog_keeps_revisions_and_repairs_leases_that_lost_rows() {
    let etcd = Etcd::start(layout([&[2], &[3], &[1]])).await;
    let client = etcd.client(1);
    let native = etcd.native().await;
    for (id, key) in (1..).zip(["no index", "no key", "no lease", "no renewal", "whole"]) {
        grant(&client, id, 3_600).await;
        put_leased(&client, key, id).await;
    }
    let mut expected = all(&client).await;
    let churn = etcd.churn().await;
    expected.retain(|kv| kv.key != "no key" && kv.key != "no lease");
    // One lost range has the index of lease 1. The other rows are deleted, which saves three moves.
    assert_eq!(churn.split(&index_key(1, b"")).await.unwrap(), GroupId(3));
    churn.split(&index_key(2, b"")).await.unwrap();
    churn.place(&index_key(1, b""), GroupId(2)).await.unwrap();
    native.detach_keyspace("etcd", "test").await.unwrap();
    for key in [Bytes::from("no key"), lease_key(3), renewal_key(4)] {
        native.delete(key).await.unwrap();
    }
    native.attach_keyspace("etcd", Default::default(), "test").await.unwrap();
    let is_saved = async || {
        let saved = keyspaces::read(&etcd.cluster.dir().join("node-1")).unwrap();
        saved.named("etcd").filter(|one| one.served.as_ref().unwrap().epoch == 2).map(drop).ok_or("not yet")
    };
    eventually("node 1 to save the attach", is_saved).await;
    etcd.wait_serving().await;
    let last = revision(&client).await;
    etcd.cluster.kill_all().unwrap();

    let plan = plan(&etcd.cluster, &[1]).await;
    assert!(plan.keyspaces[0].outcome.contains("keys whose lease is lost"), "{plan:#?}");
    apply_and_start(&etcd.cluster, &plan).await;
    etcd.wait_serving().await;
    let client = etcd.client(1);
    let native = etcd.native().await;
    assert_lease_is_lost(&client, 3).await;
    eventually("the repair", async || native.get(REPAIR_KEY).await.unwrap().ok_or("not yet")).await;
    assert_eq!(all(&client).await, expected);
    assert_continues_after(&client, last).await;
    assert_eq!(attached_keys(&client, 2).await, Some((3_600, vec![])));
    assert_eq!(attached_keys(&client, 4).await, Some((3_600, vec!["no renewal".into()])));
    assert_eq!(native.get(renewal_key(3)).await.unwrap(), None);
    client.call(pb::LeaseRevokeRequest { id: 1 }).await.unwrap();
    assert_eq!(client.call(range("no index")).await.unwrap().count, 0);
}
