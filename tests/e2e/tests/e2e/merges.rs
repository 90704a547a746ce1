//! Routes merge while clients use them.

use std::sync::Arc;

use drover_client::{Client, JobAction, JobId, MergeOptions, MergeProgress, NodeId, Reason, RouteEventKind, RouteId};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::wait_ended;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_workloads::{Bank, BankReport};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::cli::Cli;
use crate::disk_full::SmallDisk;
use crate::job_requests::{Fixture, noise};
use crate::upgrade::{OWN_VERSION, cluster_version};

/// Lets a move fence however slow the machine is.
const RELAXED: &str = "--max-pause 60s";

async fn connect(cluster: Cluster, version: &str) -> (Cluster, Client, Cli) {
    let Fixture { cluster, client, .. } = Fixture::over(cluster).await;
    cluster_version(&client, version).await;
    let cli = Cli::of(&cluster);
    (cluster, client, cli)
}

/// Merges a route into route 1, waits until every node knows, and returns the merged route.
async fn merge(cluster: &Cluster, right: u64) -> Value {
    let merged = Cli::of(cluster).objects(&format!("route merge 1 {right} {RELAXED}")).await.pop().unwrap();
    for node in cluster.node_ids() {
        let client = cluster.client_of(node).await.unwrap();
        wait_for_match!("the node to know the merged route", TIMEOUT, client.routes().await,
            Ok(map) if merged["version"] == map.version.0);
    }
    merged["routes"][0].clone()
}

/// Asserts that a merge and its dry run are refused for `cause`, and that no job starts.
async fn refused(cli: &Cli, arguments: &str, reason: &str, cause: &str) {
    let jobs = async || cli.text("job list").await.lines().count();
    let line = format!("route merge {arguments}");
    let before = jobs().await;
    cli.refused(&line, reason).await;
    let planned = cli.run(&format!("{line} --dry-run")).await;
    assert!(planned.code == 1 && planned.out.contains(cause), "{line}: {}{}", planned.out, planned.err);
    assert_eq!(jobs().await, before, "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_merge_move_and_split_again_under_transactions() {
    let (cluster, client, cli) = connect(Cluster::builder().start().await.unwrap(), OWN_VERSION).await;
    let bank = Bank { accounts: 26, initial_balance: 100 };
    let report = Arc::<BankReport>::default();
    bank.fill(&client).await.unwrap();
    let stop = CancellationToken::new();
    let moves = async |right: u64| {
        cli.json(&format!("route merge 1 {right} --dry-run")).await["moves"].as_array().unwrap().len()
    };
    let merging = async {
        assert_eq!(moves(2).await, 1, "the routes are in different groups");
        merge(&cluster, 2).await;
        cli.text(&format!("route move 1 --to-group 4 --wait {RELAXED}")).await;
        assert_eq!(moves(3).await, 2, "the routes are in different shards of group 4");
        merge(&cluster, 3).await;
        cli.text("route split 1 k").await;
        assert_eq!(moves(4).await, 0, "the routes share a shard");
        let other = if merge(&cluster, 4).await["group"] == 2 { 3 } else { 2 };
        cli.text(&format!("route split 1 t --to-group {other} --wait {RELAXED}")).await;
        let whole = merge(&cluster, 5).await;
        assert_eq!((&whole["route"], &whole["start"], &whole["end"]), (&json!(1), &json!(""), &Value::Null));
        let before = report.transfers();
        let continues = async || if report.transfers() > before { Ok(()) } else { Err("none") };
        eventually("another transfer", continues).await;
        stop.cancel();
    };
    tokio::join!(bank.run(vec![client.clone(); 2], vec![client.clone()], &report, &stop), merging);
    bank.audit(&client).await.unwrap();
    cluster.wait_no_leftovers(false, TIMEOUT).await.unwrap();
    let rows = cluster.all_rows(NodeId(1)).await.unwrap();
    cluster.kill_all().unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    assert_eq!(cluster.rows_through_every_node().await.unwrap(), rows);
    cluster.assert_replicas_equal().await.unwrap();
}

/// Hazard H53.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_merge_keeps_every_row_and_an_interrupted_one_resumes() {
    let (cluster, client, cli) = connect(Cluster::builder().nodes(1).start().await.unwrap(), OWN_VERSION).await;
    // At the lowest rate, either route takes over a minute to copy.
    for key in (0..32).flat_map(|n| [format!("a{n}"), format!("m{n}")]) {
        client.put(key, noise(128 << 10)).await.unwrap();
    }
    let rows = cluster.all_rows(NodeId(1)).await.unwrap();
    let mut slow = MergeOptions::default();
    slow.max_bytes_per_second = Some(64 << 10);
    let plan = client.plan_merge(RouteId(1), RouteId(2), slow).await.unwrap();
    let advance = async || match client.advance_merge(&plan, slow, "test").await.unwrap() {
        MergeProgress::Moving(job) => JobId(job.job_id),
        other => panic!("{other:?}"),
    };
    let first = advance().await;
    wait_for_match!("the first rows to arrive", TIMEOUT, client.job(first).await.unwrap().progress,
        Some(progress) if progress.bytes_copied > 0);
    client.change_job(first, JobAction::Pause, "test").await.unwrap();
    for line in ["route split 1 c", "route split 2 m", "route move 1 --to-group 4", "route move 2 --to-group 4"] {
        cli.refused(line, "FAILED_PRECONDITION").await;
    }
    client.change_job(first, JobAction::Abandon, "test").await.unwrap();
    wait_ended(&client, first, TIMEOUT).await.unwrap();
    cluster.wait_no_leftovers(false, TIMEOUT).await.unwrap();
    assert!(cluster.all_rows(NodeId(1)).await.unwrap() == rows);

    let second = advance().await;
    assert_eq!(advance().await, second);
    assert_eq!(cli.json("route merge 1 2 --dry-run").await["job"], second.0);
    let mut watch = client.watch_routes(Some(client.routes().await.unwrap().version)).await.unwrap();
    cli.text(&format!("job adjust {second} --max-rate 0 {RELAXED}")).await;
    merge(&cluster, 2).await;
    wait_for_match!("the watch to report the removed route", TIMEOUT, watch.next().await.unwrap().unwrap().event,
        Some(RouteEventKind::Delta(delta)) if delta.removed == [2]);
    std::assert_matches!(client.advance_merge(&plan, slow, "test").await, Ok(MergeProgress::Merged(..)));
    assert!(cluster.all_rows(NodeId(1)).await.unwrap() == rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn impossible_merges_are_refused_with_their_cause() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let (_cluster, client, cli) = connect(cluster, OWN_VERSION).await;
    cli.text(&format!("route split 1 k --to-group 1 --wait {RELAXED}")).await;
    // A dry run waits until the node has the current routes.
    cli.text("route merge 1 2 --dry-run").await;
    cli.text(&format!("route move 2 --to-group 2 --wait {RELAXED}")).await;
    refused(&cli, "1 2", "FAILED_PRECONDITION", "must move through another data group, but there is none").await;
    cli.text("route split 2 t").await;
    for pair in ["1 3", "2 1", "1 1"] {
        refused(&cli, pair, "INVALID_ARGUMENT", "does not start where").await;
    }
    refused(&cli, "1 99", "UNKNOWN_ROUTE", "99").await;
    refused(&cli, "2 3 --max-rate 1", "INVALID_ARGUMENT", "at least 65536").await;
    let no_boundary = client.advance_merge(&Default::default(), MergeOptions::default(), "test").await;
    assert_eq!(no_boundary.unwrap_err().reason, Reason::InvalidArgument);
    assert_eq!(client.routes().await.unwrap().routes.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn a_merge_is_refused_without_disk_space_as_root() {
    let builder = Cluster::builder().nodes(1).set("disk.reserve_bytes", 64 << 20).set("disk.check_interval_ms", 50);
    let builder = builder.set("storage.raftlog_file_bytes", 4 << 20).set("storage.write_buffer_bytes", 1 << 20);
    let cluster = builder.prepare().unwrap();
    let disk = SmallDisk::mount(cluster.node(NodeId(1)).data_dir(), 128);
    cluster.start_all(TIMEOUT).await.unwrap();
    let (cluster, _, cli) = connect(cluster, OWN_VERSION).await;
    disk.leave_free(32);
    wait_for_match!("the node to check its disk", TIMEOUT, cluster.node_status(NodeId(1)).await,
        Ok(status) if status.disk_full);
    refused(&cli, "1 2", "FAILED_PRECONDITION", "has no space for a copy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_never_moves_a_route_to_a_group_with_fewer_replicas() {
    let (_cluster, _, cli) = connect(Cluster::builder().data_groups(2).start().await.unwrap(), OWN_VERSION).await;
    cli.text("group remove-replica 2 3").await;
    // Of two empty routes, the right one would move.
    assert!(cli.text("route merge 1 2 --dry-run").await.contains("would move route 1"));
    cli.text(&format!("route move 1 --to-group 3 --wait {RELAXED}")).await;
    refused(&cli, "1 2", "FAILED_PRECONDITION", "none with as many replicas").await;
}
