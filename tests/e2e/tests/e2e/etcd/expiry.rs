//! Leases expire, and never early.

use std::time::{Duration, Instant};

use drover_client::{AttachOptions, GroupId, NodeId};
use drover_etcdtypes::{Client, pb, row};
use drover_guards::{CrashPoint, Place};
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::preload::NORMAL_RATE;
use drover_testkit::wait::{eventually, wait_until};
use drover_testkit::{Cluster, wait_for_match};
use futures::{StreamExt, stream};
use tokio::time::sleep;
use tonic::Code;

use super::leases::{LONG_TTL, attach, count, grant, list, renew};
use super::{Etcd, range_all};
use crate::admission::wait_metric;
use crate::disk_full::SmallDisk;

const TTL: Duration = Duration::from_secs(4);
/// The part of an outage that may count against a TTL.
const UNNOTICED: Duration = Duration::from_secs(1);

/// Grants a lease with one key, and renews it under a running reaper. Returns a time just before that renewal.
async fn start_lease(etcd: &Etcd) -> (i64, Instant) {
    let client = etcd.client(1);
    let native = etcd.native().await;
    let attempt = async || -> Result<_, Box<dyn std::error::Error>> {
        let id = client.call(pb::LeaseGrantRequest { id: 0, ttl: TTL.as_secs().cast_signed() }).await?.id;
        client.call(attach("key", id)).await?;
        native.get(row::CLOCK_KEY).await?.ok_or("no reaper")?;
        let renewed = Instant::now();
        if renew(&client, &[id]).await? == [0] { Err("expired".into()) } else { Ok((id, renewed)) }
    };
    eventually("a lease", attempt).await
}

async fn wait_no_keys(client: &Client) {
    wait_for_match!("the keys to be deleted", TIMEOUT, client.call(range_all()).await,
        Ok(response) if response.count == 0);
}

/// Asserts that an outage longer than the TTL does not count against it, and that the lease expires afterwards.
async fn assert_outage_is_not_counted(etcd: &Etcd, begin: impl AsyncFnOnce(i64), end: impl AsyncFnOnce()) {
    let (id, renewed) = start_lease(etcd).await;
    begin(id).await;
    sleep(2 * TTL).await;
    end().await;
    wait_no_keys(&etcd.client(1)).await;
    assert!(renewed.elapsed() >= 3 * TTL - UNNOTICED, "expired after {:?}", renewed.elapsed());
}

/// Three nodes, of which node 3 has no etcd port.
pub fn three_nodes() -> ClusterBuilder {
    Cluster::builder().data_groups(2).etcd_except(NodeId(3))
}

async fn with_small_disk(node: NodeId) -> (Etcd, SmallDisk) {
    let builder = three_nodes().set("disk.reserve_bytes", 32 << 20).set("disk.check_interval_ms", 50);
    let builder = builder.set("storage.raftlog_file_bytes", 4 << 20).set("storage.raftlog_max_bytes", 16 << 20);
    let etcd = Etcd::of(builder.prepare().unwrap());
    let disk = SmallDisk::mount(etcd.cluster.node(node).data_dir(), 128);
    etcd.cluster.start_all(TIMEOUT).await.unwrap();
    etcd.wait_serving().await;
    (etcd, disk)
}

/// Leaves the renewal rows on node 3 alone. The clock row and the keys stay available without that node.
pub async fn confine_renewals(etcd: &Etcd) {
    let churn = etcd.churn().await;
    for (key, group) in [(&b"\0\0a"[..], 2), (row::renewal_range().start(), 3), (b"\0\0s", 2)] {
        churn.place(key, GroupId(group)).await.unwrap();
    }
    for (group, node) in [(1, 1), (2, 1), (3, 3)] {
        etcd.cluster.lead(GroupId(group), NodeId(node), TIMEOUT).await.unwrap();
    }
    for node in [1, 2] {
        let remove = async || churn.client.remove_replicas(GroupId(3), &[NodeId(node)], "test").await;
        eventually("the removal of a replica", remove).await;
    }
    wait_for_match!("group 3 to have one voter", TIMEOUT, etcd.cluster.node_status(NodeId(3)).await.unwrap().replicas,
        replicas if replicas.iter().any(|replica| replica.voters == [3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_cluster_time_does_not_shorten_a_lease() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).with_preload()).await;
    let client = etcd.client(1);
    let long = grant(&client, LONG_TTL).await;
    let (id, renewed) = start_lease(&etcd).await;
    etcd.cluster.node(NodeId(1)).faults().set_day(86_400_000, NORMAL_RATE).unwrap();
    wait_no_keys(&client).await;
    assert!(renewed.elapsed() >= TTL);
    assert!(client.call(pb::LeaseTimeToLiveRequest { id: long, keys: false }).await.unwrap().ttl > LONG_TTL / 2);
    assert_eq!(renew(&client, &[id, long]).await.unwrap(), [0, LONG_TTL]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reaper_finishes_a_revocation_that_a_crash_interrupted() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(2).set("txn.max_mutations", 6)).await;
    let client = etcd.client(1);
    let node = etcd.cluster.node(NodeId(1));
    // Closing then writes to one group, and deleting the keys is the first two-phase commit.
    etcd.churn().await.place(b"a", GroupId(2)).await.unwrap();
    let id = grant(&client, LONG_TTL).await;
    for key in ["a", "b", "c"] {
        client.call(attach(key, id)).await.unwrap();
    }
    let point = CrashPoint::At(Place::TxnPrepared);
    node.arm(Some(point), None).unwrap();
    client.call(pb::LeaseRevokeRequest { id }).await.unwrap_err();
    node.wait_crash(point, TIMEOUT).await.unwrap();
    node.arm(None, None).unwrap();
    node.start().unwrap();
    wait_no_keys(&client).await;
    assert!(list(&client).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_meets_a_closed_lease_first_deletes_its_keys() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let native = etcd.native().await;
    let mut closed = row::Lease::open(LONG_TTL);
    closed.is_closed = true;
    for id in 1..=5 {
        client.call(pb::LeaseGrantRequest { id, ttl: LONG_TTL }).await.unwrap();
        client.call(attach(id.to_string(), id)).await.unwrap();
    }
    native.detach_keyspace("etcd", "test").await.unwrap();
    for id in 1..=5 {
        native.put(row::lease_key(id), closed.encode()).await.unwrap();
        native.delete(row::renewal_key(id)).await.unwrap();
    }
    native.attach_keyspace("etcd", AttachOptions::default(), "test").await.unwrap();
    for id in 1..=5 {
        match id {
            1 => assert_eq!(renew(&client, &[id]).await.unwrap(), [0]),
            2 => assert_eq!(client.call(pb::LeaseTimeToLiveRequest { id, keys: true }).await.unwrap().ttl, -1),
            3 => assert_eq!(client.call(pb::LeaseRevokeRequest { id }).await.unwrap_err().code(), Code::NotFound),
            4 => assert_eq!(client.call(attach("new", id)).await.unwrap_err().code(), Code::NotFound),
            _ => assert_eq!(client.call(pb::LeaseGrantRequest { id, ttl: LONG_TTL }).await.unwrap().id, id),
        }
        assert!(count(&client, 0).await <= 5 - id);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lease_outlasts_a_pause_a_restart_and_a_detachment() {
    let etcd = Etcd::single().await;
    let node = etcd.cluster.node(NodeId(1));
    let native = etcd.native().await;
    assert_outage_is_not_counted(&etcd, async |_| node.stop().unwrap(), async || node.resume().unwrap()).await;
    assert_outage_is_not_counted(&etcd, async |_| node.kill().unwrap(), async || node.start().unwrap()).await;
    let detach = async |_| drop(native.detach_keyspace("etcd", "test").await.unwrap());
    let reattach = async || drop(native.attach_keyspace("etcd", AttachOptions::default(), "test").await.unwrap());
    assert_outage_is_not_counted(&etcd, detach, reattach).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lease_outlasts_an_outage_of_its_renewal_row_or_of_group_1() {
    let etcd = Etcd::start(three_nodes().with_proxies()).await;
    let cluster = &etcd.cluster;
    confine_renewals(&etcd).await;
    assert_outage_is_not_counted(&etcd, async |_| cluster.isolate(NodeId(3)), async || cluster.heal()).await;
    let stop = async |_| [2, 3].into_iter().for_each(|node| cluster.node(NodeId(node)).stop().unwrap());
    let resume = async || [2, 3].into_iter().for_each(|node| cluster.node(NodeId(node)).resume().unwrap());
    assert_outage_is_not_counted(&etcd, stop, resume).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lease_outlasts_a_full_disk_as_root() {
    let (etcd, disk) = with_small_disk(NodeId(3)).await;
    let client = etcd.client(1);
    let dir = etcd.cluster.node(NodeId(3)).data_dir();
    confine_renewals(&etcd).await;
    let fill = async |id| {
        // On a busy machine, filling the disk takes longer than the TTL.
        let holder = tokio::spawn(async move {
            loop {
                match renew(&client, &[id]).await {
                    Err(status) if status.message().ends_with("database space exceeded") => break,
                    other => assert_ne!(other.ok(), Some(vec![0]), "the lease has expired"),
                }
                sleep(TTL / 20).await;
            }
        });
        disk.leave_free(17);
        tokio::time::timeout(TIMEOUT, holder).await.expect("keep-alives are refused").unwrap();
    };
    assert_outage_is_not_counted(&etcd, fill, async || std::fs::remove_file(dir.join("ballast")).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_full_node_forwards_the_writes_of_its_clients_as_root() {
    let (etcd, disk) = with_small_disk(NodeId(1)).await;
    disk.leave_free(17);
    wait_metric(&etcd.cluster.node(NodeId(1)).admin_address(), "drover_disk_full", |full| full == 1).await;
    etcd.cluster.lead_all(NodeId(2)).await.unwrap();
    let client = etcd.client(1);
    let id = grant(&etcd.client(1), LONG_TTL).await;
    client.call(attach("key", id)).await.unwrap();
    assert_eq!(renew(&client, &[id]).await.unwrap(), [LONG_TTL]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lease_expires_whichever_nodes_lead_or_fail() {
    let etcd = Etcd::start(three_nodes()).await;
    let cluster = &etcd.cluster;
    let client = etcd.client(1);
    let (_, renewed) = start_lease(&etcd).await;
    let rotate = async {
        for node in (1..=3).cycle() {
            cluster.lead_all(NodeId(node)).await.unwrap();
            sleep(TTL / 8).await;
        }
    };
    tokio::select! {
        () = wait_no_keys(&client) => assert!(renewed.elapsed() >= TTL),
        () = rotate => unreachable!(),
    }
    // This lease keeps the reaper in office, so the second node to fail is the reaper.
    grant(&client, LONG_TTL).await;
    for (failed, survivor) in [(1, 2), (2, 1)] {
        cluster.lead(GroupId::DEFAULT, NodeId(3), TIMEOUT).await.unwrap();
        let (_, renewed) = start_lease(&etcd).await;
        cluster.node(NodeId(failed)).kill().unwrap();
        wait_no_keys(&etcd.client(survivor)).await;
        assert!(renewed.elapsed() >= TTL);
        cluster.start_all(TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn ten_thousand_leases_live_on_one_stream_and_then_expire_together() {
    let etcd = Etcd::single().await;
    let ttl = Duration::from_secs(40);
    let client = etcd.client(1);
    let seconds = ttl.as_secs().cast_signed();
    let mut ids = Vec::new();
    let started = Instant::now();
    while ids.len() < 10_000 || started.elapsed() < ttl + TTL {
        let grants = stream::iter(ids.len()..10_000).take(2_500).map(|_| grant(&client, seconds));
        ids.extend(grants.buffer_unordered(128).collect::<Vec<_>>().await);
        assert!(renew(&client, &ids).await.unwrap().iter().all(|ttl| *ttl == seconds));
        sleep(TTL).await;
    }
    let native = etcd.native().await;
    let is_idle = async || {
        sleep(UNNOTICED).await;
        native.get(row::CLOCK_KEY).await.unwrap().map_or(Ok(()), |_| Err("the clock runs"))
    };
    wait_until("the last lease to expire", 5 * TIMEOUT, is_idle).await.unwrap();
    assert!(list(&client).await.is_empty());
    etcd.cluster.assert_no_warnings(&[]);
}
