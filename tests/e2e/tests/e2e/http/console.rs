//! The console in headless Chromium.

use std::time::Duration;

use drover_client::{AttachOptions, Grant, NodeId, ServedOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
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
#[ignore = "deep tier"]
async fn every_page_shows_the_data_of_a_cluster_that_the_planner_has_grown() {
    let mut cluster = Cluster::builder().start_alone(Some("east")).await.unwrap();
    let (cli, client) = (Cli::of(&cluster), cluster.client().await.unwrap().with_deadline(TIMEOUT));
    let run = async |line: &str| {
        // A command that has to wait says so on standard error.
        let result = cli.run(&format!("{line} --actor olga --timeout 1m")).await;
        assert_eq!(result.code, 0, "{line}: {}", result.err);
    };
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

#[tokio::test(flavor = "multi_thread")]
async fn the_first_page_shows_backups_certificates_and_a_standby_and_keys_opens_on_data() {
    let (cluster, root) = secure_node().await;
    let cli = Cli::of(&cluster);
    for name in ["empty", "secret", "stock"] {
        cli.text(&format!("keyspace create {name} --timeout 1m")).await;
    }
    for name in ["secret", "stock"] {
        root.keyspace(name).await.unwrap().put("pears", "10").await.unwrap();
    }
    let read = |name: &str| Grant::ReadIn(name.into(), "".into());
    root.create_role("keys", &[Grant::Read("app/".into()), read("empty"), read("stock")]).await.unwrap();
    root.create_user("mona", &["monitor", "keys"]).await.unwrap();
    let mut browser = Command::new("node");
    browser
        .arg("../console/overview.cjs")
        .env("URL", format!("https://{}/", cluster.nodes()[0].admin_address()))
        .env("CERTIFICATE", cluster.certs().dir().join("node.crt"))
        .env("TOKEN", root.create_token("mona", Duration::from_secs(90 * 86_400)).await.unwrap().token)
        .env("REPOSITORY", cluster.dir().join("backups"))
        .env("CLI", drover_binary().unwrap())
        .env("DROVER_ENDPOINTS", cluster.endpoints().join(","))
        .env("DROVER_CERTS_DIR", cluster.certs().dir());
    assert_passes(&mut browser).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_user_browses_and_edits_their_keys_and_sees_no_others() {
    let (cluster, root) = secure_node().await;
    let grants = [Grant::Read("team/a/".into()), Grant::Write("team/a/".into()), Grant::Read("shared/".into())];
    root.create_role("team-a", &grants).await.unwrap();
    for key in ["secret", "shared/motd", "team/a/host", "team/b/host", "team/budget"] {
        root.put(key, KEY).await.unwrap();
    }
    root.put(&b"team/a/\xff"[..], &b"\0\xfe"[..]).await.unwrap();
    let mut browser = Command::new("node");
    browser
        .arg("../console/keys.cjs")
        .env("URL", format!("https://{}/", cluster.nodes()[0].admin_address()))
        .env("CERTIFICATE", cluster.certs().dir().join("node.crt"))
        .env("TOKEN", token(&root, "uma", "team-a").await)
        .env("MARKUP", KEY);
    assert_passes(&mut browser).await;
    let written: [(&[u8], &[u8]); 3] =
        [(b"team/a/\xff", b"\0\xfe\r"), (b"team/a/host", b"theirs"), ("team/a/é +&?#".as_bytes(), b"two\nlines")];
    for (key, value) in written {
        assert_eq!(root.get(key).await.unwrap().unwrap().value, value);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_browser_follows_the_replacement_of_a_dead_node() {
    let mut cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    cluster.add_node(None).await.unwrap();
    let cli = Cli::of(&cluster);
    for setting in ["interval 300ms", "dead_after 59m", "mode repair"] {
        cli.text(&format!("balance set {setting} --timeout 1m")).await;
    }
    cluster.node(NodeId(3)).kill().unwrap();
    let url = format!("http://{}/", cluster.nodes()[0].admin_address());
    assert_passes(Command::new("node").arg("../console/repair.cjs").env("URL", url)).await;
}
