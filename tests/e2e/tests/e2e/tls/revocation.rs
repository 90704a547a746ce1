//! `drover cert revoke` on running nodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use drover_client::Client;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_tls::{Certificates, Dialer, Files, Protocol};
use drover_types::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;

use super::{advised, health_omits, shows};
use crate::cli::Cli;
use crate::port::{wait_all_serving, with_all_ports};
use crate::upgrade::mixed::{self, NEW, OLD};

/// Copies the current certificates to a directory that gets no updates.
fn copy_certificates(cluster: &Cluster, name: &str) -> PathBuf {
    let copy = cluster.dir().join(name);
    fs::create_dir(&copy).unwrap();
    for file in ["ca.crt", "cluster.key", "node.crt", "node.key", "client.root.crt", "client.root.key"] {
        fs::copy(cluster.certs().dir().join(file), copy.join(file)).unwrap();
    }
    copy
}

/// Repeats a request on one connection, in a task that ends when the node closes it. Returns after the first response.
async fn keep_busy(dialer: &Dialer, address: &str, request: &'static str) -> JoinHandle<()> {
    let mut stream = dialer.open(address, Protocol::Resp).await.unwrap();
    let mut buffer = vec![0; 1 << 16];
    stream.write_all(request.as_bytes()).await.unwrap();
    assert!(stream.read(&mut buffer).await.unwrap() > 0, "{request}");
    tokio::spawn(async move {
        while stream.write_all(request.as_bytes()).await.is_ok() && matches!(stream.read(&mut buffer).await, Ok(1..)) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_root_loses_its_connections_on_every_port_and_its_successor_keeps_them() {
    let cluster = with_all_ports(Cluster::builder().nodes(1).data_groups(1).with_tls()).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let old = copy_certificates(&cluster, "old");
    cli.text("cert client root --overwrite").await;
    let dialer = |dir: &Path| Dialer::new(Certificates::for_client(Files::in_dir(dir, Some("root"))).unwrap());
    let leaked = dialer(&old);
    let renewed = dialer(cluster.certs().dir());
    let client = Client::builder().certs_dir(&old, "root").endpoints(cluster.endpoints());
    let client = client.deadline(TIMEOUT).connect().await.unwrap();
    client.get("k").await.unwrap();
    let mut connections = Vec::new();
    for (address, request) in [
        (node.admin_address(), "GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n"),
        (node.etcd_address(), "POST /v3/auth/status HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n{}"),
        (node.redis_address(), "PING\r\n"),
        (node.redis_address(), "PING\r\nBLPOP empty 0\r\n"),
        (node.s3_address(), "GET / HTTP/1.1\r\nhost: localhost\r\n\r\n"),
        (
            node.aws_address(),
            "POST / HTTP/1.1\r\nhost: localhost\r\nx-amz-target: AmazonSQS.ListQueues\r\n\
             content-type: application/x-amz-json-1.0\r\ncontent-length: 2\r\n\r\n{}",
        ),
    ] {
        let stays = keep_busy(&renewed, &address, request).await;
        connections.push((request, stays, keep_busy(&leaked, &address, request).await));
    }

    let revoked = cli.json(&format!("cert revoke {}/client.root.crt", old.display())).await;
    assert_eq!(revoked["revoked"][0]["subject"], "root");
    for (request, stays, ends) in connections {
        tokio::time::timeout(TIMEOUT, ends).await.expect(request).unwrap();
        assert!(!stays.is_finished(), "{request}");
    }
    assert!(client.with_deadline(Duration::from_secs(1)).get("k").await.is_err());
    shows(&cli, &format!("put k v --certs-dir {}", old.display()), 4, "has been revoked").await;
    node.wait_log("the client's certificate has been revoked", TIMEOUT).await.unwrap();
    shows(&cli, "put k v", 0, "done").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_from_a_spare_ca_takes_back_no_revocation_even_after_a_restart() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).with_tls().start().await.unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let spare = copy_certificates(&cluster, "spare");
    let certs = cluster.certs().dir();
    let from_spare = format!("--certs-dir {}", spare.display());
    fs::copy(certs.join("ca.key"), spare.join("ca.key")).unwrap();
    cli.text("cert client root --overwrite").await;
    let revoked = cli.json(&format!("cert revoke {}/client.root.crt", spare.display())).await;
    let serial = revoked["revoked"][0]["serial"].as_str().unwrap();
    shows(&cli, "audit", 0, &format!("node 1: serial number {serial} of CN=Drover CA")).await;

    cli.text(&format!("cert client ada {from_spare}")).await;
    cli.text(&format!("cert revoke {}/client.ada.crt {from_spare}", spare.display())).await;
    fs::copy(spare.join("ca.crl"), certs.join("ca.crl")).unwrap();
    shows(&cli, "health", 0, "node 1: ca.crl lacks 1 revocation").await;
    node.restart().unwrap();
    shows(&cli, "health", 0, "node 1: ca.crl lacks 1 revocation").await;
    shows(&cli, &format!("put k v {from_spare}"), 4, "has been revoked").await;

    let health = cli.run("health").await.out;
    let [repair, withdraw] = ["cert revoke", "cert unrevoke"].map(|start| advised(&health, start));
    shows(&cli, repair, 0, "revoked a certificate").await;
    health_omits(&cli, "ca.crl").await;
    shows(&cli, withdraw, 5, "still has the revocation").await;
    cli.text(&format!("cert unrevoke {serial}")).await;
    cli.text(withdraw).await;
    shows(&cli, &format!("put k v {from_spare}"), 0, "done").await;
    health_omits(&cli, "ca.crl").await;
    shows(&cli, "audit", 0, "unrevoke-certificate").await;
    shows(&cli, withdraw, 5, "has no revocation of serial number").await;
    shows(&cli, &format!("cert unrevoke {serial}"), 5, "does not list").await;
    cli.text("cert ca --rotate").await;
    shows(&cli, &format!("cert revoke --serial {serial}"), 5, "several CAs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_without_a_quorum_keeps_and_withdraws_a_revocation_and_refuses_a_damaged_record() {
    let cluster = Cluster::builder().data_groups(1).with_tls().start().await.unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let old = copy_certificates(&cluster, "old");
    let list = cluster.certs().dir().join("ca.crl");
    let record = node.data_dir().join("revocations");
    cluster.nodes()[1..].iter().for_each(|other| other.kill().unwrap());
    cli.text("cert client root --overwrite").await;
    let revoke = async |file: &Path| {
        let revoked = cli.json(&format!("cert revoke --force {}", file.display())).await;
        let serial = revoked["revoked"][0]["serial"].as_str().unwrap().to_owned();
        node.wait_log(&format!("node 1: serial number {serial}"), TIMEOUT).await.unwrap();
        fs::remove_file(&list).unwrap();
        node.restart().unwrap();
        serial
    };
    let serial = revoke(&old.join("client.root.crt")).await;
    let leaked = Dialer::new(Certificates::for_client(Files::in_dir(&old, Some("root"))).unwrap());
    let connect = async || leaked.open(&node.grpc_address(), Protocol::Grpc).await.map(drop).map_err(|e| e.to_string());
    wait_for_match!("a refusal", TIMEOUT, connect().await, Err(error) if error.contains("has been revoked"));
    cli.text(&format!("cert unrevoke {serial} --data {}", node.data_dir().display())).await;
    eventually("a connection", connect).await;

    revoke(&cluster.certs().dir().join("node.crt")).await;
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(5));
    cli.text(advised(node.log().lines().last().unwrap(), "cert unrevoke")).await;
    let whole = fs::read(&record).unwrap();
    fs::write(&record, &whole[1..]).unwrap();
    node.start().unwrap();
    node.wait_log("revocations is damaged", TIMEOUT).await.unwrap();
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(5));
    fs::write(&record, whole).unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();
    shows(&cli, "audit", 0, "unrevoke-certificate").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn peers_cut_off_a_revoked_leader_until_it_has_a_new_certificate_and_health_names_a_node_without_the_list() {
    let cluster = Cluster::builder().data_groups(1).with_tls().start().await.unwrap();
    let node = cluster.node(NodeId(3));
    let cli = Cli::of(&cluster);
    let own = copy_certificates(&cluster, "own");
    let copy = |name: &str| _ = fs::copy(cluster.certs().dir().join(name), own.join(name)).unwrap();
    node.add_flags(&["--certs-dir", own.to_str().unwrap()]);
    node.restart().unwrap();
    node.wait_ready(TIMEOUT).await.unwrap();
    cluster.lead_all(node.id()).await.unwrap();
    // The open connections between the other two nodes still have the old certificate.
    cluster.certs().renew();
    cli.text(&format!("cert revoke {}/node.crt", own.display())).await;
    for peer in &cluster.nodes()[..2] {
        peer.wait_log("the client's certificate has been revoked", TIMEOUT).await.unwrap();
        peer.wait_log("the node's certificate has been revoked", TIMEOUT).await.unwrap();
    }
    shows(&cli, "put k written", 0, "done").await;
    let read = format!("get k --endpoints {}", node.grpc_address());
    shows(&cli, &read, 4, "has been revoked").await;

    copy("node.crt");
    copy("node.key");
    shows(&cli, &read, 0, "written").await;
    shows(&cli, "health", 0, "ca.crl differs (missing on node 3;").await;
    shows(&cli, "health", 0, "still works on node 3;").await;
    copy("ca.crl");
    health_omits(&cli, "ca.crl").await;
    fs::write(own.join("ca.crl"), "").unwrap();
    shows(&cli, "health", 0, "ca.crl has no revocation list").await;
    node.restart().unwrap();
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(5));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn both_releases_enforce_a_list_that_this_one_wrote_and_report_it_alike() {
    let (cluster, _) = mixed::start(Cluster::builder().data_groups(1).with_tls()).await;
    let cli = Cli::of(&cluster);
    let old = copy_certificates(&cluster, "old");
    cli.text("cert client root --overwrite").await;
    cli.text(&format!("cert revoke {}/client.root.crt", old.display())).await;
    let put = |node| format!("put k v --certs-dir {} --endpoints {}", old.display(), cluster.node(node).grpc_address());
    for node in [NEW, OLD] {
        shows(&cli, &put(node), 4, "has been revoked").await;
    }
    for node in cluster.nodes() {
        let agree = async || {
            let health = cli.run(&format!("health --endpoints {}", node.grpc_address())).await;
            (health.code == 0 && !health.out.contains("ca.crl")).then_some(()).ok_or(health.out)
        };
        eventually("the lists to agree", agree).await;
    }
}
