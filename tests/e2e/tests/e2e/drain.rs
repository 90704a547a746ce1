//! On SIGTERM a node transfers leadership and finishes its requests. It does not wait for peers that are also stopping.

use std::sync::Arc;

use drover_client::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, TIMEOUT};
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use tokio_util::sync::CancellationToken;

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_under_load_causes_no_client_errors() {
    let cluster = Cluster::builder().start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = (0u64..).map(|n| {
        let letter = char::from(b'a' + u8::try_from(n * 7 % 26).unwrap());
        (format!("{letter}{n:08}").into(), "value".into())
    });
    let load = Load { rows, on_row: Arc::new(|_, _| {}) };
    let rolling = async {
        for node in cluster.nodes() {
            let status = node.terminate(TIMEOUT).await.unwrap();
            assert!(status.success(), "node {} exited with {status}", node.id());
            node.start().unwrap();
            cluster.wait_ready(TIMEOUT).await.unwrap();
        }
        stop.cancel();
    };
    tokio::join!(load.run(vec![client; 16], &ledger, &stop), rolling);
    let (acknowledged, refused, unknown) = ledger.tally();
    assert!(acknowledged > 100, "only {acknowledged} writes");
    assert_eq!((refused, unknown), (0, 0));
    ledger.audit(&cluster.all_rows(cluster.node_ids()[0]).await.unwrap()).assert_clean();
    cluster.assert_replicas_equal().await.unwrap();
    cluster.assert_no_warnings(&[]);
}

/// Makes every node a leader: group 1 on node 1, group 2 on node 2, and so on.
async fn spread_leaders(cluster: &Cluster) {
    for (group, node) in cluster.groups().into_iter().zip(cluster.node_ids().into_iter().cycle()) {
        cluster.lead(group, node, TIMEOUT).await.unwrap();
    }
}

/// Terminates these nodes concurrently, and asserts that each exits successfully.
async fn terminate_together(nodes: &[Node]) {
    let ends = futures::future::join_all(nodes.iter().map(|node| node.terminate(TIMEOUT))).await;
    for (node, end) in nodes.iter().zip(ends) {
        let status = end.unwrap();
        assert!(status.success(), "node {} exited with {status}", node.id());
    }
}

/// Part of the message that a leader logs when a leadership transfer times out.
const TRANSFER_TIMED_OUT: &str = "did not take over";

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_all_stop_together_do_not_wait_for_successors() {
    let cluster = Cluster::builder().start().await.unwrap();
    for _ in 0..3 {
        spread_leaders(&cluster).await;
        terminate_together(cluster.nodes()).await;
        for node in cluster.nodes() {
            assert!(!node.log().contains(TRANSFER_TIMED_OUT), "node {} waited for a stopping node", node.id());
        }
        cluster.nodes().iter().for_each(|node| node.start().unwrap());
        cluster.wait_ready(TIMEOUT).await.unwrap();
    }
    cluster.assert_no_warnings(&[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_nodes_stop_together_and_transfer_leadership_to_the_rest() {
    let cluster = Cluster::builder().nodes(5).start().await.unwrap();
    spread_leaders(&cluster).await;
    let (stopping, staying) = cluster.nodes().split_at(2);
    terminate_together(stopping).await;
    for node in stopping {
        let log = node.log();
        assert!(!log.contains(TRANSFER_TIMED_OUT), "node {} waited for a stopping node", node.id());
        assert!(!log.contains("no successor is available"), "node {} found no successor", node.id());
    }
    for group in cluster.groups() {
        let leader = cluster.leader(group, TIMEOUT).await.unwrap();
        assert!(staying.iter().any(|node| node.id() == leader), "{leader} leads group {group}");
    }
    cluster.assert_no_warnings(&[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfers_to_the_requested_node_under_load() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = (0u64..).map(|n| (format!("k{n:08}").into(), "value".into()));
    let load = Load { rows, on_row: Arc::new(|_, _| {}) };
    let group = drover_types::GroupId(2);
    let moving = async {
        let admin = Client::connect(cluster.endpoints()).await.unwrap();
        let mut term = 0;
        for to in cluster.node_ids().into_iter().cycle().take(30) {
            // Wait for writes to resume, so that entries are in flight during the transfer.
            let before = ledger.tally().0;
            while ledger.tally().0 < before + 20 {
                tokio::task::yield_now().await;
            }
            // The leader must let those entries arrive: a target with an incomplete log ignores the transfer request.
            let leadership = admin.transfer_leader(group, to).await.unwrap();
            assert_eq!(leadership.leader, to);
            assert!(leadership.term >= term);
            term = leadership.term;
        }
        stop.cancel();
    };
    tokio::join!(load.run(vec![client; 16], &ledger, &stop), moving);
    let (acknowledged, refused, unknown) = ledger.tally();
    assert!(acknowledged > 100, "only {acknowledged} writes");
    assert_eq!((refused, unknown), (0, 0));
    ledger.audit(&cluster.all_rows(cluster.node_ids()[0]).await.unwrap()).assert_clean();
}
