//! The console in headless Chromium.

use std::time::Duration;

use drover_client::{AttachOptions, ServedOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Churn;
use tokio::process::Command;

use super::{Http, assert_passes, secure_node, token};
use crate::cli::Cli;
use crate::elastic::converged;

const KEY: &str = "d<script>alert(1)</script>";

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_logs_in_runs_a_move_and_shows_markup_as_text() {
    let (cluster, root) = secure_node().await;
    let http = Http::tls(&cluster, Some("root"));
    let mut browser = Command::new("node");
    browser
        .arg("../console/move.cjs")
        .env("URL", format!("https://{}/", http.address))
        .env("CERTIFICATE", cluster.certs().dir().join("node.crt"))
        .env("OPERATOR_TOKEN", token(&root, "olga", "operator").await)
        .env("MONITOR_TOKEN", token(&root, "mona", "monitor").await)
        .env("KEY", KEY);
    assert_passes(&mut browser).await;
    let job = http.ok("GET /v1/jobs/1").await;
    assert_eq!([&job["phase"], &job["actor"], &job["start"]], ["done", "olga", KEY]);
    assert_eq!([&job["target_group"], &job["max_pause_ms"]], [3, 5_000]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_page_shows_the_data_of_a_cluster_that_the_planner_has_grown() {
    let mut cluster = Cluster::builder().start_alone(Some("east")).await.unwrap();
    let (cli, client) = (Cli::of(&cluster), cluster.client().await.unwrap().with_deadline(TIMEOUT));
    let run = async |line: &str| cli.text(&format!("{line} --actor olga --timeout 1m")).await;
    run("balance set interval 300ms").await;
    for _ in 0..2 {
        cluster.add_node(Some("east")).await.unwrap();
    }
    converged(&client, "three replicas", |all| all.iter().all(|group| group.replicas.len() == 3)).await;
    for line in [
        "group create --nodes 1,2,3",
        "route move 1 --from middle --to-group 3 --max-pause 5s --wait",
        "keyspace create shop --from-prefix shop/",
    ] {
        run(line).await;
    }
    for (name, protocol, key) in [("kube", "etcd", &b"/pods"[..]), ("queues", "redis", b"jobs\0\xff\\x00\0\x01r")] {
        client.create_served_keyspace(name, ServedOptions::new(protocol), "olga").await.unwrap();
        client.attach_keyspace(name, AttachOptions::default().force(), "olga").await.unwrap();
        Churn { client: client.keyspace(name).await.unwrap(), groups: Vec::new() }.split(key).await.unwrap();
    }
    let mut browser = Command::new("node");
    browser.arg("../console/pages.cjs").env("URL", format!("http://{}/", cluster.nodes()[0].admin_address()));
    let traffic = async {
        loop {
            tokio::try_join!(client.put("key", "value"), client.get("key")).unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = assert_passes(browser.env("THIRD_NODE", cluster.nodes()[2].grpc_address())) => {}
        () = traffic => {}
    }
}
