//! Backup and restore of an etcd keyspace, and the checks that import and recovery share with them.

use bytes::Bytes;
use drover_etcdtypes::{Client, pb};
use drover_testkit::Cluster;
use drover_testkit::wait::eventually;

use super::{Etcd, put, range, range_all};
use crate::cli::Cli;

pub async fn all(client: &Client) -> Vec<pb::KeyValue> {
    client.call(range_all()).await.unwrap().kvs
}

pub async fn revision(client: &Client) -> i64 {
    client.call(range("a")).await.unwrap().header.unwrap().revision
}

pub async fn grant(client: &Client, id: i64, ttl: i64) {
    client.call(pb::LeaseGrantRequest { id, ttl }).await.unwrap();
}

pub async fn put_leased(client: &Client, key: impl Into<Bytes>, lease: i64) {
    client.call(pb::PutRequest { lease, ..put(key, rand::random::<u32>().to_string()) }).await.unwrap();
}

pub async fn delete(client: &Client, key: impl Into<Bytes>) {
    client.call(pb::DeleteRangeRequest { key: key.into(), ..Default::default() }).await.unwrap();
}

/// The granted TTL and the keys of a live lease.
pub async fn attached_keys(client: &Client, id: i64) -> Option<(i64, Vec<Bytes>)> {
    let mut lease = client.call(pb::LeaseTimeToLiveRequest { id, keys: true }).await.unwrap();
    lease.keys.sort();
    (lease.ttl > 0).then_some((lease.granted_ttl, lease.keys))
}

pub async fn assert_lease_is_lost(client: &Client, lease: i64) {
    let refusal = client.call(pb::PutRequest { lease, ..put("orphan", "v") }).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: requested lease not found");
}

/// Checks that `last` is compacted, and that an update of the last key gets a higher revision and the next version.
pub async fn assert_continues_after(client: &Client, last: i64) {
    let refusal = client.call(pb::RangeRequest { revision: last, ..range("a") }).await.unwrap_err();
    assert!(refusal.message().ends_with("has been compacted"), "{refusal}");
    let current = pb::RangeRequest { revision: revision(client).await, ..range_all() };
    let old = client.call(current).await.unwrap().kvs.pop().unwrap();
    put_leased(client, old.key.clone(), old.lease).await;
    let new = client.call(range(old.key)).await.unwrap().kvs.remove(0);
    assert_eq!((new.create_revision, new.version), (old.create_revision, old.version + 1));
    assert!(new.mod_revision > last);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_versions_revisions_and_leases_and_repeats_no_revision_under_another_step() {
    let node = || Cluster::builder().nodes(1).data_groups(1);
    let (source, target) = tokio::join!(
        Etcd::start(node().set("etcd.timestamp_step", 16)),
        Etcd::start(node().set("etcd.keyspace", "copy"))
    );
    let client = source.client(1);
    let cli = Cli::of(&source.cluster);
    let repository = source.cluster.dir().join("backups");
    let [backup, restore] =
        ["backup create", "restore"].map(|verb| format!("{verb} {} --timeout 60s", repository.display()));
    grant(&client, 1, 3_600).await;
    for (key, lease) in [("\0", 0), ("again", 0), ("leased", 1), ("updated", 0), ("z", 0)] {
        put_leased(&client, key, lease).await;
    }
    cli.text(&backup).await;
    delete(&client, "again").await;
    for key in ["again", "updated"] {
        put_leased(&client, key, 0).await;
    }
    let early = all(&client).await;
    let at = source.native().await.now().await.unwrap();
    put_leased(&client, "updated", 0).await;
    cli.text(&format!("{backup} --incremental")).await;
    let late = all(&client).await;
    grant(&client, 2, 3_600).await;
    put_leased(&client, "lost", 2).await;

    cli.refused(&restore, "FAILED_PRECONDITION").await;
    Cli::of(&target.cluster).text(&format!("{restore} --keyspace etcd --to-keyspace copy --at {at}")).await;
    let last = revision(&client).await;
    cli.text("keyspace detach etcd --timeout 60s").await;
    let native = source.native().await;
    native.drop_keyspace("etcd", "test").await.unwrap();
    eventually("the listener to create the keyspace again", async || client.call(range("a")).await).await;
    cli.text(&restore).await;

    for (restored, expected) in [(target, early), (source, late)] {
        restored.wait_serving().await;
        let client = restored.client(1);
        assert_lease_is_lost(&client, 2).await;
        assert_eq!(all(&client).await, expected);
        assert_continues_after(&client, last).await;
        assert_eq!(attached_keys(&client, 1).await, Some((3_600, vec!["leased".into()])));
        // The second put knows its lease, and must not keep the restored revision.
        for key in ["new", "leased"] {
            put_leased(&client, key, 1).await;
        }
        let kv = client.call(range("leased")).await.unwrap().kvs.remove(0);
        assert!(kv.version == 2 && kv.create_revision <= last && kv.mod_revision > last, "{kv:?}");
    }
}
