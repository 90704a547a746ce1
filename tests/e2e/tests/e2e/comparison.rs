//! Replicas that differ although their checksums are valid are found, and equal ones are never accused.

use std::time::{Duration, SystemTime};

use drover_client::{End, GroupId, Interval, NodeId};
use drover_fsm::FsmStateMachine;
use drover_mvcc::{StoreEnv, StoreEnvOptions, Stored};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT};
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::eventually;
use drover_types::{LogicalKey, ShardId, Timestamp};

use crate::admission::wait_metric;
use crate::cli::Cli;
use crate::elastic::converged;
use crate::healing::{flip, table};
use crate::health::shows;
use crate::recovery::{apply_and_start, plan};

const INTERVAL: &str = "storage.scrub_interval_ms";
const DATA: GroupId = GroupId(2);
const OUTVOTED: &str = "differs from that of the majority";
const DIFFERED: &str = "drover_replica_differed_timestamp_seconds";

/// Restarts a node with a wrong value of the key `z` in one store.
pub async fn falsify(node: &Node, group: GroupId) {
    node.terminate(TIMEOUT).await.unwrap();
    {
        let dir = node.data_dir().join(format!("groups/{group}"));
        let (_, fsm) = FsmStateMachine::open(StoreEnv::new(StoreEnvOptions::default()).unwrap(), &dir, group).unwrap();
        let store = fsm.store();
        let key = LogicalKey::plain("z");
        let shard = fsm.state().owned.last().map_or(ShardId(1), |owned| owned.shard);
        let commit_ts = store.snapshot().newest(shard, &key).unwrap().map_or(Timestamp::from_raw(1), |(at, _)| at);
        let mut batch = store.batch();
        batch.put_version(shard, &key, commit_ts, &Stored::Put { value: "wrong".into(), expire_at: None }).unwrap();
        batch.commit().unwrap();
        store.flush().unwrap();
    }
    node.start().unwrap();
}

/// Waits until all voters of each group have agreed in a pass that begins after this call.
async fn wait_for_a_pass(cluster: &Cluster) {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    eventually("a pass", async || {
        let replicas = cluster.node_status(NodeId(1)).await.map_err(|error| error.to_string())?.replicas;
        replicas.iter().all(|one| one.compared_unix_ms > now_ms).then_some(()).ok_or(format!("{replicas:?}"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_or_a_follower_that_differs_from_the_majority_is_replaced() {
    // A group is compared only while node 3 leads it.
    let cluster = Cluster::builder().data_groups(1).set_on(NodeId(3), INTERVAL, 500).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    // The difference lies in the second span.
    for key in 0..10 {
        client.put(key.to_string(), vec![0; 512 << 10]).await.unwrap();
    }
    client.put("z", "right").await.unwrap();
    cluster.wait_caught_up(DATA, TIMEOUT).await.unwrap();
    cli.text("balance set interval 300ms").await;
    for (group, node) in [(DATA, NodeId(3)), (GroupId::DEFAULT, NodeId(2))] {
        falsify(cluster.node(node), group).await;
        eventually("the replica to stop", async || {
            let transfer = cli.run(&format!("group transfer-leader {group} --to 3 --timeout 2s")).await;
            cluster.node(node).log().contains(OUTVOTED).then_some(()).ok_or(transfer.err)
        })
        .await;
        shows(&cli, "health", 1, "degraded\n", OUTVOTED).await;
        assert_eq!(cluster.all_rows(NodeId(3)).await.unwrap()[&b"z"[..]], "right");
        wait_metric(&cluster.nodes()[0].admin_address(), &format!("{DIFFERED}{{group=\"{group}\"}}"), |at| at > 0)
            .await;
        cli.text("balance set mode repair").await;
        eventually("three equal replicas", async || {
            let status = cluster.node_status(node).await.map_err(|error| error.to_string())?;
            let votes = status.replicas.iter().any(|one| one.group_id == group.0 && one.voters.contains(&node.0));
            votes.then_some(()).ok_or(format!("{:?}", status.replicas))
        })
        .await;
        cli.text("balance set mode off").await;
    }
    shows(&cli, "health", 0, "healthy\n", "").await;
    cluster.assert_replicas_equal().await.unwrap();
    assert!(!cluster.nodes()[0].log().contains(OUTVOTED));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_no_replica_stops_and_an_operator_decides() {
    let cluster = Cluster::builder().data_groups(1).set(INTERVAL, 500).start().await.unwrap();
    let cli = Cli::of(&cluster);
    cli.text("group remove-replica 2 3").await;
    falsify(cluster.node(NodeId(2)), DATA).await;
    shows(&cli, "health", 1, "degraded\n", "the replicas of group 2 hold different data").await;
    cluster.lead(DATA, NodeId(1), TIMEOUT).await.unwrap();
    shows(&cli, "health --json", 1, "{", r#""kind":"replicas_differ""#).await;
    cli.text("group add-replica 2 3").await;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    wait_metric(&cluster.nodes()[1].admin_address(), DIFFERED, |at| at > now).await;
    assert!(cluster.nodes().iter().all(|node| !node.log().contains(OUTVOTED)));
    cli.text("group remove-replica 2 2").await;
    shows(&cli, "health", 0, "healthy\n", "").await;
}

/// Hazard H101.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn garbage_collection_moves_snapshots_and_crashes_cause_no_difference() {
    let builder = Cluster::builder().data_groups(2).set(INTERVAL, 200).set("storage.gc_retention_ms", "30s");
    let builder = builder.set("raft.log_retention_entries", 10).set("raft.purge_batch_entries", 1);
    let cluster = builder.set_on(NodeId(2), "storage.flush_interval_ms", 200).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let interval = Interval::new("c", End::Key("d".into())).unwrap();
    let shuttle = Shuttle { client: client.clone(), interval, groups: [DATA, GroupId(3)] };
    for node in cluster.nodes().iter().cycle().take(6) {
        let job = shuttle.begin(Pace::RELAXED).await.unwrap();
        for n in 0..60 {
            client.put(format!("c{}", n % 7), vec![n; 64 << 10]).await.unwrap();
            client.put_ttl(format!("b{n}"), "expires", Duration::from_secs(1)).await.unwrap();
            client.delete(format!("c{}", n % 5)).await.unwrap();
            if n == 20 {
                node.kill().unwrap();
            }
        }
        node.start().unwrap();
        shuttle.ended(job, TIMEOUT).await.unwrap();
        wait_for_a_pass(&cluster).await;
    }
    let admin = cluster.nodes()[1].admin_address();
    wait_metric(&admin, "drover_replica_swept_versions_total", |swept| swept > 0).await;
    wait_for_a_pass(&cluster).await;
    wait_metric(&admin, DIFFERED, |at| at == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_adoption_a_merge_and_a_drop_each_meet_a_rebuild_and_cause_no_difference() {
    let builder = Cluster::builder().data_groups(2).set(INTERVAL, 200).set("storage.flush_interval_ms", 600_000);
    let cluster = builder.start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    for n in 0..30 {
        client.put(format!("app/{}", n % 9), vec![n; 1 << 10]).await.unwrap();
        client.delete(format!("app/{}", n % 4)).await.unwrap();
        client.put(format!("z{n}"), "kept").await.unwrap();
    }
    cli.text("balance set interval 200ms").await;
    cli.text("keyspace create app --from-prefix app/").await;
    let lines =
        ["route merge 1 2 --max-pause 60s", "keyspace adopt app --wait --max-pause 60s", "keyspace drop app --yes"];
    for (node, line) in cluster.nodes().iter().zip(lines) {
        if line.contains("drop") {
            cli.text("keyspace legacy app refuse").await;
        }
        cli.text("balance set mode off").await;
        node.terminate(TIMEOUT).await.unwrap();
        flip(&table(node, DATA), 1);
        flip(&table(node, GroupId(3)), 1);
        node.start().unwrap();
        shows(&cli, "health", 1, "degraded\n", "corrupt").await;
        cli.text("balance set mode repair").await;
        cli.text(&format!("{line} --timeout 1m")).await;
        converged(&client, "two more new replicas", |groups| {
            let new = groups.iter().flat_map(|group| &group.replicas).filter(|one| one.replica_id > 3);
            new.count() as u64 == 2 * node.id().0
        })
        .await;
        wait_for_a_pass(&cluster).await;
    }
    assert_eq!(cluster.all_rows(NodeId(1)).await.unwrap().len(), 30);
    wait_metric(&cluster.nodes()[0].admin_address(), DIFFERED, |at| at == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_recovery_ends_a_dispute_and_comparisons_resume() {
    let cluster = Cluster::builder().data_groups(1).set(INTERVAL, 200).start().await.unwrap();
    let cli = Cli::of(&cluster);
    cli.text("put z right").await;
    cli.text("group remove-replica 2 3").await;
    falsify(cluster.node(NodeId(2)), DATA).await;
    shows(&cli, "health", 1, "degraded\n", "hold different data").await;
    cluster.kill_all().unwrap();
    apply_and_start(&cluster, &plan(&cluster, &[1, 3]).await).await;
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    crate::registered::all_can_move(&client).await;
    cli.text("group add-replica 2 3").await;
    wait_for_a_pass(&cluster).await;
    shows(&cli, "health", 0, "healthy\n", "").await;
    assert_eq!(client.get("z").await.unwrap().unwrap().value, "right");
}
