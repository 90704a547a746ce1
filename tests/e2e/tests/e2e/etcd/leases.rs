//! Granting, renewing, inspecting and revoking leases.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_client::{Grant, GroupId};
use drover_etcdtypes::{Client, pb, row};
use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::wait::eventually;
use drover_tls::Dialer;
use futures::future::join_all;
use futures::{TryStreamExt, stream};
use tonic::{Code, Status};

use super::{Etcd, dial, put, range, range_all};
use crate::watch_service::metric;

pub const LONG_TTL: i64 = 3_600;

pub async fn grant(client: &Client, ttl: i64) -> i64 {
    client.call(pb::LeaseGrantRequest { id: 0, ttl }).await.unwrap().id
}

pub fn attach(key: impl Into<Bytes>, lease: i64) -> pb::PutRequest {
    pb::PutRequest { lease, ..put(key, "v") }
}

/// Renews the leases on one stream, and returns their TTLs.
pub async fn renew(client: &Client, ids: &[i64]) -> Result<Vec<i64>, Status> {
    let requests: Vec<_> = ids.iter().map(|&id| pb::LeaseKeepAliveRequest { id }).collect();
    let responses: Vec<_> = client.stream(stream::iter(requests)).await?.try_collect().await?;
    assert!(responses.iter().map(|response| &response.id).eq(ids));
    Ok(responses.iter().map(|response| response.ttl).collect())
}

pub async fn list(client: &Client) -> Vec<i64> {
    client.call(pb::LeaseLeasesRequest {}).await.unwrap().leases.iter().map(|lease| lease.id).collect()
}

pub async fn count(client: &Client, revision: i64) -> i64 {
    client.call(pb::RangeRequest { revision, count_only: true, ..range_all() }).await.unwrap().count
}

async fn revoke(client: &Client, id: i64) -> Result<i64, Status> {
    Ok(client.call(pb::LeaseRevokeRequest { id }).await?.header.unwrap().revision)
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.unwrap_err();
    assert_eq!((status.code(), status.message()), (code, &*format!("etcdserver: {text}")));
}

async fn assert_no_rows(etcd: &Etcd, id: i64) {
    let snapshot = etcd.native().await.snapshot(None);
    assert_eq!(snapshot.scan(row::index_range(id), false, 0).await.unwrap(), []);
    assert_eq!(snapshot.batch_get([row::lease_key(id), row::renewal_key(id)]).await.unwrap(), [None, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_limits_and_errors_are_those_of_etcd() {
    let (etcd, reference) = tokio::join!(Etcd::single(), ReferenceEtcd::start(&[]));
    let reference = reference.unwrap();
    for client in [dial(&Dialer::default(), &reference.address()), etcd.client(1)] {
        let grant_id =
            async |id, ttl| client.call(pb::LeaseGrantRequest { id, ttl }).await.map(|got| (got.id, got.ttl));
        let inspect = async |id, keys| client.call(pb::LeaseTimeToLiveRequest { id, keys }).await.unwrap();
        for (id, ttl) in [(1, 9_000_000_000), (-1, LONG_TTL), (2, 2 * LONG_TTL)] {
            assert_eq!(grant_id(id, ttl).await.unwrap(), (id, ttl));
        }
        assert_refused(grant_id(1, 9_000_000_001).await, Code::OutOfRange, "too large lease TTL");
        assert_refused(grant_id(1, 5).await, Code::FailedPrecondition, "lease already exists");
        assert_eq!(list(&client).await, [-1, 2, 1]);
        assert_eq!(
            renew(&client, &[-1, 7, 2, 0].repeat(100)).await.unwrap(),
            [LONG_TTL, 0, 2 * LONG_TTL, 0].repeat(100)
        );

        for (key, lease) in [("\0a", -1), ("b", -1), ("moved", -1), ("moved", 2), ("freed", -1), ("freed", 0)] {
            client.call(attach(key, lease)).await.unwrap();
        }
        let found = inspect(-1, true).await;
        assert!(found.granted_ttl == LONG_TTL && (LONG_TTL / 2..LONG_TTL).contains(&found.ttl), "{found:?}");
        assert_eq!(BTreeSet::from_iter(found.keys), ["\0a".into(), "b".into()].into());
        assert!(inspect(-1, false).await.keys.is_empty());

        let revision = revoke(&client, -1).await.unwrap();
        assert_eq!((count(&client, revision - 1).await, count(&client, revision).await), (4, 2));
        for id in [-1, 0] {
            assert_refused(revoke(&client, id).await, Code::NotFound, "requested lease not found");
            let missing = inspect(id, true).await;
            assert_eq!((missing.id, missing.ttl, missing.granted_ttl, missing.keys.len()), (id, -1, 0, 0));
        }
        assert_refused(client.call(attach("b", -1)).await, Code::NotFound, "requested lease not found");
        grant_id(-1, LONG_TTL).await.unwrap();
        assert!(inspect(-1, true).await.keys.is_empty());
        for ttl in [i64::MIN, 0, 1] {
            std::assert_matches!(grant_id(0, ttl).await.unwrap(), (1.., 2));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoke_that_races_with_puts_leaves_no_attached_key_and_deletes_no_other() {
    let etcd = Etcd::single().await;
    let client = &etcd.client(1);
    let churning = etcd.churn().await.start(&["\0\0l", "a"]);
    let other = grant(client, LONG_TTL).await;
    for round in 0..10 {
        let id = grant(client, LONG_TTL).await;
        let attaches = join_all((0..3).map(async |writer| {
            for n in 0.. {
                if let Err(status) = client.call(attach(format!("attached/{writer}/{n}"), id)).await {
                    assert_eq!(status.code(), Code::NotFound, "{status}");
                    assert_eq!(client.call(range(format!("attached/{writer}/0"))).await.unwrap().count, 0);
                    break;
                }
            }
        }));
        let reassign = async |lease_of: &dyn Fn(i64) -> i64| {
            for n in 0..4 {
                client.call(attach(format!("kept/{round}/{n}"), lease_of(n))).await.unwrap();
            }
        };
        reassign(&|_| id).await;
        let other_or_none = |n| other * (n % 2);
        let revision = tokio::join!(revoke(client, id), attaches, reassign(&other_or_none)).0.unwrap();
        let then = client.call(pb::RangeRequest { revision, ..range_all() }).await.unwrap().kvs;
        assert!(then.iter().all(|kv| kv.lease != id), "{then:?}");
        assert_eq!(count(client, 0).await, 4 * (round + 1));
        assert_no_rows(&etcd, id).await;
    }
    churning.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_lease_beyond_the_transaction_limits_takes_several_revisions() {
    let builder = Cluster::builder().nodes(1).data_groups(2).set("txn.max_mutations", 22);
    let builder = builder.set("txn.max_reads", 11).set("txn.max_validated_rows", 11);
    let etcd = Etcd::start(builder.set("limits.batch_bytes", 32 << 10).set("limits.value_bytes", 16 << 10)).await;
    let client = etcd.client(1);
    etcd.churn().await.place(b"0", GroupId(2)).await.unwrap();
    for (keys, key_bytes, in_last_revision) in [(10, 2, 10), (25, 2, 5), (9, 4_000, 1)] {
        let id = grant(&client, LONG_TTL).await;
        for n in 0..keys {
            let request = put(format!("{n:0key_bytes$}"), vec![0; 10_000]);
            client.call(pb::PutRequest { lease: id, ..request }).await.unwrap();
        }
        let before = client.call(range("a")).await.unwrap().header.unwrap().revision;
        let mut low = before;
        let mut high = revoke(&client, id).await.unwrap();
        assert_eq!(count(&client, high).await, 0);
        // The reaper may have deleted the last keys first, below the revision of the response.
        while high - low > 1 {
            let middle = low.midpoint(high);
            *(if count(&client, middle).await == 0 { &mut high } else { &mut low }) = middle;
        }
        assert_eq!(count(&client, low).await, in_last_revision);
        assert_no_rows(&etcd, id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_needs_write_and_listing_needs_read_on_every_key() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).with_tls().set("txn.max_mutations", 8)).await;
    let root = etcd.client(1);
    let admin = etcd.native().await;
    let user = async |name, grant| {
        admin.create_role(name, &[grant]).await.unwrap();
        admin.create_user(name, &[name]).await.unwrap();
        dial(&etcd.cluster.certs().dialer(Some(name)), &etcd.address(1))
    };
    let reader = user("sees", Grant::ReadIn("etcd".into(), "app/".into())).await;
    let writer = user("puts", Grant::WriteIn("etcd".into(), "app/".into())).await;
    // The larger lease takes several transactions, and the first has only keys that the writer may delete.
    for keys in [1, 7] {
        let id = grant(&writer, LONG_TTL).await;
        let inspect = |keys| pb::LeaseTimeToLiveRequest { id, keys };
        for key in (0..keys).map(|n| format!("app/{n}")).chain(["secret".to_owned()]) {
            root.call(attach(key, id)).await.unwrap();
        }
        for denied in [revoke(&writer, id).await.map(drop), reader.call(inspect(true)).await.map(drop)] {
            assert!(!format!("{denied:?}").contains("secret"), "{denied:?}");
            assert_refused(denied, Code::PermissionDenied, "permission denied");
        }
        root.call(put("secret", "v")).await.unwrap();
        assert_refused(revoke(&reader, id).await, Code::PermissionDenied, "permission denied");
        assert_refused(writer.call(inspect(true)).await, Code::PermissionDenied, "permission denied");
        assert_eq!(writer.call(inspect(false)).await.unwrap().granted_ttl, LONG_TTL);
        assert_eq!(reader.call(inspect(true)).await.unwrap().keys.len(), keys);
        assert_eq!(renew(&reader, &[id]).await.unwrap(), [LONG_TTL]);
        revoke(&writer, id).await.unwrap();
        assert_eq!(count(&root, 0).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_create_with_a_known_lease_is_one_request_and_notices_an_existing_key_or_a_revocation() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let lease = grant(&client, LONG_TTL).await;
    let create = async |number: u32| {
        let key = Bytes::from(number.to_string());
        let target = pb::compare::CompareTarget::Mod.into();
        let success = vec![attach(key.clone(), lease).into()];
        let target_union = Some(pb::compare::TargetUnion::ModRevision(0));
        let compare = vec![pb::Compare { key, target, target_union, ..Default::default() }];
        client.call(pb::TxnRequest { compare, success, failure: Vec::new() }).await
    };
    let requests = async || metric(&etcd.cluster, "drover_request_seconds_count").await;
    create(0).await.unwrap();
    let before = requests().await;
    let created = join_all((1..=200).map(&create)).await;
    assert!(requests().await - before < 400.0);
    assert!(!create(1).await.unwrap().succeeded);
    let at = created[0].as_ref().unwrap().header.unwrap().revision;
    let kv = client.call(range("1")).await.unwrap().kvs.remove(0);
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version, kv.lease, &*kv.value), (at, at, 1, lease, &b"v"[..]));

    assert!(create(201).await.unwrap().succeeded);
    revoke(&client, lease).await.unwrap();
    assert_refused(create(202).await, Code::NotFound, "requested lease not found");
    assert_eq!(count(&client, 0).await, 0);
    assert_no_rows(&etcd, lease).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_with_a_known_lease_fails_if_a_revocation_overtakes_it() {
    let etcd = Etcd::start(Cluster::builder().nodes(2).data_groups(1)).await;
    let client = etcd.client(1);
    let node = &etcd.cluster.nodes()[0];
    let lease = grant(&client, LONG_TTL).await;
    let point = CrashPoint::Txn(TxnEntry::Commit, Moment::Unsent);
    client.call(attach("old", lease)).await.unwrap();
    node.arm(None, Some(point)).unwrap();
    let overtake = async {
        node.wait_held(point, 2, TIMEOUT).await.unwrap();
        revoke(&etcd.client(2), lease).await.unwrap();
        node.arm(None, None).unwrap();
    };
    for put in tokio::join!(join_all(["old", "new"].map(|key| client.call(attach(key, lease)))), overtake).0 {
        assert_refused(put, Code::NotFound, "requested lease not found");
    }
    assert_eq!(count(&client, 0).await, 0);
    assert_no_rows(&etcd, lease).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_lease_stays_ended_after_a_move_a_merge_its_expiry_or_a_drop() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(2)).await;
    let client = etcd.client(1);
    let churn = etcd.churn().await;
    let known = async |key: &'static str, ttl| {
        let lease = grant(&client, ttl).await;
        client.call(attach(key, lease)).await.unwrap();
        lease
    };
    let assert_ended = async |lease| {
        assert_refused(client.call(attach("k", lease)).await, Code::NotFound, "requested lease not found")
    };
    let live = known("live", LONG_TTL).await;
    let expiring = known("expiring", 4).await;
    let revoked = join_all([(); 3].map(|()| known("k", LONG_TTL))).await;
    for lease in &revoked {
        revoke(&client, *lease).await.unwrap();
    }
    // The keys leave the leases' group, the leases follow them, and the two routes merge.
    for (step, lease) in revoked.into_iter().enumerate() {
        match step {
            0 => churn.place(b"a", GroupId(2)).await.unwrap(),
            1 => churn.place(b"\0", GroupId(2)).await.unwrap(),
            _ => churn.merge(b"a").await.unwrap(),
        }
        assert_ended(lease).await;
        for key in ["live".to_owned(), format!("new{step}")] {
            client.call(attach(key, live)).await.unwrap();
        }
    }
    assert_eq!(client.call(range("live")).await.unwrap().kvs[0].version, 4);
    assert_eq!(client.call(pb::LeaseTimeToLiveRequest { id: live, keys: true }).await.unwrap().keys.len(), 4);
    eventually("the expiry", async || (count(&client, 0).await == 4).then_some(()).ok_or("not yet")).await;
    assert_ended(expiring).await;

    churn.client.detach_keyspace("etcd", "test").await.unwrap();
    churn.client.drop_keyspace("etcd", "test").await.unwrap();
    etcd.wait_serving().await;
    assert_ended(live).await;
}
