//! Holds that name keyspaces.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{ChangesQuery, Interval, KeyspaceOptions, NodeId, Reason, ScanQuery, WatchQuery};
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::wait::wait_until;
use drover_testkit::wait_for_match;
use futures::TryStreamExt;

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_hold_of_an_adopted_keyspace_keeps_every_read_through_its_forwarded_prefix() {
    let cluster = forgetful().nodes(1).start().await.unwrap();
    let (root, cli) = connect(&cluster, OWN_VERSION).await;
    // The first key equals the prefix, so it stays in `default`.
    let keys = ["app/", "app/a", "app/b"].map(Bytes::from);
    for key in &keys {
        root.put(key.clone(), "old").await.unwrap();
    }
    cli.text("keyspace create app --from-prefix app/").await;
    cli.text("keyspace adopt app --max-pause 60s --wait --timeout 1m").await;
    let hold = root.set_hold_in(&["app"], "h", None, HOUR, "test").await.unwrap();
    assert_eq!(hold.keyspaces, ["app"]);
    let at = hold.at;
    for key in &keys {
        root.put(key.clone(), "new").await.unwrap();
    }
    let changed = root.now().await.unwrap();
    collect(&cluster, &root, "app/", changed).await;
    collect(&cluster, &root.keyspace("app").await.unwrap(), "a", changed).await;

    let prefix = Interval::prefix("app/");
    let old_rows = keys.clone().map(|key| (key, Bytes::from("old")));
    let scan = async |query: ScanQuery| {
        let rows = root.scan(query.at(at)).into_stream().map_ok(|row| (row.key, row.version.value));
        rows.try_collect::<Vec<_>>().await
    };
    assert_eq!(scan(ScanQuery::new(prefix.clone())).await.unwrap(), old_rows);
    let reversed = scan(ScanQuery::new(prefix.clone()).reverse()).await.unwrap();
    assert!(reversed.iter().rev().eq(&old_rows), "{reversed:?}");
    assert_eq!(root.count(prefix.clone(), Some(at)).await.unwrap(), 3);
    let versions = root.batch_get(keys.to_vec(), Some(at)).await.unwrap().versions;
    assert_eq!(Vec::from_iter(versions.into_iter().map(|version| version.unwrap().value)), ["old"; 3]);
    assert_eq!(root.begin_at(at).scan(prefix.clone(), false, 10).await.unwrap(), old_rows);
    // The hold keeps no other key of `default`.
    assert_eq!(scan(ScanQuery::new(Interval::prefix("app"))).await.unwrap_err().reason, Reason::SnapshotTooOld);

    let mut pages = root.changes(ChangesQuery::new(prefix.clone(), at, changed));
    let mut changes = Vec::new();
    while let Some(page) = pages.next_page().await.unwrap() {
        changes.extend(page.changes.into_iter().map(|change| change.key));
    }
    assert_eq!(changes, keys);
    let mut watch = root.watch(WatchQuery::new(prefix).after(at)).await.unwrap();
    let mut events = Vec::new();
    while events.len() < keys.len() {
        events.extend(watch.next().await.unwrap().events.into_iter().map(|event| event.key));
    }
    assert_eq!(events, keys);
    // This request has the cluster's default deadline, which is only one second.
    let admin = cluster.node(NodeId(1)).admin_address();
    wait_for_match!("the key's history", TIMEOUT, http_get(&admin, "/v1/kv/history?key=app/a").await,
        Ok(history) if history.body.contains(r#""old""#));

    // These take holds of their own, which `default` no longer has the history for.
    let dump = cli.run(&format!("dump --prefix app/ --at {at} --timeout 1m")).await;
    assert_eq!(dump.out, "app/\told\napp/a\told\napp/b\told\n");
    assert!(!dump.err.contains("no hold"), "{}", dump.err);
    let repository = cluster.dir().join("backups").display().to_string();
    let backup = format!("backup create {repository} --keyspace default --prefix app/ --timeout 1m");
    let revert = format!("revert --prefix app/ --to {at} --yes --timeout 1m");
    for line in [format!("{backup} --at {at}"), format!("{backup} --incremental"), revert] {
        let result = cli.run(&line).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    }
    for key in keys {
        assert_eq!(root.get(key).await.unwrap().unwrap().value, "old");
    }
}
