//! Concurrent puts of one key.

use drover_etcdtypes::pb;
use drover_testkit::Cluster;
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
