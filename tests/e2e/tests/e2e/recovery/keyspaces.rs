//! Recoveries during the copy of an adoption. Group 2 has the fallback, and group 3 the primary.

use std::time::Duration;

use drover_client::{AdoptOptions, Client, Interval, Keyspace, KeyspaceOptions, KeyspaceState, NodeId, ScanQuery};
use drover_recovery::Condition::{self, Damaged, Intact};
use drover_server::datadir::keyspaces;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use futures::TryStreamExt;

use super::{apply_and_start, layout, plan};
use crate::registered::all_can_move;

const ALL_ROWS: &str = "a=old b=old d=new";

async fn adopt(client: &Client, name: &str, rate: u64, until: fn(&Keyspace) -> bool) {
    let limits = AdoptOptions::default().max_pause(Duration::from_secs(60)).max_bytes_per_second(rate);
    client.adopt_keyspace(name, limits, "test").await.unwrap();
    let has_advanced = async || {
        let keyspace = client.keyspace_status(name, false).await.unwrap();
        until(&keyspace).then_some(()).ok_or(format!("{keyspace:?}"))
    };
    wait_until("the adoption", TIMEOUT, has_advanced).await.unwrap();
}

async fn rows(client: &Client, keyspace: &str) -> String {
    let scan = client.keyspace(keyspace).await.unwrap().scan(ScanQuery::new(Interval::all())).into_stream();
    let rows = scan.map_ok(|row| format!("{}={}", row.key.escape_ascii(), row.version.value[..3].escape_ascii()));
    rows.try_collect::<Vec<_>>().await.unwrap().join(" ")
}

/// Loses all nodes but node 1 when `a` is copied, `b` is not, `c` is deleted and `d` is overwritten.
async fn recover(replicas: [&[i64]; 3], condition: Condition, expected: &str) {
    let cluster = layout(replicas).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    for key in ["app/a", "app/b", "app/c", "app/d"] {
        client.put(key, "old".repeat(1_000)).await.unwrap();
    }
    for name in ["app", "later"] {
        client.create_keyspace(name, KeyspaceOptions::from_prefix(format!("{name}/")), "test").await.unwrap();
    }
    adopt(&client, "app", 1, |app| app.rows > 0).await;
    client.delete("app/c").await.unwrap();
    client.put("app/d", "new").await.unwrap();
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await.unwrap();
    }
    let is_saved = async || keyspaces::read(&cluster.dir().join("node-1")).unwrap().get(2).map(drop).ok_or("not yet");
    wait_until("node 1 to save both names", TIMEOUT, is_saved).await.unwrap();
    cluster.kill_all().unwrap();

    let plan = plan(&cluster, &[1]).await;
    assert_eq!((&*plan.keyspaces[0].state, plan.keyspaces[0].condition), ("copying", condition));
    apply_and_start(&cluster, &plan).await;
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    assert_eq!(rows(&client, "app").await, expected);
    client.put("later/k", "new").await.unwrap();
    for (name, expected) in [("later", "k=new"), ("app", expected)] {
        adopt(&client, name, 0, |one| one.state() == KeyspaceState::Complete && !one.holds_gc).await;
        assert_eq!(rows(&client, name).await, expected);
    }
    assert_eq!(rows(&client, "default").await.replace("app/", ""), format!("{expected} later/k=new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_adoption_completes_after_the_catalog_is_lost_and_both_sides_are_damaged() {
    recover([&[3], &[1, 2], &[1, 2]], Damaged, ALL_ROWS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_adoption_completes_with_whichever_sides_survive() {
    recover([&[1], &[1], &[1]], Intact, ALL_ROWS).await;
    recover([&[1, 2, 3], &[1], &[1]], Intact, ALL_ROWS).await;
    recover([&[1], &[2, 3], &[1]], Damaged, "a=old d=new").await;
    recover([&[1], &[1], &[2, 3]], Damaged, "a=old b=old c=old d=old").await;
}
