//! Holds that name keyspaces.

use std::time::Duration;

use drover_client::{Interval, KeyspaceOptions, Reason};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_testkit::wait_for_match;

use crate::holds::{RELAXED, collect, connect, forgetful};
use crate::upgrade::OWN_VERSION;
use crate::watch_service::metric;

const HOUR: Duration = Duration::from_secs(3_600);

/// Hazard H109.
#[tokio::test(flavor = "multi_thread")]
async fn a_hold_keeps_only_its_keyspaces_through_a_move_and_an_incremental_backup() {
    let cluster = forgetful().set("storage.flush_interval_ms", 200).start().await.unwrap();
    let (root, cli) = connect(&cluster, OWN_VERSION).await;
    let mut clients = Vec::new();
    for name in ["orders", "cache"] {
        root.create_keyspace(name, KeyspaceOptions::default(), "test").await.unwrap();
        clients.push(root.keyspace(name).await.unwrap());
        let txn = clients[clients.len() - 1].begin();
        (0..100).for_each(|n| txn.put(format!("{n:03}"), "old"));
        txn.commit().await.unwrap();
    }
    let [orders, cache] = &clients[..] else { unreachable!() };
    let backup = format!("backup create {} --keyspace orders", cluster.dir().join("backups").display());
    cli.text(&backup).await;
    let [hold] = &root.holds().await.unwrap().holds[..] else { panic!("a backup leaves one hold") };
    assert_eq!(hold.keyspaces, ["orders"]);
    for client in &clients {
        client.delete_range(Interval::all(), |_| {}).await.unwrap();
    }
    let deleted = root.now().await.unwrap();
    let is_kept = async || {
        collect(&cluster, orders, "000", root.now().await.unwrap()).await;
        assert_eq!(orders.count(Interval::all(), Some(hold.at)).await.unwrap(), 100);
        // A port's revert and Redis's WATCH would otherwise take the key for unchanged.
        assert!(orders.latest_commit_ts("000").await.unwrap() > Some(hold.at));
    };

    is_kept().await;
    collect(&cluster, cache, "000", deleted).await;
    assert_eq!(cache.count(Interval::all(), Some(hold.at)).await.unwrap_err().reason, Reason::SnapshotTooOld);
    let swept = async || match metric(&cluster, "drover_replica_swept_versions_total").await {
        0.0 => Err("no version is swept"),
        versions => Ok(versions),
    };
    assert!(wait_until("the garbage of cache to go", 3 * TIMEOUT, swept).await.unwrap() <= 200.0);

    let route = orders.route_ownership("000").await.unwrap().route.unwrap();
    let target = 5 - route.group_id;
    cli.text(&format!("route move {} --to-group {target} --wait {RELAXED}", route.route_id)).await;
    is_kept().await;

    // Below the floor, only what a hold has kept can be held again.
    for keyspaces in [&[][..], &["cache"], &["orders", "cache"], &["orders", "default"]] {
        let refused = root.set_hold_in(keyspaces, "late", Some(hold.at), HOUR, "test").await.unwrap_err();
        assert_eq!(refused.reason, Reason::SnapshotTooOld, "{keyspaces:?}");
    }
    cli.text(&format!("{backup} --incremental")).await;
    assert!(cli.text("hold set mine --lease 1h --keyspaces cache,orders").await.contains("in cache,orders"));
    assert!(cli.text("hold set mine --lease 2h").await.contains("in cache,orders"));
    cli.text("keyspace drop cache --yes").await;
    wait_for_match!("the hold to forget the dropped keyspace", TIMEOUT, cli.text("hold set mine --lease 3h").await,
        renewed if renewed.contains("in orders"));
    assert_eq!(cli.json("hold set wide --lease 1h --keyspaces default").await["keyspaces"], serde_json::json!([]));
}
