//! What operators see of a real cluster: verdicts, leaders and actors.

use drover_client::{GroupId, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;

use crate::admission::wait_metric;
use crate::cli::Cli;

/// Waits until a command exits with `code`, opens with `verdict` and prints `part`.
pub async fn shows(cli: &Cli, line: &str, code: i32, verdict: &str, part: &str) {
    eventually(line, async || {
        let result = cli.run(line).await;
        let matches = result.code == code && result.out.starts_with(verdict) && result.out.contains(part);
        matches.then_some(()).ok_or(format!("{}: {}{}", result.code, result.out, result.err))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verdict_worsens_as_nodes_fail() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    shows(&cli, "health", 0, "healthy\n", "warning: repair and balancing are off").await;
    cluster.node(NodeId(3)).kill().unwrap();
    shows(&cli, "health", 1, "degraded\n", "problem: node 3 ").await;
    shows(&cli, "status --json", 0, "{", r#""kind":"node_down""#).await;
    shows(&cli, "status", 0, "degraded\n", "under-replicated: groups 1, 2: 2 of 3 voters run; repair is off").await;
    shows(&cli, "node list", 0, " node", " down ").await;
    shows(&cli, "group list", 0, " group", "[under-replicated]").await;
    cluster.node(NodeId(2)).stop().unwrap();
    shows(&cli, "status", 0, "unavailable\n", "bring back nodes 2, 3").await;
    let status = cli.text("status").await;
    assert_eq!(status.matches("bring back").count(), 1);
    let rows = Vec::from_iter(status.lines().rev().take(2));
    assert!(rows.iter().all(|row| row.contains(" - ") && !row.contains("leader")), "{status}");
    cluster.kill_all().unwrap();
    shows(&cli, "status", 4, "unavailable\n", "cannot be reached").await;
    shows(&cli, "health --json", 4, r#"{"verdict":"unavailable""#, "unreachable").await;
    assert_eq!(cli.run("health --endpoints nonsense").await.code, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_how_much_of_a_snapshot_has_been_copied() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("raft.snapshot_bytes_per_second", 64 << 10);
    let builder = builder.set("raft.log_retention_entries", 10).set("raft.purge_batch_entries", 1);
    let mut cluster = builder.set("storage.flush_interval_ms", 200).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    for key in 0..32 {
        let mut value = vec![0u8; 256 << 10];
        rand::fill(&mut value[..]);
        client.put(key.to_string(), value).await.unwrap();
    }
    let admin = cluster.nodes()[0].admin_address();
    wait_metric(&admin, "drover_replica_purged_index{group=\"2\"}", |index| index >= 16).await;
    cluster.add_node(None).await.unwrap();
    let cli = Cli::of(&cluster);
    cli.text("group add-replica 2 2 --no-wait").await;
    eventually("a part of the snapshot", async || {
        let repair = cli.json("status").await["healing"]["under_replicated"][0].take();
        let [copied, total] = ["copied_bytes", "total_bytes"].map(|field| repair[field].as_u64().unwrap_or(0));
        (0 < copied && copied < total && total > 2 << 20).then_some(()).ok_or(repair)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_replicas_names_and_transfers_leaders() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let empty = cluster.add_node(None).await.unwrap();
    let client = cluster.client_of(empty).await.unwrap();
    for to in [2, 3] {
        eventually("the new leader to be listed", async || {
            client.transfer_leader(GroupId(2), NodeId(to)).await.map_err(|error| error.to_string())?;
            let groups = client.groups().await.map_err(|error| error.to_string())?;
            (groups[0].leader != 0 && groups[1].leader == to).then_some(()).ok_or(format!("{groups:?}"))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_cannot_forge_a_row_of_the_audit_log() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let actor = "zoë\n\x1b[2J\u{202e}";
    cluster.client().await.unwrap().with_deadline(TIMEOUT).drain_node(NodeId(1), true, actor).await.unwrap();
    assert!(cli.text("audit").await.contains(r"zoë\x0a\x1b[2J\xe2\x80\xae"));
    assert!(cli.objects("audit").await.iter().any(|event| event["actor"] == actor));
}
