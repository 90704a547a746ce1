//! `drover debug bundle`, read back with `tar`.

use std::fs;
use std::path::Path;
use std::process::Command;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::NodeId;

use crate::cli::Cli;
use crate::redis::{Redis, text};

/// The text of the files under `member`.
fn read(archive: &Path, member: &str) -> String {
    let output = Command::new("tar").arg("-xzOf").arg(archive).arg(format!("drover-bundle/{member}")).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_has_every_node_no_secret_and_needs_no_majority() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_tls()).await;
    let cluster = &redis.cluster;
    let cli = Cli::of(&redis.cluster);
    let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let token = crate::http::token(&root, "watcher", "monitor").await;
    root.put("planted-key", "planted-value").await.unwrap();
    for command in [
        "SET planted-key planted-value",
        "planted-command planted-argument",
        "EVAL redis.log(redis.LOG_WARNING,'planted-log');error('planted-error') 0",
        "AUTH watcher planted-password",
        &format!("AUTH watcher {token}"),
    ] {
        text(&mut redis.client(1).await, command).await;
    }
    assert!(Cli::plaintext(cluster).run("get planted-key").await.err.contains("requires TLS"));
    let [whole, part] = ["whole", "part"].map(|name| cluster.dir().join(name));
    let command = |path: &Path| format!("debug bundle {} --timeout 30s", path.display());
    cli.text(&command(&whole)).await;
    assert_eq!(cli.run(&command(&whole)).await.code, 5, "the file exists");
    for node in cluster.nodes() {
        let texts = read(&whole, &format!("node-{}", node.id()));
        let setting = format!("redis.listen = {}\n", node.redis_address());
        assert!(texts.contains(&setting) && texts.contains("\ndrover_disk_free_bytes "), "{texts}");
    }
    assert_eq!(read(&whole, "missing.txt"), "");

    cluster.nodes()[1..].iter().for_each(|node| node.kill().unwrap());
    let has_noticed =
        async || cli.run("health --json").await.out.contains("no_majority").then_some(()).ok_or("not yet");
    eventually("the loss of the majority", has_noticed).await;
    let result = cli.run(&command(&part)).await;
    assert!(result.code == 0 && result.err.contains("no report from node 3"), "{}", result.err);
    assert!(read(&part, "missing.txt").lines().map(|line| &line[..6]).eq(["node 2", "node 3"]));
    assert!(read(&part, "health.json").contains("no_majority") && read(&part, "status.json").contains("replicas"));
    assert!(read(&part, "node-1/warnings.txt").contains("refused a connection"));

    let all = read(&whole, "") + &read(&part, "");
    let key = fs::read_to_string(cluster.certs().dir().join("node.key"));
    let cluster_key = fs::read_to_string(cluster.certs().dir().join("cluster.key")).unwrap();
    for secret in ["planted", cluster_key.trim(), &token[token.len() - 16..], key.unwrap().lines().nth(2).unwrap()] {
        assert_eq!(all.lines().find(|line| line.contains(secret)), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_gives_its_report_after_a_long_outage_and_a_restart_without_a_majority() {
    let cluster = Cluster::builder().data_groups(1).with_tls().start().await.unwrap();
    let cli = Cli::of(&cluster);
    let archive = cluster.dir().join("bundle");
    cluster.nodes()[1].kill().unwrap();
    cluster.nodes()[2].stop().unwrap();
    // The node's copy of the users lasts a minute.
    cluster.nodes()[0].wait_log("cannot read the users", 3 * TIMEOUT).await.unwrap();
    let stale = cluster.dir().join("stale");
    cli.run(&format!("debug bundle {}", stale.display())).await;
    assert!(read(&stale, "node-1/warnings.txt").contains("cannot read the users"));
    cluster.nodes()[0].restart().unwrap();
    eventually("the node's port", async || cluster.node_status(NodeId(1)).await).await;
    let result = cli.run(&format!("debug bundle {}", archive.display())).await;
    assert_eq!(result.code, 0, "{}", result.err);
    assert!(read(&archive, "node-1/settings.txt").contains("node.id = 1"), "{}", result.err);
    assert_eq!(read(&archive, "missing.txt").lines().count(), 2);
}
