//! Load and size statistics, and `drover route hot`.

use drover_client::{Client, GroupId, GroupStatistics, MoveRequest, MoveWhat, NodeId, RouteId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary, http_get};
use drover_testkit::moves::wait_ended;
use drover_testkit::wait::eventually;
use serde_json::Value;
use tokio::process::Command;

use crate::registered::all_can_move;

async fn route_hot(cluster: &Cluster, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(drover_binary().unwrap());
    command.args(["route", "hot"]).args(arguments).env("DROVER_ENDPOINTS", cluster.endpoints().join(","));
    let output = command.kill_on_drop(true).output().await.unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

async fn wait_for_group(client: &Client, group: u64, holds: impl Fn(&GroupStatistics) -> bool) -> GroupStatistics {
    eventually("the group's statistics", async || {
        let nodes = client.status_with_statistics().await.map_err(|error| error.to_string())?.nodes;
        let replicas = nodes.into_iter().flat_map(|node| node.replicas);
        let found = replicas.filter(|replica| replica.group_id == group).find_map(|replica| replica.statistics);
        found.clone().filter(&holds).ok_or_else(|| format!("{found:?}"))
    })
    .await
}

async fn load_metric(cluster: &Cluster, group: u64) -> Option<u64> {
    let address = cluster.node(NodeId(1)).admin_address();
    let metrics = eventually("metrics", async || http_get(&address, "/metrics").await).await.body;
    let name = format!("drover_replica_load_total{{group=\"{group}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn route_hot_shows_a_hot_key_and_every_node_relays_statistics() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let key = &b"z\xff\n"[..];
    client.put(key, vec![0; 256 << 10]).await.unwrap();
    let shown = async |arguments: &[&str], expected: &str| {
        eventually("the hot key", async || {
            client.get(key).await.map_err(|error| error.to_string())?;
            let (_, text) = route_hot(&cluster, arguments).await;
            if text.contains(expected) { Ok(text) } else { Err(text) }
        })
        .await
    };
    let text = shown(&["--limit", "1"], r"hot key z\xff\x0a (").await;
    assert!(text.contains("showing 1 of 2 routes"), "{text}");
    let json: Value = serde_json::from_str(&shown(&["--json"], "7aff0a").await).unwrap();
    let hottest = &json["routes"][0];
    assert_eq!((&hottest["start"], &hottest["hot_key"]["key_hex"]), (&"n".into(), &"7aff0a".into()), "{json}");
    for node in cluster.node_ids() {
        wait_for_group(&cluster.client_of(node).await.unwrap(), 3, |group| group.bytes >= Some(200 << 10)).await;
    }
    for limit in ["0", "-1", "many"] {
        assert_eq!(route_hot(&cluster, &["--limit", limit]).await, (2, String::new()));
    }

    let status = client.status().await.unwrap();
    assert!(status.nodes.iter().flat_map(|node| &node.replicas).all(|replica| replica.statistics.is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_reports_how_long_each_follower_has_been_silent() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    // An election resets the figures, so start again if one interferes.
    eventually("one follower to be silent", async || {
        let leader = cluster.leader(GroupId(2), TIMEOUT).await?;
        let follower = NodeId(leader.0 % 3 + 1);
        cluster.node(follower).stop()?;
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        let status = cluster.node_status(leader).await;
        cluster.node(follower).resume()?;
        let replica = status?.replicas.into_iter().find(|replica| replica.group_id == 2).unwrap();
        let silence = replica.follower_silence_ms;
        assert!(!silence.contains_key(&leader.0), "{silence:?}");
        let is_right = silence.len() == 2 && silence.iter().all(|(node, ms)| (*node == follower.0) == (*ms >= 400));
        if is_right { Ok(()) } else { Err(Box::<dyn std::error::Error>::from(format!("{silence:?}"))) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_moves_at_the_suggested_key_and_takes_its_size_along() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).set("statistics.window_ms", 500).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    for row in 0..40 {
        client.put(format!("a{row:02}"), vec![0; 10_000]).await.unwrap();
    }
    let has_size =
        |group: &GroupStatistics, bytes: u64| group.bytes.is_some_and(|found| found.abs_diff(bytes) < 50_000);
    let route = wait_for_group(&client, 2, |group| has_size(group, 400_000)).await.routes.remove(0);
    assert_eq!(wait_for_group(&client, 3, |group| group.complete).await.load, Some(0));

    all_can_move(&client).await;
    let request = MoveRequest {
        expected: client.routes().await.unwrap().version,
        route: RouteId(route.route_id),
        what: MoveWhat::From(route.size_split.unwrap().key),
        target: GroupId(3),
        max_pause: None,
        max_bytes_per_second: None,
    };
    let started = std::time::Instant::now();
    let job = client.start_move(&request, "test").await.unwrap();
    let target = wait_for_group(&client, 3, |group| has_size(group, 200_000)).await;
    assert!(!target.complete || started.elapsed().as_secs() >= 3, "the arrival restarts the six windows");
    wait_ended(&client, drover_client::JobId(job.job_id), TIMEOUT).await.unwrap();
    wait_for_group(&client, 2, |group| has_size(group, 200_000)).await;
    assert!(load_metric(&cluster, 2).await >= Some(40 * 3));
    assert_eq!(load_metric(&cluster, 3).await, Some(0), "a copy is not load");
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_statistics_are_unknown_and_not_zero() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).set("statistics.enabled", false).start().await.unwrap();
    cluster.client().await.unwrap().put("a", "v").await.unwrap();
    let (code, text) = route_hot(&cluster, &[]).await;
    let row: Vec<&str> = text.lines().nth(1).unwrap().split_whitespace().collect();
    assert!(code == 0 && row.ends_with(&["?", "?", "?", "-"]) && text.contains("1 of 1 routes is unknown"), "{text}");
    let json: Value = serde_json::from_str(&route_hot(&cluster, &["--json"]).await.1).unwrap();
    assert_eq!((json["routes"][0].get("load"), &json["unknown_routes"]), (Some(&Value::Null), &1.into()));
    assert_eq!(load_metric(&cluster, 2).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_add_to_the_apply_time_of_their_group() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let write = async || {
        client.put("k", vec![0; 256 << 10]).await.unwrap();
        let replicas = cluster.node_status(NodeId(1)).await.unwrap().replicas;
        replicas.iter().find(|replica| replica.group_id == 2).unwrap().apply_ms
    };
    let before = write().await;
    let grown = async || if write().await > before { Ok(()) } else { Err(format!("still {before} ms")) };
    eventually("more apply time", grown).await;
}
