//! The life of one cluster, under load.

use std::sync::Arc;

use drover_client::{GroupInfo, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use drover_testkit::wait::{eventually, wait_until};
use drover_workloads::{Bank, BankReport};
use tokio_util::sync::CancellationToken;

use super::{QUICK, converged, nodes_of, set_policy};
use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn one_node_grows_to_five_splits_a_hot_range_heals_and_shrinks() {
    let mut cluster = Cluster::builder().set("statistics.window_ms", 1_000).start_alone(None).await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    set_policy(&client, QUICK).await;
    // With two replicas per node, a third group fits only once there are five nodes.
    set_policy(&client, &[("dead_after", "8s"), ("group_load", "10"), ("max_replicas_per_node", "2")]).await;
    let bank = Bank { accounts: 26, initial_balance: 1_000 };
    let report = Arc::new(BankReport::default());
    bank.fill(&client).await.unwrap();
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = ('a'..='z').cycle().zip(0u64..).map(|(letter, n)| (format!("{letter}/row/{n}").into(), "v".into()));
    let load = Load { rows, on_row: Arc::new(|_, _| {}) };
    let check = async |stage: &str| {
        let before = report.transfers();
        let more = async || (report.transfers() > before + 5).then_some(()).ok_or(stage);
        eventually("more transfers", more).await;
        bank.audit(&client).await.expect(stage);
        assert_eq!(report.take_errors(), [], "{stage}");
    };
    let replicated_without = |gone: &'static [u64]| {
        move |groups: &[GroupInfo]| {
            groups.iter().map(nodes_of).all(|nodes| nodes.len() == 3 && !nodes.iter().any(|node| gone.contains(node)))
        }
    };

    let stages = async {
        check("one node").await;
        cluster.add_node(None).await.unwrap();
        cluster.add_node(None).await.unwrap();
        assert_eq!(converged(&client, "three replicas of each group", replicated_without(&[])).await.len(), 2);
        check("three nodes").await;

        cluster.add_node(None).await.unwrap();
        cluster.add_node(None).await.unwrap();
        let uses_all =
            |groups: &[GroupInfo]| (1..=5).all(|node| groups.iter().any(|one| nodes_of(one).contains(&node)));
        converged(&client, "a third group, and replicas on all nodes", |groups| groups.len() >= 3 && uses_all(groups))
            .await;
        wait_until("the hot range to split", 2 * TIMEOUT, async || {
            let routes = client.routes().await.unwrap().routes;
            routes.iter().any(|route| route.group_id > 2).then_some(()).ok_or(format!("{routes:?}"))
        })
        .await
        .unwrap();
        check("five nodes").await;

        // The founder, and the only address that the client was given.
        cluster.node(NodeId(1)).kill().unwrap();
        converged(&client, "the dead node's replicas to be replaced", replicated_without(&[1])).await;
        check("after the repair").await;

        let removed = Cli::of(&cluster).run("node decommission 2 --timeout 60s").await;
        assert_eq!((removed.code, removed.out.as_str()), (0, "node 2 was emptied and removed\n"), "{}", removed.err);
        cluster.node(NodeId(2)).wait_exit(TIMEOUT).await.unwrap();
        converged(&client, "three nodes to hold everything", replicated_without(&[1, 2])).await;
        check("after the decommission").await;
        stop.cancel();
    };
    let transfers = bank.run(vec![client.clone(); 2], Vec::new(), &report, &stop);
    tokio::join!(load.run(vec![client.clone()], &ledger, &stop), transfers, stages);

    let (_, refused, unknown) = ledger.tally();
    assert_eq!((refused, unknown), (0, 0));
    let mut rows = cluster.all_rows(NodeId(5)).await.unwrap();
    rows.retain(|key, _| key[1..].starts_with(b"/row/"));
    ledger.audit(&rows).assert_clean();
    set_policy(&client, &[("paused", "true")]).await;
    converged(&client, "the last changes to finish", |_| true).await;
    cluster.assert_replicas_equal().await.unwrap();
}
