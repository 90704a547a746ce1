//! What a cluster in several zones survives, which nodes can stop, and where the leaders are.

use std::time::{Duration, Instant};

use drover_client::{Client, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, http_request};
use drover_testkit::wait::{eventually, wait_until};
use serde_json::{Value, json};
use tonic::codegen::http::Request;

use super::{QUICK, converged, nodes_of, set_policy};
use crate::cli::Cli;

fn three_zones() -> ClusterBuilder {
    let zoned = |builder: ClusterBuilder, (node, zone)| builder.set_on(NodeId(node), "node.zone", zone);
    (1..).zip(["a", "b", "c"]).fold(Cluster::builder().data_groups(1), zoned)
}

/// Repeats a command until it has this exit code and prints `part`.
async fn until(cli: &Cli, line: &str, code: i32, part: &str) {
    let check = async || {
        let result = cli.run(line).await;
        if result.code == code && result.out.contains(part) { Ok(()) } else { Err(result.out + &result.err) }
    };
    eventually(line, check).await;
}

async fn get(cluster: &Cluster, node: u64, path: &str) -> (u16, String) {
    let request = Request::get(path).body(String::new()).unwrap();
    let response = http_request(&cluster.dialer(), &cluster.node(NodeId(node)).admin_address(), request).await.unwrap();
    (response.status().as_u16(), response.into_body())
}

async fn wait_led_by(cluster: &Cluster, client: &Client, nodes: &[u64]) {
    let check = async || {
        for group in cluster.groups() {
            let leader = cluster.leader(group, TIMEOUT).await.unwrap();
            if !nodes.contains(&leader.0) {
                return Err(format!("node {leader} leads group {group}: {:?}", client.balance_plan(None).await));
            }
        }
        Ok(())
    };
    eventually("the leaders", check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_learns_what_can_stop_and_keeps_the_leaders_in_one_zone() {
    let cluster = three_zones().set("raft.idle_after_ms", 1).start().await.unwrap();
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap();
    until(&cli, "health", 0, "survives: the loss of any one node, or of any one zone").await;
    assert_eq!(cli.text("node can-stop --zone c --wait 1m").await, "node 3 can stop now\n");
    let two = format!("node can-stop 1 {} --wait 1s", cluster.node(NodeId(2)).grpc_address());
    until(&cli, &two, 1, "group 2 has no majority without them").await;
    until(&cli, "node can-stop db-9", 1, "no node has the id, address or host name").await;
    assert_eq!(cli.run("node can-stop").await.code, 2);

    until(&cli, "balance set leader_zones c,b", 0, "leader_zones is c,b").await;
    assert_eq!(cli.json("balance show").await["leader_zones"], json!(["c", "b"]));
    cli.refused("balance set leader_zones a,a", "INVALID_ARGUMENT").await;
    set_policy(&client, QUICK).await;
    set_policy(&client, &[("mode", "full")]).await;
    wait_led_by(&cluster, &client, &[3]).await;

    // With the planner off, only the stopping node can have chosen the next zone.
    set_policy(&client, &[("mode", "off")]).await;
    cluster.node(NodeId(3)).terminate(TIMEOUT).await.unwrap();
    wait_led_by(&cluster, &client, &[2]).await;
    until(&cli, "node can-stop 1", 1, "group 1 has no majority without it: node 3 does not answer").await;
    until(&cli, "health", 1, "losing zone a would take the majority of groups 1, 2; bring back").await;
    let (code, body) = get(&cluster, 1, "/v1/nodes/can-stop?zone=a").await;
    let body: Value = serde_json::from_str(&body).unwrap();
    assert_eq!((code, &body["nodes"], &body["obstacles"][1]["group_id"]), (409, &json!([1]), &json!(2)), "{body}");
    let exported = async || {
        let (_, metrics) = get(&cluster, 2, "/metrics").await;
        metrics.contains("drover_zone_critical_groups{zone=\"a\"} 2").then_some(()).ok_or("not yet")
    };
    eventually("the metric", exported).await;

    let waiting = cli.text("node can-stop 1 --wait 1m");
    assert_eq!(tokio::join!(waiting, async { cluster.node(NodeId(3)).start().unwrap() }).0, "node 1 can stop now\n");
    let allowed = async || match get(&cluster, 1, "/v1/nodes/can-stop?nodes=1").await {
        (200, _) => Ok(()),
        (_, body) => Err(body),
    };
    eventually("a yes over HTTP", allowed).await;
    let removed = cli.run("group remove-replica 2 3").await;
    assert!(
        removed.code == 0 && removed.err.contains("losing zone b would take the majority of group 2"),
        "{}",
        removed.err
    );

    cluster.kill_all().unwrap();
    until(&cli, "node can-stop 1 --timeout 500ms", 1, "the cluster was not checked").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn decommissioning_the_last_node_of_a_zone_warns_as_health_then_does() {
    let mut cluster = three_zones().start().await.unwrap();
    cluster.add_node(Some("a")).await.unwrap();
    let cli = Cli::of(&cluster);
    let client = cluster.client().await.unwrap();
    set_policy(&client, QUICK).await;
    let result = wait_until("the decommissioning", TIMEOUT, async || {
        let result = cli.run("node decommission 3").await;
        if result.code == 0 { Ok(result.err) } else { Err(result.err) }
    });
    let warning = "losing zone a would take the majority of groups 1, 2";
    assert!(result.await.unwrap().contains(warning));
    converged(&client, "two zones", |groups| groups.iter().all(|group| nodes_of(group) == [1, 2, 4])).await;
    until(&cli, "health", 0, &format!("{warning}; with two zones")).await;
    assert_eq!(cli.text("node can-stop 3 --ignore-unknown --wait 1m").await, "the nodes can stop now\n");
}

/// The lower quartile of a call's latency, which a busy machine disturbs least.
async fn latency<T>(call: impl AsyncFn() -> T) -> Duration {
    let mut times = Vec::new();
    for _ in 0..20 {
        let began = Instant::now();
        call().await;
        times.push(began.elapsed());
    }
    times.sort();
    times[5]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn in_the_leaders_zone_a_put_takes_two_round_trips_and_a_get_one_also_after_an_outage() {
    assert_round_trips(three_zones(), [2, 1], [3, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn with_leases_a_put_in_the_leaders_zone_takes_one_round_trip_and_a_get_none() {
    assert_round_trips(three_zones().set("raft.read_mode", "lease"), [1, 0], [2, 1]).await;
}

/// `near` and `far` are the round trips of a put and a get, from the leaders' zone and from another.
async fn assert_round_trips(builder: ClusterBuilder, near: [u32; 2], far: [u32; 2]) {
    const ROUND_TRIP: Duration = Duration::from_millis(50);
    let cluster = builder.with_proxies().start().await.unwrap();
    cluster.slow_links(&cluster.node_ids(), ROUND_TRIP);
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    until(&Cli::of(&cluster), "balance set leader_zones c,b", 0, "").await;
    set_policy(&client, QUICK).await;
    set_policy(&client, &[("mode", "full")]).await;
    let assert_trips = async |node: u64, expected: [u32; 2]| {
        let local = cluster.client_of(NodeId(node)).await.unwrap().with_deadline(TIMEOUT);
        let measure = async || {
            let put = latency(async || local.put("k", "v").await.unwrap()).await;
            let get = latency(async || local.get("k").await.unwrap()).await;
            let trips = [put, get].map(|time| time.div_duration_f64(ROUND_TRIP) as u32);
            println!("through node {node}: put {put:?}, get {get:?}");
            if trips == expected { Ok(()) } else { Err(format!("put {put:?}, get {get:?}")) }
        };
        // Load can only add time, and the delay of the links is a lower bound.
        eventually("the round trips", measure).await;
    };
    wait_led_by(&cluster, &client, &[3]).await;
    assert_trips(3, near).await;
    assert_trips(1, far).await;

    cluster.node(NodeId(3)).kill().unwrap();
    wait_led_by(&cluster, &client, &[2]).await;
    assert_trips(2, near).await;
    cluster.node(NodeId(3)).start().unwrap();
    wait_led_by(&cluster, &client, &[3]).await;
    assert_trips(3, near).await;
}
