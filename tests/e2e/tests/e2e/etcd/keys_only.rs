//! Counts and lists of keys, which leaders serve from the heads of the values.

use drover_etcdtypes::pb;
use drover_testkit::Cluster;

use super::{Etcd, put, range_all};

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_counts_of_large_values_are_exact_on_every_node_and_at_every_revision() {
    let etcd = Etcd::start(Cluster::builder().nodes(3)).await;
    let client = etcd.client(1);
    let mut states = Vec::new();
    let lease = client.call(pb::LeaseGrantRequest { ttl: 600, id: i64::MAX }).await.unwrap().id;
    for round in 0..3 {
        for n in round * 10..round * 10 + 30 {
            client.call(pb::PutRequest { lease, ..put(format!("{n:02}"), vec![7; 4_096]) }).await.unwrap();
        }
        client.call(pb::DeleteRangeRequest { key: format!("0{round}").into(), ..Default::default() }).await.unwrap();
        let pb::RangeResponse { header, mut kvs, .. } = client.call(range_all()).await.unwrap();
        assert_eq!(kvs.len(), 29 + round * 9);
        kvs.iter_mut().for_each(|kv| kv.value.clear());
        states.push((header.unwrap().revision, kvs));
        for client in (1..=3).map(|node| etcd.client(node)) {
            for (revision, kvs) in &states {
                let all = || pb::RangeRequest { revision: *revision, ..range_all() };
                assert_eq!(client.call(pb::RangeRequest { limit: 1, ..all() }).await.unwrap().count, kvs.len() as i64);
                assert_eq!(client.call(pb::RangeRequest { keys_only: true, ..all() }).await.unwrap().kvs, *kvs);
            }
        }
    }
}
