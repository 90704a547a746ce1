//! Concurrent puts of one key.

use drover_etcdtypes::pb;
use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::future::try_join_all;

use super::{Etcd, put, range};
use crate::watch_service::metric;

#[tokio::test(flavor = "multi_thread")]
async fn puts_with_and_without_a_lease_form_one_chain_of_versions() {
    let etcd = Etcd::start(Cluster::builder()).await;
    let clients = [1, 2, 3].map(|node| etcd.client(node));
    let lease = clients[0].call(pb::LeaseGrantRequest { ttl: 3_600, id: 0 }).await.unwrap().id;
    let puts = (0..60).map(|number| {
        let lease = if number % 20 == 10 { lease } else { 0 };
        clients[number % 3].call(pb::PutRequest { prev_kv: true, lease, ..put("k", vec![0; number * 100]) })
    });
    let responses = try_join_all(puts).await.unwrap().into_iter();
    let mut chain: Vec<_> = responses.map(|put| (put.header.unwrap().revision, put.prev_kv)).collect();
    chain.sort_by_key(|(revision, _)| *revision);
    assert_eq!(chain[0].1, None);
    for (version, pair) in (1..).zip(chain.windows(2)) {
        let kv = pair[1].1.as_ref().unwrap();
        assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (chain[0].0, pair[0].0, version));
    }

    clients[0].call(pb::PutRequest { lease, ..put("k", "attached") }).await.unwrap();
    clients[1].call(put("k", "detached")).await.unwrap();
    clients[2].call(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
    assert_eq!(clients[0].call(range("k")).await.unwrap().kvs[0].version, 62);
}

#[tokio::test(flavor = "multi_thread")]
async fn txns_that_share_a_key_do_not_conflict_and_keep_their_own_revisions() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(2)).await;
    let client = etcd.client(1);
    let churn = etcd.churn().await;
    churn.place(b"a", churn.groups[0]).await.unwrap();
    churn.place(b"z", churn.groups[1]).await.unwrap();
    let requests = async || metric(&etcd.cluster, "drover_request_seconds_count").await;
    // In one group a Txn is one commit. Across groups that is refused, and a read and another commit follow.
    for (shared, requests_each) in [("b", 1.0), ("z", 3.0)] {
        let before = requests().await;
        let txns = (0..128).map(|number| {
            let success = vec![put(format!("a{number}"), shared).into(), put(shared, vec![number; 4_000]).into()];
            client.call(pb::TxnRequest { success, ..Default::default() })
        });
        let responses = try_join_all(txns).await.unwrap();
        assert!(requests().await - before < 128.0 * (requests_each + 0.5));
        let mut chain: Vec<_> = responses.iter().map(|txn| txn.header.unwrap().revision).zip(0..).collect();
        chain.sort_unstable();
        for (version, (revision, number)) in (1..).zip(chain.clone()) {
            let kv = client.call(pb::RangeRequest { revision, ..range(shared) }).await.unwrap().kvs.remove(0);
            assert_eq!(
                (kv.create_revision, kv.mod_revision, kv.version, kv.value[0]),
                (chain[0].0, revision, version, number)
            );
        }
    }

    // Apply cannot detach a key from its lease, and must then write neither key.
    let lease = client.call(pb::LeaseGrantRequest { ttl: 3_600, id: 0 }).await.unwrap().id;
    client.call(pb::PutRequest { lease, ..put("d", "attached") }).await.unwrap();
    let success = vec![put("c", "new").into(), put("d", "detached").into()];
    client.call(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    client.call(pb::LeaseRevokeRequest { id: lease }).await.unwrap();
    for (key, version) in [("c", 1), ("d", 2)] {
        assert_eq!(client.call(range(key)).await.unwrap().kvs[0].version, version);
    }
}

/// Hazard H81.
#[tokio::test(flavor = "multi_thread")]
async fn a_txn_fails_if_a_compared_revision_changes_before_its_commit() {
    let etcd = Etcd::start(Cluster::builder().nodes(2).data_groups(1)).await;
    let node = &etcd.cluster.nodes()[0];
    let point = CrashPoint::Txn(TxnEntry::Commit, Moment::Unsent);
    let target = pb::compare::CompareTarget::Mod.into();
    let target_union = Some(pb::compare::TargetUnion::ModRevision(0));
    let compare = vec![pb::Compare { key: "k".into(), target, target_union, ..Default::default() }];
    let client = etcd.client(1);
    let txn = pb::TxnRequest { compare, success: vec![put("l", "v").into()], failure: vec![] };
    etcd.cluster.lead(etcd.cluster.data_groups()[0], node.id(), TIMEOUT).await.unwrap();
    node.arm(None, Some(point)).unwrap();
    let overtake = async {
        node.wait_held(point, 1, TIMEOUT).await.unwrap();
        etcd.client(2).call(put("k", "v")).await.unwrap();
        node.arm(None, None).unwrap();
    };
    assert!(!tokio::join!(client.call(txn), overtake).0.unwrap().succeeded);
}
