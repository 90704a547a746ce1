//! Watches and reads from before `storage.gc_retention_ms`.

use std::time::Duration;

use drover_client::Reason;
use drover_etcdtypes::row::renewal_key;
use drover_testkit::cluster::ClusterBuilder;
use drover_testkit::wait::wait_until;
use drover_testkit::wait_for_match;
use drover_types::{GroupId, NodeId};

use super::*;
use crate::change_cost::{self, SPAN_LIMIT_BYTES, noise, reads_of};
use crate::cli::Cli;
use crate::etcd::expiry::{confine_renewals, three_nodes};

fn forgetful() -> ClusterBuilder {
    let builder = Cluster::builder().set("storage.gc_retention_ms", "10s").set("limits.default_deadline_ms", "10s");
    builder.set("storage.flush_interval_ms", "2s")
}

fn key_from(name: &'static str, start_revision: i64) -> Create {
    Create { start_revision, ..key(name) }
}

async fn wait_collected(client: &Client, revision: i64) {
    let is_collected = async || {
        let read = client.call(pb::RangeRequest { revision, ..range("k") }).await;
        read.err().filter(|status| status.code() == Code::OutOfRange).ok_or("the revision is kept")
    };
    wait_until("garbage collection", TIMEOUT * 2, is_collected).await.unwrap();
}

/// Hazard H81.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_one_key_gets_every_change_since_its_start() {
    let etcd = Etcd::single().await;
    let client = etcd.client(1);
    let first = write(&client, &["k"], 1).await;
    let second = write(&client, &["k"], 2).await;
    let later = write(&client, &["other"], 1).await;
    let mut streams = Vec::new();
    for (start, prev_kv, expected) in [
        (first, false, vec![(1, None), (2, None), (3, None)]),
        (second, false, vec![(2, None), (3, None)]),
        (second, true, vec![(2, Some(1)), (3, Some(2))]),
        (later, true, vec![(3, Some(2))]),
    ] {
        streams.push((Stream::open(&client, Create { prev_kv, ..key_from("k", start) }).await, expected));
    }
    let last = write(&client, &["k"], 3).await;
    for (mut stream, expected) in streams {
        let mut events = Vec::new();
        while events.last().is_none_or(|event| kv(event).mod_revision < last) {
            events.extend(stream.next().await.events);
        }
        let versions = events.iter().map(|event| (kv(event).version, event.prev_kv.as_ref().map(|kv| kv.version)));
        assert_eq!(versions.collect::<Vec<_>>(), expected);
    }
}

/// The Go client's `Campaign` watches the leader's key, and resumes from the revision at which it began.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_standby_resumes_without_history_unless_a_client_compacted() {
    let etcd = Etcd::start(forgetful().nodes(1).data_groups(1)).await;
    Cli::of(&etcd.cluster).text("keyspace history etcd off").await;
    let client = etcd.client(1);
    let elected = write(&client, &["leader", "k"], 4096).await;
    let began = write(&client, &["standby"], 1).await;
    wait_collected(&client, write(&client, &["k"], 1).await).await;
    etcd.cluster.kill_all().unwrap();
    etcd.cluster.start_all(TIMEOUT).await.unwrap();
    etcd.wait_serving().await;

    let client = etcd.client(1);
    let mut standby = Stream::open(&client, key_from("leader", began)).await;
    assert_eq!(Stream::open(&client, key_from("leader", elected)).await.said().await, "0 Put leader");
    for unproven in ["k", "absent"] {
        assert!(Stream::open(&client, key_from(unproven, began)).await.next().await.compact_revision > began);
    }
    compact(&client, began + 1).await;
    assert!(Stream::open(&client, key_from("leader", began)).await.next().await.compact_revision > began);
    delete_all(&client).await;
    assert_eq!(standby.said().await, "0 Delete leader");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_new_keyspace_alone_keeps_its_history_through_moves_merges_and_restarts_until_space_is_short() {
    let etcd = Etcd::start(forgetful().data_groups(2)).await;
    let client = etcd.client(1);
    let cli = Cli::of(&etcd.cluster);
    let churn = etcd.churn().await;
    let inside = etcd.native().await;
    let outside = etcd.cluster.client().await.unwrap();
    let first = write(&client, &["a", "k"], 4096).await;
    write(&client, &["a", "k"], 4096).await;
    let last = delete_all(&client).await;
    let revisions = inside.keyspace_status("etcd", false).await.unwrap().served.unwrap().revisions.unwrap();
    let at = drover_wire::decode_revisions(revisions).unwrap().timestamp(last);
    for (native, key) in [(&outside, Bytes::from_static(b"\xfe")), (&inside, renewal_key(1))] {
        wait_for_match!("other keys to be collected", TIMEOUT * 2, native.get_at(key.clone(), at).await,
            Err(error) if error.reason == Reason::SnapshotTooOld);
    }
    let assert_kept = async || {
        let client = etcd.client(1);
        assert_eq!(client.call(pb::RangeRequest { revision: first, ..range_all() }).await.unwrap().kvs.len(), 2);
        let counting = pb::RangeRequest { revision: first, count_only: true, ..range_all() };
        assert_eq!(client.call(counting).await.unwrap().count, 2);
        let events = Stream::open(&client, Create { prev_kv: true, ..all_from(first) }).await.events(6).await;
        assert_eq!(events.iter().filter(|event| event.prev_kv.is_some()).count(), 4);
    };
    assert_kept().await;
    for (key, group) in [(&b"\0\0a"[..], 2), (b"j", 3)] {
        churn.place(key, GroupId(group)).await.unwrap();
        assert_kept().await;
    }
    churn.merge(b"j").await.unwrap();
    // Lets the groups advance their safe points, flush and sweep.
    tokio::time::sleep(Duration::from_secs(15)).await;
    etcd.cluster.kill_all().unwrap();
    etcd.cluster.start_all(TIMEOUT).await.unwrap();
    etcd.wait_serving().await;
    assert_kept().await;
    for group in [2, 3] {
        cli.text(&format!("group digests {group} --timeout 1m")).await;
    }

    // One follower is short of space, but not full.
    let free_bytes = etcd.cluster.node_status(NodeId(3)).await.unwrap().disk_free_bytes;
    etcd.cluster.node(NodeId(3)).set_flags(&["--disk-reserve-bytes", &(free_bytes / 4 * 3).to_string()]);
    etcd.cluster.node(NodeId(3)).restart().unwrap();
    wait_collected(&etcd.client(1), first).await;
    write(&etcd.client(1), &["k"], 4096).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_watch_that_resumes_on_a_lost_group_leaves_its_stream_open() {
    let etcd = Etcd::start(three_nodes().set("limits.default_deadline_ms", "3s")).await;
    let churn = etcd.churn().await;
    churn.split(b"z").await.unwrap();
    churn.place(b"z", GroupId(3)).await.unwrap();
    confine_renewals(&etcd).await;
    let client = etcd.client(1);
    let written = write(&client, &["z"], 1).await;
    let mut stream = Stream::open(&client, key("a")).await;
    etcd.cluster.node(NodeId(3)).kill().unwrap();
    stream.create(key_from("z", written));
    assert_eq!(stream.said().await, "1 created");
    write(&client, &["a"], 1).await;
    assert_eq!(stream.said().await, "0 Put a");
    etcd.cluster.node(NodeId(3)).start().unwrap();
    assert_eq!(stream.said().await, "1 Put z");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_watch_that_resumes_after_a_restart_reads_under_a_tenth_of_100_megabytes() {
    let etcd = Etcd::start(change_cost::builder(1)).await;
    let value = noise();
    let client = etcd.client(1);
    for n in 0..1_000 {
        client.call(put(format!("{n:04}"), value.clone())).await.unwrap();
    }
    let revision = client.call(put("0500", "changed")).await.unwrap().header.unwrap().revision;
    let resume = async {
        etcd.cluster.kill_all().unwrap();
        etcd.cluster.start_all(TIMEOUT).await.unwrap();
        etcd.wait_serving().await;
        assert_eq!(Stream::open(&etcd.client(1), all_from(revision)).await.said().await, "0 Put 0500");
    };
    assert!((1..SPAN_LIMIT_BYTES).contains(&reads_of(&etcd.cluster, NodeId(1), resume).await));
}
