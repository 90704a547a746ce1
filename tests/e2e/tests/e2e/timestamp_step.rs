//! Each commit to a keyspace with revisions has its own multiple of the timestamp step. Other operations need none.

use drover_client::{AttachOptions, Client, ServedOptions, Timestamp};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Churn;
use drover_testkit::wait::eventually;
use drover_types::{GroupId, NodeId};
use futures::future::try_join_all;

const STEP: u64 = 4_096;

fn is_multiple(at: &Timestamp) -> bool {
    at.raw().is_multiple_of(STEP)
}

/// Returns a client of a new, detached etcd keyspace.
async fn create_keyspace(native: &Client) -> Client {
    let create = async || native.create_served_keyspace("etcd", ServedOptions::new("etcd").step(STEP), "test").await;
    eventually("the cluster version to allow a step", create).await;
    native.keyspace("etcd").await.unwrap()
}

async fn transact(client: &Client, keys: [&'static str; 2]) -> Timestamp {
    eventually("a commit", async || {
        let txn = client.begin();
        txn.put(keys[0], "v");
        txn.put(keys[1], "v");
        txn.commit().await
    })
    .await
}

/// Commits batches in two groups, a transaction in one and a transaction across both.
async fn commit(client: &Client) -> Vec<Timestamp> {
    let keys = (0..50).flat_map(|n| [format!("a{n}"), format!("z{n}")]);
    let mut commits = try_join_all(keys.map(|key| client.put(key, "v"))).await.unwrap();
    commits.extend([transact(client, ["a", "b"]).await, transact(client, ["a", "z"]).await]);
    commits
}

/// Writes both keyspaces at once. Checks the timestamps, and returns the highest.
async fn commit_above(native: &Client, etcd: &Client, before: Timestamp) -> Timestamp {
    let (mut commits, revisions) = tokio::join!(commit(native), commit(etcd));
    assert!(revisions.iter().all(is_multiple), "{revisions:?}");
    commits.extend(revisions);
    commits.sort();
    commits.into_iter().fold(before, |before, commit| {
        assert!(commit > before, "{commit} after {before}");
        commit
    })
}

async fn wait_exempt(native: &Client) {
    let is_exempt = async || commit(native).await.into_iter().find(|at| !is_multiple(at)).ok_or("only multiples");
    eventually("a commit between two revisions", is_exempt).await;
}

/// Hazard H29.
#[tokio::test(flavor = "multi_thread")]
async fn no_commits_share_a_revision_after_a_handover_a_failover_or_a_backward_clock() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let native = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let etcd = create_keyspace(&native).await;
    Churn { client: etcd.clone(), groups: cluster.data_groups() }.place(b"n", GroupId(2)).await.unwrap();
    let mut last = commit_above(&native, &etcd, Timestamp::ZERO).await;

    cluster.lead(GroupId::DEFAULT, NodeId(2), TIMEOUT).await.unwrap();
    cluster.lead(GroupId(2), NodeId(1), TIMEOUT).await.unwrap();
    last = commit_above(&native, &etcd, last).await;

    cluster.node(NodeId(2)).kill().unwrap();
    last = commit_above(&native, &etcd, last).await;

    // Time now stands still between renewals, so no timestamp is a multiple merely because it starts a millisecond.
    cluster.kill_all().unwrap();
    cluster.nodes().iter().for_each(|node| node.shift_clock(-3_600_000));
    cluster.start_all(TIMEOUT).await.unwrap();
    wait_exempt(&native).await;
    commit_above(&native, &etcd, last).await;
    let attached = native.attach_keyspace("etcd", AttachOptions::default().revisions_above(7), "test").await.unwrap();
    assert_eq!(attached.served.unwrap().revisions.unwrap().origin % STEP, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_in_two_groups_takes_four_timestamps() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let native = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    create_keyspace(&native).await;
    // With the clock behind, timestamps count the requests. Background tasks and renewals only add to the count.
    cluster.kill_all().unwrap();
    cluster.nodes()[0].shift_clock(-3_600_000);
    cluster.start_all(TIMEOUT).await.unwrap();
    eventually("four timestamps from commit to commit", async || {
        let before = transact(&native, ["a", "z"]).await;
        cluster.wait_unlocked(TIMEOUT).await.unwrap();
        let taken = transact(&native, ["b", "y"]).await.raw() - before.raw();
        if taken == 4 { Ok(()) } else { Err(format!("it took {taken}")) }
    })
    .await;
}
