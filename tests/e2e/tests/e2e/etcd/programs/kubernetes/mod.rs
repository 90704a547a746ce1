//! kube-apiserver on Drover.

pub mod server;
mod tenant;
mod workload;

use std::cell::Cell;
use std::time::Duration;

use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::moves::Churning;
use drover_testkit::wait::{eventually, wait_until};
use drover_types::GroupId;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use self::server::ApiServer;
use self::workload::{EVENTS, MAPS, SPLITS, Workload, version, watch};
use crate::cli::Cli;
use crate::etcd::export::Target;
use crate::etcd::{Etcd, range};
use crate::programs::{Process, script, wrapper};

/// Returns only after ranges have moved and whole rounds have run before, during and after the loss of a leader.
async fn inject_faults(cluster: &Cluster, server: &ApiServer, churn: &Churning, rounds: &Cell<usize>) {
    let progress = async || {
        // The first round and the first move may have begun earlier.
        let goal = rounds.get() + 2;
        churn.wait_moves(2).await;
        wait_until("a round", 3 * TIMEOUT, async || (rounds.get() >= goal).then_some(()).ok_or("none")).await.unwrap();
    };
    progress().await;
    let leader = cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
    cluster.lead(cluster.data_groups()[0], leader, TIMEOUT).await.unwrap();
    eventually("a write in flight", async || server.is_writing().then_some(()).ok_or("none")).await;
    cluster.node(leader).kill().unwrap();
    progress().await;
    cluster.start_all(TIMEOUT).await.unwrap();
    progress().await;
}

async fn wait_field(server: &ApiServer, path: &str, field: &str, expected: Value) {
    let poll = async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let body = server.send("GET", path, None).await.body;
        if body[field] == expected { Ok(()) } else { Err(body) }
    };
    wait_until(&format!("{field} of {path} to be {expected}"), 2 * TIMEOUT, poll).await.unwrap();
}

fn list_at(version: i64) -> String {
    format!("{MAPS}?resourceVersionMatch=Exact&resourceVersion={version}")
}

async fn serve_through_faults(etcd: Etcd, watch_cache: &str) {
    let server = ApiServer::on_drover(&etcd, &[watch_cache, "--event-ttl=3s", "--etcd-compaction-interval=0"]).await;
    let mut workload = Workload::default();
    let start = version(&server.get(MAPS).await);
    workload.round(&server).await;
    let early = server.get(MAPS).await;
    let moving = pb::RangeRequest { range_end: SPLITS[1].into(), revision: version(&early), ..range(SPLITS[0]) };
    assert_eq!(etcd.client(1).call(moving.clone()).await.unwrap().count, 1, "the ranges that move hold objects");

    let churn = etcd.churn().await.start(&SPLITS);
    let rounds = Cell::new(0);
    let is_done = Cell::new(false);
    let faults = async {
        inject_faults(&etcd.cluster, &server, &churn, &rounds).await;
        is_done.set(true);
    };
    let work = async {
        while !is_done.get() {
            workload.round(&server).await;
            rounds.update(|count| count + 1);
        }
        workload.finish(&server).await
    };
    let ((), written, watched) = tokio::join!(faults, work, timeout(10 * TIMEOUT, watch(&server, start)));
    eprintln!("{} rounds overlapped {} moves", rounds.get(), churn.moves());
    assert_eq!(watched.expect("the watch reaches the last change"), written);
    wait_field(&server, EVENTS, "items", json!([])).await;
    assert_eq!(server.get(&list_at(version(&early))).await, early);

    // Compaction starts only now, because it would rightly end a slow list or watch.
    let last = server.get(MAPS).await;
    drop(server);
    let server = ApiServer::on_drover(&etcd, &[watch_cache, "--etcd-compaction-interval=3s"]).await;
    wait_field(&server, &list_at(version(&early)), "reason", json!("Expired")).await;
    assert!(etcd.client(1).call(moving).await.unwrap_err().message().contains("compacted"));
    assert_eq!(server.get(MAPS).await["items"], last["items"]);
    drop(server);
    churn.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_server_works_while_ranges_move_and_a_leader_dies() {
    serve_through_faults(Etcd::start(Cluster::builder().data_groups(2)).await, "--watch-cache=true").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_api_server_works_without_its_watch_cache_over_tls() {
    let etcd = Etcd::start(Cluster::builder().data_groups(2).with_tls()).await;
    let cli = Cli::of(&etcd.cluster);
    cli.text("role create kubernetes --keyspace etcd --read= --write=").await;
    cli.text("user create kubernetes --role kubernetes").await;
    etcd.cluster.certs().issue("kubernetes");
    serve_through_faults(etcd, "--watch-cache=false").await;
}

/// What kubectl prints for the kinds that a restart leaves alone, with their resource versions.
async fn objects(server: &ApiServer) -> Value {
    let kinds = "configmaps,events,namespaces,services,priorityclasses";
    let output = server.kubectl(&["get", kinds, "--output=json"]).wait_with_output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_api_server_keeps_its_objects_through_an_import_and_an_export() {
    let source = ReferenceEtcd::start(&[]).await.unwrap();
    let etcd = Etcd::single().await;
    let url = format!("http://{}", source.address());
    let dir = etcd.cluster.dir();
    let server = ApiServer::start(dir, &url, &[]).await;
    let mut workload = Workload::default();
    workload.round(&server).await;
    wait_field(&server, "/api/v1/namespaces/default/services/kubernetes", "kind", json!("Service")).await;

    let mut import = std::process::Command::new(drover_binary().unwrap());
    import.env_clear();
    import.args(["etcd", "import", &url, "--cut-over-when", "stopped", "--quiet-for", "1s", "--timeout", "60s"]);
    import.args(["--endpoints", &etcd.cluster.endpoints().join(",")]);
    let mut import = Process::start(import, dir.join("import.log"));
    while !import.log().lines().any(|line| line.starts_with("following")) {
        import.assert_running();
        workload.round(&server).await;
    }
    workload.round(&server).await;
    let before = objects(&server).await;
    let old = version(&server.get(MAPS).await);
    drop(server);
    std::fs::write(dir.join("stopped"), "").unwrap();
    import.succeeds(3 * TIMEOUT).await;
    drop(source);

    let server = ApiServer::on_drover(&etcd, &[]).await;
    assert_eq!(objects(&server).await, before);
    let all_events = pb::RangeRequest { range_end: "/registry/events0".into(), ..range("/registry/events/") };
    let events = etcd.client(1).call(all_events.clone()).await.unwrap().kvs;
    assert!(!events.is_empty() && events.iter().all(|event| event.lease != 0), "{events:?}");
    assert_eq!(server.send("GET", &list_at(old), None).await.body["reason"], "Expired");
    // These start from the objects that etcd returned.
    workload.contend(&server, "a1").await;
    workload.round(&server).await;

    let target = Target::prepare(&etcd, &[], "").await;
    let mut before = objects(&server).await;
    let old = version(&server.get(MAPS).await);
    let stale = server.get(&format!("{MAPS}/a1")).await;
    drop(server);
    target.assert_export("", 0, "exported").await;
    let server = ApiServer::start(dir, &format!("http://{}", target.reference.address()), &[]).await;
    let after = objects(&server).await;
    for (object, copy) in before["items"].as_array_mut().unwrap().iter_mut().zip(after["items"].as_array().unwrap()) {
        assert!(version(copy) > old, "{copy}");
        object["metadata"]["resourceVersion"] = version(copy).to_string().into();
    }
    assert_eq!(after, before);
    let events = target.client.call(all_events).await.unwrap().kvs;
    assert!(!events.is_empty() && events.iter().all(|event| event.lease != 0), "{events:?}");
    // A controller that kept running must list again, and cannot overwrite from its cache.
    let resumed = server.send("GET", &format!("{MAPS}?watch=1&resourceVersion={old}"), None).await;
    assert_eq!(resumed.body["object"]["reason"], "Expired", "{resumed:?}");
    assert_eq!(server.send("PUT", &format!("{MAPS}/a1"), Some(&stale)).await.body["reason"], "Conflict");
    workload.reload(&server).await;
    workload.contend(&server, "e1").await;
    workload.round(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_running_api_server_sees_a_deleted_prefix_return() {
    let etcd = Etcd::single().await;
    let server = ApiServer::on_drover(&etcd, &["--etcd-compaction-interval=1s"]).await;
    let map = json!({ "metadata": { "name": "settings" }, "data": { "color": "green" } });
    server.send("POST", MAPS, Some(&map)).await;
    // The watch cache serves this path.
    let cached = format!("{MAPS}/settings?resourceVersion=0");
    wait_field(&server, &cached, "data", map["data"].clone()).await;
    let old = server.get(&cached).await;
    let to = etcd.native().await.now().await.unwrap();
    let key = "/registry/".into();
    let range_end = "/registry0".into();
    etcd.client(1).call(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await.unwrap();
    wait_field(&server, &cached, "reason", json!("NotFound")).await;

    Cli::of(&etcd.cluster).json(&format!("revert --keyspace etcd --prefix /registry/ --to {to} --yes")).await;
    wait_field(&server, &cached, "data", map["data"].clone()).await;
    let mut new = server.get(&cached).await;
    assert!(new["metadata"]["uid"] == old["metadata"]["uid"] && version(&new) > version(&old), "{new}");
    new["data"]["color"] = "blue".into();
    assert_eq!(server.send("PUT", &format!("{MAPS}/settings"), Some(&new)).await.status, 200);
}

/// A server fills its cache in pages of 10,000 objects, whatever their size.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn three_api_servers_start_together_on_100_secrets_of_900_kb() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    // Digits are valid base64, in which four encode three bytes.
    let data = |number: usize| json!({ "key": format!("{number:04}").repeat(300_000) });
    let etcd = Etcd::single().await;
    let server = ApiServer::on_drover(&etcd, &[]).await;
    for number in 0..100 {
        let secret = json!({ "metadata": { "name": format!("s{number}") }, "data": data(number) });
        let reply = server.send("POST", SECRETS, Some(&secret)).await;
        assert!(reply.status == 201 || (reply.status == 409 && reply.was_retried), "{reply:?}");
    }
    drop(server);

    let servers = join_all([(); 3].map(|()| ApiServer::on_drover(&etcd, &[]))).await;
    for (number, server) in (0..100).zip(servers.iter().cycle()) {
        // Only the cache serves such a list.
        let list = server.get(&format!("{SECRETS}?resourceVersion=0&fieldSelector=metadata.name%3Ds{number}")).await;
        assert!(list["items"][0]["data"] == data(number), "secret {number} differs");
    }
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_control_plane_follows_the_manual_and_outlasts_a_move_and_a_kill_as_root() {
    let dir = tempfile::tempdir().unwrap();
    let mut confine = wrapper(script("confine.sh"), "kubeadm");
    confine.arg(script("kubeadm.sh")).arg(drover_binary().unwrap());
    Process::start(confine, dir.path().join("output")).succeeds(Duration::from_mins(18)).await;
}
