//! Recoveries during and after an adoption. Group 2 has the fallback, and group 3 the primary.

use std::time::Duration;

use drover_client::{
    AdoptOptions, Client, GroupId, Interval, Keyspace, KeyspaceOptions, KeyspaceState, MergeOptions, MergeProgress,
    NodeId, ScanQuery,
};
use drover_datadir::keyspaces;
use drover_guards::{CrashPoint, Moment, MoveEntry};
use drover_recovery::Condition::{self, Damaged, Intact};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_wire::proto::v1::MergePlan;
use futures::TryStreamExt;

use super::{apply_and_start, layout, plan};
use crate::registered::all_can_move;

const ALL_ROWS: &str = "a=old b=old d=new";

async fn adopt(client: &Client, name: &str, rate: u64, until: fn(&Keyspace) -> bool) {
    let limits = AdoptOptions::default().max_pause(Duration::from_secs(60)).max_bytes_per_second(rate);
    client.adopt_keyspace(name, limits, "test").await.unwrap();
    wait_for_match!("the adoption", TIMEOUT, client.keyspace_status(name, false).await.unwrap(),
        keyspace if until(&keyspace));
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
        client.set_keyspace_quota(name, Some(1 << 20), "test").await.unwrap();
    }
    adopt(&client, "app", 1, |app| app.rows > 0).await;
    client.delete("app/c").await.unwrap();
    client.put("app/d", "new").await.unwrap();
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await.unwrap();
    }
    let is_saved =
        async || keyspaces::read(&cluster.dir().join("node-1")).unwrap().named("later").map(drop).ok_or("not yet");
    eventually("node 1 to save both names", is_saved).await;
    cluster.kill_all().unwrap();

    let plan = plan(&cluster, &[1]).await;
    assert_eq!((&*plan.keyspaces[0].state, plan.keyspaces[0].condition), ("copying", condition));
    apply_and_start(&cluster, &plan).await;
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    assert_eq!(rows(&client, "app").await, expected);
    assert_eq!(client.keyspace_status("app", false).await.unwrap().quota.unwrap().bytes, 1 << 20);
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

/// Hazard H64.
#[tokio::test(flavor = "multi_thread")]
async fn a_put_to_a_moved_range_survives_an_adoption_beside_its_unreleased_source() {
    let cluster = layout([&[1], &[1], &[1]]).start().await.unwrap();
    let node = cluster.node(NodeId(1));
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    client.put("e/k", "old").await.unwrap();
    let release = CrashPoint::Move(MoveEntry::Release, Moment::Unsent);
    node.arm(None, Some(release)).unwrap();
    let groups = [GroupId(2), GroupId(3)];
    let shuttle = Shuttle { client: client.clone(), interval: Interval::prefix("e/"), groups };
    shuttle.begin(Pace { max_pause: Some(TIMEOUT), ..Pace::RELAXED }).await.unwrap();
    node.wait_held(release, 1, TIMEOUT).await.unwrap();
    client.create_keyspace("app", KeyspaceOptions::from_prefix("app/"), "test").await.unwrap();
    adopt(&client, "app", 0, |app| app.state() == KeyspaceState::Complete).await;
    client.put("e/k", "new").await.unwrap();
    cluster.kill_all().unwrap();

    let plan = plan(&cluster, &[1]).await;
    assert!(plan.ranges.iter().all(|range| range.condition == Intact), "{plan:#?}");
    apply_and_start(&cluster, &plan).await;
    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    assert_eq!(rows(&client, "default").await, "e/k=new");
}

/// Completes an adoption of which node 1 sees only the first key. Node 4 has the catalog and the fallback.
async fn adopt_without_node_1() -> (Cluster, Client) {
    let cluster = layout([&[4], &[4], &[1, 2, 3]]).start().await.unwrap();
    let client = cluster.client_of(NodeId(4)).await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    for key in ["app/a", "app/b", "app/c"] {
        client.put(key, "old".repeat(1_000)).await.unwrap();
    }
    client.create_keyspace("app", KeyspaceOptions::from_prefix("app/"), "test").await.unwrap();
    adopt(&client, "app", 1, |app| app.rows > 0).await;
    cluster.wait_caught_up(GroupId(3), TIMEOUT).await.unwrap();
    cluster.node(NodeId(1)).kill().unwrap();
    adopt(&client, "app", 0, |app| app.state() == KeyspaceState::Complete && !app.holds_gc).await;
    (cluster, client)
}

/// Hazard H64.
#[tokio::test(flavor = "multi_thread")]
async fn the_report_says_that_old_keys_may_be_missing_if_the_survivor_missed_the_end_of_the_copy() {
    let (cluster, _) = adopt_without_node_1().await;
    cluster.kill_all().unwrap();
    let plan = plan(&cluster, &[1, 4]).await;
    assert!(plan.keyspaces[0].outcome.contains("keys of any age may be missing"), "{plan:#?}");
    apply_and_start(&cluster, &plan).await;
    let client = cluster.client_of(NodeId(4)).await.unwrap().with_deadline(TIMEOUT);
    assert_eq!(rows(&client, "app").await, "a=old");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_keyspace_stays_dropped_if_the_survivor_missed_the_drop() {
    let wait_dropped = async |client: &Client| {
        wait_for_match!("the drop", TIMEOUT, client.keyspaces(false).await.unwrap().keyspaces,
            listed if listed.iter().all(|one| one.name == "default"));
    };
    let (cluster, client) = adopt_without_node_1().await;
    client.set_keyspace_legacy("app", true, "test").await.unwrap();
    client.drop_keyspace("app", "test").await.unwrap();
    wait_dropped(&client).await;
    cluster.kill_all().unwrap();
    let plan = plan(&cluster, &[1, 4]).await;
    assert_eq!(plan.keyspaces[0].state, "dropping");
    apply_and_start(&cluster, &plan).await;
    wait_dropped(&cluster.client_of(NodeId(4)).await.unwrap().with_deadline(TIMEOUT)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_merge_with_a_damaged_range_waits_for_an_adoption_that_needs_older_history() {
    let cluster = layout([&[1], &[1, 2], &[1]]).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    for key in ["shop/a", "shop/b", "shop/c", "shop/d"] {
        client.put(key, "old".repeat(1_000)).await.unwrap();
    }
    client.create_keyspace("shop", KeyspaceOptions::from_prefix("shop/"), "test").await.unwrap();
    adopt(&client, "shop", 1, |shop| shop.rows > 0).await;
    cluster.kill_all().unwrap();
    apply_and_start(&cluster, &plan(&cluster, &[1]).await).await;

    let client = cluster.client_of(NodeId(1)).await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    let mut options = MergeOptions::default();
    options.max_pause = Some(TIMEOUT);
    let merge = MergePlan { boundary: "n".into(), ..Default::default() };
    let advance = async || client.advance_merge(&merge, options, "test").await;
    wait_for_match!("the merge to wait", TIMEOUT, advance().await,
        Ok(MergeProgress::Waiting(why)) if why.contains("adoption of keyspace shop"));
    adopt(&client, "shop", 0, |shop| shop.state() == KeyspaceState::Complete && !shop.holds_gc).await;
    std::assert_matches!(advance().await, Ok(MergeProgress::Merged(..)));
    assert_eq!(rows(&client, "shop").await, "a=old b=old c=old d=old");
}
