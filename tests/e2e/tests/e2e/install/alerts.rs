//! Each critical alert, with a real Prometheus and a real fault. The rules are the shipped ones with shorter times.

use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, Port, TIMEOUT, http_get, spawn};
use drover_testkit::wait::wait_until;
use drover_types::{GroupId, NodeId};
use serde_json::{Value, json};

use super::monitoring::alerts;
use super::{items, text};
use crate::cli::Cli;
use crate::comparison::falsify;
use crate::disk_full::SmallDisk;
use crate::elastic::converged;
use crate::healing::{flip, table};

const FIRST: NodeId = NodeId(1);

pub struct Prometheus {
    process: Child,
    port: Port,
}

impl Prometheus {
    /// Scrapes the clusters as the jobs `drover-0` and up, and waits until no critical alert is even pending.
    pub async fn start(clusters: &[&Cluster]) -> Self {
        let dir = clusters[0].dir();
        let port = Port::take().unwrap();
        let mut rules = alerts();
        let mut jobs = Vec::new();
        for rule in &mut rules {
            rule["for"] = "10s".into();
            // A limit in minutes becomes one in seconds.
            rule["expr"] = text(&rule["expr"]).replace(" * 60", "").into();
        }
        fs::write(dir.join("rules.yml"), json!({ "groups": [{ "name": "drover", "rules": rules }] }).to_string())
            .unwrap();
        for cluster in clusters {
            jobs.push(scrape_job(format!("drover-{}", jobs.len()), cluster).await);
        }
        let global = json!({ "scrape_interval": "2s", "evaluation_interval": "1s" });
        let config = json!({ "global": global, "rule_files": ["rules.yml"], "scrape_configs": jobs });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus", "--log.level=warn"]);
        command.args(["--web.listen-address", &port.address()]).current_dir(dir);
        let prometheus = Self { process: spawn(command).expect("scripts/test --deep installs Prometheus"), port };
        let nodes: usize = clusters.iter().map(|cluster| cluster.nodes().len()).sum();
        prometheus.wait(&format!("sum(up) == {nodes} unless on () ALERTS{{severity='critical'}}")).await;
        prometheus
    }

    /// Waits until the query has a result.
    pub async fn wait(&self, query: &str) {
        let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let path = format!("/api/v1/query?query={}", encoded.concat());
        let found = wait_until(query, 3 * TIMEOUT, async || {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let body = http_get(&self.port.address(), &path).await.map_err(|error| error.to_string())?.body;
            let response: Value = serde_json::from_str(&body).unwrap_or_default();
            items(&response["data"]["result"]).next().map(drop).ok_or(body)
        });
        found.await.unwrap();
    }

    pub async fn fires(&self, alert: &str, labels: &str) {
        self.wait(&format!("ALERTS{{alertname='{alert}', alertstate='firing', {labels}}}")).await;
    }

    pub async fn clears(&self, alert: &str) {
        self.wait(&format!("min(up) == 1 unless on () ALERTS{{alertname='{alert}'}}")).await;
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // Either call fails only if the process is already gone.
        let _ = (self.process.kill(), self.process.wait());
    }
}

async fn scrape_job(name: String, cluster: &Cluster) -> Value {
    let targets: Vec<String> = cluster.nodes().iter().map(Node::admin_address).collect();
    let mut job = json!({ "job_name": name, "static_configs": [{ "targets": targets }] });
    if cluster.certs_dir().is_some() {
        let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        crate::registered::all_can_move(&root).await;
        job["scheme"] = "https".into();
        job["tls_config"] = json!({ "ca_file": cluster.certs().ca_file() });
        job["authorization"] = json!({ "credentials": crate::http::token(&root, "prometheus", "monitor").await });
    }
    job
}

#[test]
fn every_critical_alert_has_a_fault() {
    let tests = concat!(include_str!("alerts.rs"), include_str!("application_alerts.rs"));
    for rule in alerts().iter().filter(|rule| rule["labels"]["severity"] == "critical") {
        let name = text(&rule["alert"]);
        assert!(tests.contains(&format!("fires(\"{name}\"")), "{name} needs a test here");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_leader_that_loses_both_followers_alerts_even_after_its_policy_is_stale() {
    let cluster = Cluster::builder().data_groups(1).with_tls().start().await.unwrap();
    let prometheus = Prometheus::start(&[&cluster]).await;
    let client = cluster.client_of(FIRST).await.unwrap().with_deadline(Duration::from_secs(2));
    cluster.lead_all(FIRST).await.unwrap();
    cluster.nodes()[1..].iter().for_each(|node| node.kill().unwrap());
    tokio::select! {
        () = prometheus.fires("DroverRequestsFailing", "") => {}
        () = async { while client.put("k", "v").await.is_err() {} } => panic!("a minority took a write"),
    }
    prometheus.wait("drover_auth_policy_age_seconds > 65").await;
    prometheus.fires("DroverNoLeader", "group='1'").await;
    prometheus.fires("DroverNoLeader", "group='2'").await;
    cluster.nodes()[1..].iter().for_each(|node| node.start().unwrap());
    prometheus.clears("DroverNoLeader").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lost_node_alerts_on_the_blocked_repair_and_on_the_group_that_only_it_had() {
    let mut cluster = Cluster::builder().start_alone(None).await.unwrap();
    let cli = Cli::of(&cluster);
    cli.text("balance set interval 300ms --timeout 1m").await;
    for _ in 0..2 {
        cluster.add_node(None).await.unwrap();
    }
    let client = cluster.client().await.unwrap();
    converged(&client, "three replicas", |all| all.iter().all(|group| group.replicas.len() == 3)).await;
    cli.text("group create --nodes 3 --timeout 1m").await;
    let prometheus = Prometheus::start(&[&cluster]).await;
    cluster.node(NodeId(3)).kill().unwrap();
    cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
    cli.text("balance set dead_after 1s --timeout 1m").await;
    prometheus.fires("DroverRepairBlocked", "").await;
    prometheus.fires("DroverNoLeader", "group='3'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lost_cluster_alerts_beside_one_that_runs() {
    let start = || Cluster::builder().nodes(1).data_groups(1).start();
    let (running, lost) = tokio::try_join!(start(), start()).unwrap();
    let prometheus = Prometheus::start(&[&running, &lost]).await;
    lost.kill_all().unwrap();
    prometheus.fires("DroverNoNodes", "job='drover-1'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_stalled_disk_alerts_until_it_responds() {
    let cluster = Cluster::builder().data_groups(1).with_preload().start().await.unwrap();
    let prometheus = Prometheus::start(&[&cluster]).await;
    let node = cluster.node(FIRST);
    node.faults().hang_syncs("").unwrap();
    prometheus.fires("DroverDiskStalled", &format!("instance='{}'", node.admin_address())).await;
    node.faults().release_syncs().unwrap();
    prometheus.clears("DroverDiskStalled").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_full_disk_alerts_until_it_has_space_as_root() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).set("disk.reserve_bytes", 32 << 20).prepare().unwrap();
    let disk = SmallDisk::mount(cluster.node(FIRST).data_dir(), 256);
    cluster.start_all(TIMEOUT).await.unwrap();
    let prometheus = Prometheus::start(&[&cluster]).await;
    let ballast = disk.leave_free(24);
    prometheus.fires("DroverDiskFull", "").await;
    fs::remove_file(ballast).unwrap();
    prometheus.clears("DroverDiskFull").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_replica_that_differs_and_one_that_is_damaged_alert() {
    let cluster = Cluster::builder().data_groups(1).set("storage.scrub_interval_ms", 500).start().await.unwrap();
    let prometheus = Prometheus::start(&[&cluster]).await;
    falsify(cluster.node(FIRST), GroupId(2)).await;
    prometheus.fires("DroverReplicasDiffer", "group='2'").await;
    flip(&table(cluster.node(FIRST), GroupId::DEFAULT), 10);
    prometheus.fires("DroverReplicaDamaged", "group='1'").await;
}
