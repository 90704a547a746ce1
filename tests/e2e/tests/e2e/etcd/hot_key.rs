//! Concurrent puts of one key.

use drover_etcdtypes::pb;
use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::future::try_join_all;

use super::{Etcd, put, range};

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

/// Hazard H81.
#[tokio::test(flavor = "multi_thread")]
async fn a_txn_fails_if_a_compared_revision_changes_before_its_commit() {
    let etcd = Etcd::start(Cluster::builder().nodes(2).data_groups(1)).await;
    let (node, point) = (&etcd.cluster.nodes()[0], CrashPoint::Txn(TxnEntry::Commit, Moment::Unsent));
    let (target, target_union) =
        (pb::compare::CompareTarget::Mod.into(), Some(pb::compare::TargetUnion::ModRevision(0)));
    let compare = vec![pb::Compare { key: "k".into(), target, target_union, ..Default::default() }];
    let (client, txn) =
        (etcd.client(1), pb::TxnRequest { compare, success: vec![put("l", "v").into()], failure: vec![] });
    node.arm(None, Some(point)).unwrap();
    let overtake = async {
        node.wait_held(point, 1, TIMEOUT).await.unwrap();
        etcd.client(2).call(put("k", "v")).await.unwrap();
        node.arm(None, None).unwrap();
    };
    assert!(!tokio::join!(client.call(txn), overtake).0.unwrap().succeeded);
}
