//! Backups of a cluster with keyspaces.

use drover_client::{AttachOptions, Grant, KeyspaceState, ServedOptions};
use drover_testkit::cluster::build_with_version;
use serde_json::json;

use super::*;

impl Site {
    /// The prefix, forwarding and rows of every keyspace.
    pub(super) async fn keyspaces(&self) -> Vec<String> {
        let mut all = Vec::new();
        for one in self.client.keyspaces(false).await.unwrap().keyspaces {
            let scan = self.client.keyspace(&one.name).await.unwrap().scan(ScanQuery::new(Interval::all()));
            let rows = scan.into_stream().map_ok(|row| (row.key, row.version.value, row.version.expire_at));
            let rows: Vec<_> = rows.try_collect().await.unwrap();
            all.push(format!("{} {:?} {} {rows:?}", one.name, one.prefix, one.refuse));
        }
        all
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_continues_through_an_adoption_and_restores_every_keyspace() {
    let (source, mut target) = tokio::join!(Site::start(one_node()), Site::start(one_node()));
    target.repository.clone_from(&source.repository);
    for key in ["app/", "app/a", "app/b", "app/c", "z"] {
        source.client.put(key, vec![b'v'; 1_000]).await.unwrap();
    }
    source.run(&["backup create REPO", "put app/b before", "keyspace create app --from-prefix app/"]).await;
    source.run(&["keyspace adopt app --max-pause 60s --max-rate 1", "keyspace create new"]).await;
    let is_copying = async || {
        let app = source.client.keyspace_status("app", false).await.unwrap();
        (app.state() == KeyspaceState::Copying).then_some(()).ok_or(app.state().as_str_name())
    };
    eventually("the switch", is_copying).await;
    source.run(&["del c --keyspace app", "put app/d after --ttl 1h", "put a new --keyspace new"]).await;
    source.client.create_role("r", &[Grant::ReadIn("new".into(), "a".into())]).await.unwrap();
    let backup = source.json("backup create REPO --incremental").await;
    assert_eq!([&backup["keyspaces"], &backup["rows"]], [&json!(["default", "app", "new"]), &json!(4)]);

    target.wait_past(text(&backup["at"]).parse().unwrap()).await;
    assert_eq!(target.json("restore REPO --with-settings").await["rows"], 6);
    assert_eq!(target.keyspaces().await, source.keyspaces().await);
    assert_eq!(target.client.roles().await.unwrap(), source.client.roles().await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_refused_prefix_ends_the_chain_and_a_dropped_keyspace_is_restored() {
    let site = Site::start(one_node()).await;
    site.run(&["put app/a 1", "put app/z 2", "route split 1 app/c", "route split 1 app/b"]).await;
    site.run(&["keyspace create app --from-prefix app/", "backup create REPO --keyspace app", "put app/b 3"]).await;
    let last = site.client.routes().await.unwrap().routes[2].route_id;
    site.run(&["keyspace adopt app --wait", &format!("route split {last} m --keyspace app")]).await;
    assert_eq!(site.json("backup create REPO").await["parts"], 4, "the spans follow the keyspace's routes");
    site.run(&["keyspace legacy app refuse"]).await;
    site.expect("backup create REPO --incremental", 4, "take a full backup").await;
    site.expect("backup create REPO --prefix app/a", 4, "FAILED_PRECONDITION").await;
    assert!(!site.expect("backup list REPO", 0, "").await.contains("unfinished"));
    assert_eq!(site.client.holds().await.unwrap().holds.len(), 2);
    site.expect("backup create REPO --keyspace typo", 4, r#"there is no keyspace "typo""#).await;
    site.expect("backup create REPO", 0, "`drover keyspace legacy` has changed").await;
    assert_eq!(site.json("backup show REPO").await["rows"], 3);
    assert_eq!(site.json("backup create REPO --keyspace app --incremental").await["rows"], 1);

    let before = site.keyspaces().await;
    site.run(&["keyspace drop app --yes"]).await;
    let is_gone = async || (site.client.keyspaces(false).await.unwrap().keyspaces.len() == 1).then_some(()).ok_or("no");
    eventually("the drop", is_gone).await;
    site.expect("restore REPO", 0, "has keyspaces that were not restored").await;
    assert_eq!(site.keyspaces().await, before);
    site.expect("restore REPO --to-keyspace copy", 2, "needs --keyspace").await;
    assert_eq!(site.json("restore REPO --keyspace app --to-keyspace copy --prefix z").await["rows"], 1);

    site.run(&["keyspace drop app --yes", "keyspace drop copy --yes"]).await;
    eventually("the drops", is_gone).await;
    site.run(&["keyspace create app"]).await;
    site.expect("restore REPO --keyspace app", 0, "but the cluster has app without a prefix").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_at_the_edges_of_a_prefix_and_its_longest_keys_are_backed_up() {
    let (source, mut target) = tokio::join!(Site::start(one_node()), Site::start(one_node()));
    target.repository.clone_from(&source.repository);
    let stem = "p".repeat(255);
    let longest = "k".repeat(4_096);
    source.run(&[&format!("put {stem}/ 1"), &format!("put {stem}0 2"), &format!("route split 1 {stem}0")]).await;
    source.run(&[&format!("keyspace create app --from-prefix {stem}/"), "keyspace adopt app --wait"]).await;
    let last = source.client.routes().await.unwrap().routes[1].route_id;
    let split = format!("route split {last} {} --keyspace app", &longest[..4_000]);
    source.run(&[&split, "backup create REPO", &format!("put {longest} 3 --keyspace app")]).await;
    let backup = source.json("backup create REPO --incremental").await;
    target.wait_past(text(&backup["at"]).parse().unwrap()).await;
    assert_eq!(target.json("restore REPO").await["rows"], 3);
    assert_eq!(target.keyspaces().await, source.keyspaces().await);
    target.expect("restore REPO --keyspace default --to-keyspace copy", 4, "through its own --keyspace").await;

    source.run(&["keyspace legacy app refuse"]).await;
    assert_eq!(source.json(&format!("backup create REPO --start {stem}/")).await["rows"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_served_keyspace_is_not_restored_into_a_cluster_of_a_lower_version() {
    let source = Site::start(one_node()).await;
    let older = one_node().prepare().unwrap();
    older.nodes()[0].set_binary(Some(build_with_version("0.8", older.dir()).unwrap()));
    older.start_all(TIMEOUT).await.unwrap();
    let target = Site { repository: source.repository.clone(), ..Site::of(older).await };
    crate::upgrade::cluster_version(&target.client, "0.8").await;
    source.client.create_served_keyspace("cache", ServedOptions::new("redis"), "test").await.unwrap();
    let mut options = AttachOptions::default();
    options.force = true;
    source.client.attach_keyspace("cache", options, "test").await.unwrap();
    source.run(&["put k v", "backup create REPO"]).await;
    target.expect("restore REPO", 4, "but this cluster's is 0.8; nothing was changed").await;
    target.run(&["restore REPO --keyspace default", "get k"]).await;
}
