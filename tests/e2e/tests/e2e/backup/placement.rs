//! A restore spreads a large, empty target over groups, where the policy and the caller's roles allow it.

use std::collections::BTreeMap;

use drover_client::{Grant, JobFilter};
use drover_types::memcomparable;

use super::*;
use crate::compat::released_binary;

/// Three blocks of a backup.
const ROWS: u64 = 384;
/// Each block is worth a group.
const AUTOMATIC: [&str; 3] =
    ["balance set group_bytes 16MiB", "balance set leader_cooldown 1h", "balance set mode full"];

fn three_nodes() -> ClusterBuilder {
    Cluster::builder().data_groups(1)
}

impl Site {
    /// Backs up the prefix `k`.
    async fn back_up_rows(&self) {
        let transaction = self.client.begin();
        (0..ROWS).for_each(|n| transaction.put(format!("k{n:03}"), vec![n as u8; 4_096]));
        transaction.commit().await.unwrap();
        self.run(&["backup create REPO --keyspace default"]).await;
    }

    /// The number of keys in each group that has some.
    async fn spread(&self, keyspace: &str, prefix: &'static str) -> Vec<u64> {
        let client = self.client.keyspace(keyspace).await.unwrap();
        let mut counts = BTreeMap::new();
        let keys = client.scan(ScanQuery::new(Interval::prefix(prefix))).into_stream().map_ok(|row| row.key);
        let keys = keys.try_collect::<Vec<_>>().await.unwrap();
        let routes = client.routes().await.unwrap().routes;
        for key in keys {
            *counts.entry(routes.iter().rfind(|route| route.start <= key).unwrap().group_id).or_default() += 1;
        }
        counts.into_values().collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_target_gets_a_group_for_each_node_and_other_keyspaces_stay() {
    let site = Site::start(three_nodes()).await;
    site.back_up_rows().await;
    site.run(&AUTOMATIC).await;
    site.run(&["keyspace create other", "put k v --keyspace other"]).await;
    let rows = site.rows(None).await;
    let other = site.client.keyspace("other").await.unwrap();
    site.clear().await;
    site.interrupt("restore REPO", "REPO").await;
    assert_eq!(site.json("restore REPO --resume").await["rows"], ROWS);
    assert!(site.rows(None).await == rows);
    assert_eq!(site.spread("default", "").await, [ROWS / 3; 3]);
    assert_eq!(other.route_ownership("k").await.unwrap().route.unwrap().group_id, 2);

    site.run(&["keyspace create app --from-prefix app/", "keyspace adopt app --wait --max-pause 60s"]).await;
    let groups = site.client.groups().await.unwrap().len();
    site.json("restore REPO --prefix k --to-prefix app/").await;
    assert_eq!(site.spread("app", "").await, [ROWS / 3; 3]);
    assert_eq!(site.client.groups().await.unwrap().len(), groups);
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_placement_and_a_caller_that_is_no_operator_leave_the_routes_alone() {
    let mut site = Site::start(three_nodes().with_tls()).await;
    site.back_up_rows().await;
    site.run(&AUTOMATIC[..2]).await;
    for (before, flags) in [
        (&[][..], "a"),
        (&["balance pause", "balance set mode full"], "b"),
        (&["group pin 2", "balance resume"], "c"),
        (&["group pin 2 --undo"], "d --dry-run"),
        (&[], "d --missing-only"),
    ] {
        site.run(before).await;
        assert_eq!(site.json(&format!("restore REPO --prefix k --to-prefix {flags}")).await["rows"], ROWS);
    }
    let grants = [Grant::Read("e".into()), Grant::Write("e".into()), Grant::Backup];
    site.client.create_role("tenant", &grants).await.unwrap();
    site.client.create_user("tenant", &["tenant"]).await.unwrap();
    site.env = vec![("DROVER_TOKEN", site.client.create_token("tenant", HOUR).await.unwrap().token)];
    site.expect("restore REPO --prefix k --to-prefix e", 0, "needs the operator role").await;
    assert_eq!(site.spread("default", "e").await, [ROWS]);
    assert_eq!(site.client.jobs(&JobFilter::default()).await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_keyspace_is_divided_only_between_its_keys() {
    let redis = crate::redis::Redis::start(three_nodes()).await;
    let mut client = redis.client(1).await;
    let value = "v".repeat(4_096);
    for key in ["a", "b", "c", "d", "e", "f"] {
        let command = ["RPUSH", key].into_iter().chain([value.as_str(); 75]);
        assert_eq!(client.call(command).await.unwrap(), drover_resp::Reply::Integer(75));
    }
    let site = Site::of(redis.cluster).await;
    site.run(&AUTOMATIC).await;
    site.run(&["backup create REPO"]).await;
    site.json("restore REPO --keyspace redis --to-keyspace copy").await;
    assert_eq!(site.spread("copy", "").await.len(), 3);
    for route in &site.client.keyspace("copy").await.unwrap().routes().await.unwrap().routes[1..] {
        assert_eq!(memcomparable::decode(&route.start).unwrap().1, route.start.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn on_nodes_of_the_last_release_its_restore_is_resumed_and_a_new_one_is_placed() {
    let cluster = three_nodes().prepare().unwrap();
    cluster.nodes().iter().for_each(|node| node.set_binary(Some(released_binary())));
    cluster.start_all(TIMEOUT).await.unwrap();
    let site = Site::of(cluster).await;
    eventually("the cluster version to allow holds", async || site.client.holds().await).await;
    site.back_up_rows().await;
    site.run(&AUTOMATIC).await;
    let mut released = Command::new(released_binary());
    released.args(["restore", &site.repository, "--prefix", "k", "--to-prefix", "a", "--max-rate", "64KiB"]);
    let mut child =
        released.env("DROVER_ENDPOINTS", site.cluster.endpoints().join(",")).kill_on_drop(true).spawn().unwrap();
    eventually("the first rows", async || site.spread("default", "a").await.pop().ok_or("none")).await;
    child.kill().await.unwrap();
    site.json("restore REPO --resume").await;
    assert_eq!(site.spread("default", "a").await, [ROWS / 3; 3]);
    site.json("restore REPO --prefix k --to-prefix b").await;
    assert_eq!(site.spread("default", "b").await, [ROWS / 3; 3]);
}
