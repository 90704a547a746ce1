//! What the planner does, and leaves alone, over real processes.

use std::time::Duration;

use drover_client::{Client, GroupInfo, NodeId, Role, Transaction};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::load::random_value;
use drover_testkit::wait::{eventually, wait_until};

use super::{QUICK, converged, nodes_of, planner_actions, set_policy};
use crate::cli::Cli;
use crate::registered::all_live;

async fn wait_leaders(client: &Client, wanted: [usize; 3], timeout: Duration) {
    wait_until("even leader counts", timeout, async || {
        let nodes = client.status().await.unwrap().nodes;
        let counts: Vec<usize> =
            nodes.iter().map(|node| node.replicas.iter().filter(|one| one.role() == Role::Leader).count()).collect();
        if counts == wanted { Ok(()) } else { Err(format!("{counts:?}")) }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_planner_only_shows_its_plan_while_it_is_off_or_paused() {
    let mut cluster =
        Cluster::builder().nodes(1).data_groups(1).set("statistics.window_ms", 1_000).start().await.unwrap();
    cluster.join().await.unwrap();
    let client = cluster.client().await.unwrap();
    let cli = Cli::of(&cluster);
    set_policy(&client, QUICK).await;
    let shows = async |line: &str, words: &str| {
        let found = async || Some(cli.text(line).await).filter(|text| !text.contains(words)).map_or(Ok(()), Err);
        eventually(words, found).await;
    };
    shows("status", "repair and balancing are off").await;
    shows("balance plan --mode full", "node 2").await;
    shows("balance plan", "nothing to start in mode off").await;
    for line in ["balance pause", "balance set mode full", "group pin 2"] {
        cli.text(line).await;
    }
    shows("balance plan", "node 2").await;
    shows("balance why group 2", "pinned").await;
    shows("balance why node 2", "cores is busy").await;
    shows("balance why group 2", "its leader applies entries").await;
    assert_eq!(cli.json("balance show").await["paused"], true);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(planner_actions(&client).await, [""; 0]);

    cli.text("balance resume").await;
    let groups = converged(&client, "group 1 to grow", |groups| nodes_of(&groups[0]) == [1, 2]).await;
    assert_eq!(nodes_of(&groups[1]), [1]);
    shows("status", "group 1 has two voters, which tolerate no failure").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn default_timers_even_out_the_leaders_within_three_minutes_of_a_rolling_restart() {
    let cluster = Cluster::builder().data_groups(11).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    all_live(&client, 3).await;
    set_policy(&client, &[("mode", "full")]).await;
    for node in cluster.node_ids() {
        crate::upgrade::replace(&cluster, node, &None).await;
    }
    wait_leaders(&client, [4; 3], Duration::from_secs(180)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_hour_with_all_nodes_stopped_causes_no_repair() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    cluster.join().await.unwrap();
    let client = cluster.client().await.unwrap();
    all_live(&client, 4).await;
    set_policy(&client, QUICK).await;
    set_policy(&client, &[("mode", "repair")]).await;
    cluster.kill_all().unwrap();
    for node in [1, 2, 4].map(|id| cluster.node(NodeId(id))) {
        node.shift_clock(3_600_000);
        node.start().unwrap();
    }
    cluster.wait_ready(TIMEOUT).await.unwrap();
    all_live(&client, 3).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(planner_actions(&client).await, [""; 0]);
    // Only the timer held the repair back.
    set_policy(&client, &[("dead_after", "5s")]).await;
    converged(&client, "the repair", |groups| groups.iter().all(|group| nodes_of(group) == [1, 2, 4])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn replicas_spread_over_zones() {
    let mut cluster = Cluster::builder().start_alone(Some("a")).await.unwrap();
    let client = cluster.client().await.unwrap();
    set_policy(&client, QUICK).await;
    for zone in ["a", "a", "b", "c"] {
        cluster.add_node(Some(zone)).await.unwrap();
    }
    let spread = |groups: &[GroupInfo]| groups.iter().all(|group| matches!(nodes_of(group)[..], [_, 4, 5]));
    converged(&client, "one replica in each zone", spread).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_large_group_splits_and_merges_again_once_it_is_small() {
    let cluster = Cluster::builder().set("statistics.window_ms", 300).start_alone(None).await.unwrap();
    let client = cluster.client().await.unwrap();
    for n in 0..600 {
        client.put(format!("k{:03}", n * 77 % 600), random_value(10_000)).await.unwrap();
    }
    let rows = cluster.all_rows(NodeId(1)).await.unwrap();
    set_policy(&client, QUICK).await;
    set_policy(&client, &[("group_bytes", "2MiB"), ("merge_after", "2s")]).await;
    wait_until("three routes", 2 * TIMEOUT, async || {
        let routes = client.routes().await.unwrap().routes;
        if routes.len() >= 3 { Ok(()) } else { Err(format!("{:?}", client.balance_plan(None).await)) }
    })
    .await
    .unwrap();
    assert!(cluster.all_rows(NodeId(1)).await.unwrap() == rows);

    set_policy(&client, &[("group_bytes", "1GiB")]).await;
    wait_until("one route", 3 * TIMEOUT, async || {
        let routes = client.routes().await.unwrap().routes;
        if routes.len() == 1 { Ok(()) } else { Err(format!("{routes:?} {:?}", client.balance_plan(None).await)) }
    })
    .await
    .unwrap();
    let owner = client.routes().await.unwrap().routes[0].group_id;
    let no_empty_group = |groups: &[GroupInfo]| groups.iter().all(|group| [1, 2, owner].contains(&group.group_id));
    converged(&client, "the planner to remove its empty groups", no_empty_group).await;
    assert!(cluster.all_rows(NodeId(1)).await.unwrap() == rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_and_its_index_end_in_one_group_unless_one_is_pinned() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).set("statistics.window_ms", 500).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    // It depends on this machine's disk, whose free space may change between the two commands.
    let same_size = async || {
        let gibs = cli.json("balance show").await["group_bytes"].as_f64().unwrap() / f64::from(1 << 30);
        let limit = format!("limits: size {gibs:.1} GiB,");
        let text = cli.text("balance why group 2").await;
        if text.contains(&limit) { Ok(()) } else { Err(format!("{limit} is not in {text}")) }
    };
    crate::upgrade::cluster_version(&client, crate::upgrade::OWN_VERSION).await;
    for value in ["1MiB", "auto"] {
        set_policy(&client, &[("group_bytes", value)]).await;
        // Backups copy this value.
        let settings = client.balance_policy().await.unwrap().settings;
        assert_eq!(settings.iter().any(|setting| setting.value == "auto"), value == "auto");
        assert_eq!(cli.text("balance show").await.contains("(now "), value == "auto");
    }
    eventually("the size that the planner uses", same_size).await;
    set_policy(&client, QUICK).await;
    cli.text("group pin 3").await;
    set_policy(&client, &[("mode", "full")]).await;
    let write = async {
        for n in (0..100).cycle() {
            let both = async |txn: Transaction| {
                txn.put(format!("index/{n}"), "v");
                txn.put(format!("table/{n}"), "v");
                Ok::<_, drover_client::Error>(())
            };
            client.transaction(both).await.unwrap();
        }
    };
    let owners = async || client.routes().await.unwrap().routes.iter().map(|route| route.group_id).collect::<Vec<_>>();
    let stages = async {
        let is_linked = async || {
            let text = cli.text("balance why route 1").await;
            if text.contains("also touch route 2 in group 3") { Ok(()) } else { Err(text) }
        };
        eventually("the link", is_linked).await;
        // Longer than the statistics and the planner's timers need.
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(owners().await, [2, 3]);
        cli.text("group pin 3 --undo").await;
        wait_until("one group", 2 * TIMEOUT, async || {
            let owners = owners().await;
            if owners[0] == owners[1] { Ok(()) } else { Err(format!("{:?}", client.balance_plan(None).await)) }
        })
        .await
        .unwrap();
    };
    tokio::select! {
        () = write => unreachable!("the writes never end"),
        () = stages => {}
    }
}
