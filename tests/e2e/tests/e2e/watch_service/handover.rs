//! What a watch costs the next leader or owner of its range.

use drover_client::{Interval, JobId, JobPhase, MoveRequest, MoveWhat, RouteId};
use drover_testkit::moves::{Pace, wait_ended};

use super::*;
use crate::registered::all_can_move;

/// Checks that a write after `handover` reaches two watches, and that none of `nodes` has walked a range.
async fn assert_no_walk(cluster: &Cluster, client: &Client, nodes: u64, handover: impl Future<Output = ()>) {
    let open = One::open(connect(cluster, FIRST), prefix("a/")).await.unwrap();
    let create = v1::WatchCreate { after_ts: open.resolved_ts, ..prefix("a") };
    handover.await;
    let written = client.put("a/new", "v").await.unwrap();
    // The open watch may subscribe again before the write, but this one is certain to be behind the index.
    for mut watch in [open, One::open(connect(cluster, FIRST), create).await.unwrap()] {
        assert_eq!(show(watch.until(written).await.unwrap()), "a/new:>v");
    }
    for node in (1..=nodes).map(NodeId) {
        let metrics = http_get(&cluster.node(node).admin_address(), "/metrics").await.unwrap().body;
        assert!(metrics.contains("\ndrover_watch_walks_total 0\n"), "node {node} has walked");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_current_watch_needs_no_walk_after_a_transfer_a_move_or_a_kill() {
    let (cluster, client) = start(builder(3)).await;
    let [source, target] = [2, 3].map(GroupId);
    all_can_move(&client).await;
    cluster.lead(source, NodeId(2), TIMEOUT).await.unwrap();
    // Most of these move in table files.
    for batch in 0..6 {
        let txn = client.begin();
        (0..250).for_each(|n| txn.put(format!("a/{batch}/{n}"), vec![7; 4_096]));
        txn.commit().await.unwrap();
    }
    assert_no_walk(&cluster, &client, 3, async { cluster.lead(source, FIRST, TIMEOUT).await.unwrap() }).await;

    cluster.lead(target, NodeId(3), TIMEOUT).await.unwrap();
    let routes = client.routes().await.unwrap();
    let request = MoveRequest {
        expected: routes.version,
        route: RouteId(routes.routes[0].route_id),
        what: MoveWhat::Range(Interval::prefix("a")),
        target,
        max_pause: Pace::RELAXED.max_pause,
        max_bytes_per_second: None,
    };
    let moving = async {
        let job = JobId(client.start_move(&request, "test").await.unwrap().job_id);
        assert_eq!(wait_ended(&client, job, TIMEOUT).await.unwrap().phase(), JobPhase::Done);
    };
    assert_no_walk(&cluster, &client, 3, moving).await;
    assert_no_walk(&cluster, &client, 2, async { cluster.node(NodeId(3)).kill().unwrap() }).await;
}
