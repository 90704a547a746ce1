//! `drover server --check` agrees with a start, and changes nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use drover_testkit::Cluster;

use crate::cli::Cli;

fn listing(path: &Path) -> Vec<(PathBuf, SystemTime)> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| listing(&entry.unwrap().path()));
    below.chain([(path.to_owned(), path.metadata().unwrap().modified().unwrap())]).collect()
}

async fn expect(cli: &Cli, flags: &str, code: i32, part: &str) {
    let result = cli.run(&format!("server --check {flags}")).await;
    let text = result.out + &result.err;
    assert!(result.code == code && text.contains(part), "{flags}: {} {text}", result.code);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_runs_beside_the_node_and_writes_nothing() {
    let cluster = Cluster::builder().redis().start_alone(None).await.unwrap();
    let cli = Cli::plaintext(&cluster);
    let node = &cluster.nodes()[0];
    let data = format!("--data {}", node.data_dir().display());
    let dir = cluster.dir().display();
    expect(&cli, &data, 0, "would resume as node 1").await;
    node.kill().unwrap();
    fs::write(cluster.dir().join("without-ports.toml"), "").unwrap();
    let before = listing(cluster.dir());
    for (flags, code, part) in [
        (format!("{data} --config {dir}/without-ports.toml"), 0, "the last start had redis.listen"),
        (data.clone(), 0, &*format!("redis.listen = {}", node.redis_address())),
        (format!("{data} --listen {}", node.grpc_address()), 0, "the last start had redis.listen"),
        (format!("{data} --etcd-listen {}", node.redis_address()), 5, "both use port"),
        (format!("{data} --raft-heartbeat-ms soon"), 2, "raft-heartbeat-ms"),
        (format!("{data} --etcd-listen 0.0.0.0:2379"), 2, "--insecure"),
        (format!("{data} --etcd-listen 0.0.0.0:2379"), 2, "etcd.listen is 0.0.0.0:2379"),
        (format!("{data} --certs-dir {dir}/none"), 5, ".crt"),
        (format!("{data} --expect-cluster {}", "1".repeat(32)), 5, "belongs to cluster"),
        (format!("{data}/identity/below"), 5, "Not a directory"),
        (format!("--data {dir}"), 5, "no identity file"),
        (format!("--data {dir}/new/node"), 0, "empty data directory"),
    ] {
        expect(&cli, &flags, code, part).await;
    }
    // Release 0.4 starts with all of these.
    let own = ["S3_BUCKET", "S3_DOMAIN", "LUA_PATH", "SLOW_TESTS", "S3_SERVICE_HOST"];
    let own = own.map(|name| (format!("DROVER_{name}"), "secret"));
    let output = cli.command(&format!("server --check {data}")).envs(own).output().await.unwrap();
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && warnings.matches("warning: ignoring").count() == 4, "{warnings}");
    assert!(warnings.contains("did you mean DROVER_S3_DOMAINS?") && !warnings.contains("secret"), "{warnings}");
    assert_eq!(listing(cluster.dir()), before);
    fs::write(node.data_dir().join("REVERTED"), "restored from an older copy").unwrap();
    expect(&cli, &data, 5, "restored from an older copy").await;
    fs::remove_file(node.data_dir().join("REVERTED")).unwrap();
    fs::remove_dir_all(node.data_dir().join("raftlog")).unwrap();
    expect(&cli, &data, 5, "Raft log of this node is missing").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_ids_and_certificates_are_checked() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).with_tls().start().await.unwrap();
    let cli = Cli::of(&cluster);
    let config = format!("--config {}", cluster.nodes()[0].config_path().display());
    expect(&cli, &config, 0, "would resume as node 1").await;
    expect(&cli, &format!("{config} --cluster-id {}", "1".repeat(32)), 5, "cannot use the data directory").await;
    let data = format!("--data {}", cluster.nodes()[0].data_dir().display());
    expect(&cli, &data, 0, &format!("node.grpc_listen = {}", cluster.nodes()[0].grpc_address())).await;
    fs::remove_file(cluster.nodes()[0].data_dir().join("start.toml")).unwrap();
    expect(&cli, &data, 0, "has recorded no start").await;
    let empty = format!("{config} --data {}/new", cluster.dir().display());
    expect(&cli, &empty, 5, "--found").await;
    expect(&cli, &format!("{empty} --found"), 0, "valid").await;
    fs::write(cluster.certs().dir().join("node.key"), "damaged").unwrap();
    expect(&cli, &config, 5, "node.key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configured_ids_do_not_excuse_a_node_from_tls() {
    let cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let cli = Cli::plaintext(&cluster);
    let node = &cluster.nodes()[0];
    // No machine has this address, so nothing could listen even without the refusal.
    for flag in ["--node-grpc-listen", "--node-admin-listen", "--redis-listen"] {
        let flags = format!("--found --config {} {flag} 192.0.2.1:1", node.config_path().display());
        let started = cli.run(&format!("server {flags}")).await;
        assert!(started.code == 2 && started.err.contains("or --insecure"), "{}", started.err);
        expect(&cli, &flags, 2, "or --insecure").await;
        expect(&cli, &format!("{flags} --insecure"), 0, "valid").await;
    }
    assert!(!node.data_dir().exists());
}
