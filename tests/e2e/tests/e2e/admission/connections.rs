use std::os::unix::fs::PermissionsExt;

use drover_testkit::cluster::drover_binary;
use drover_types::Reason;
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::status_to_error;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_leave_descriptors_for_peers_and_storage() {
    let builder = one_node().nodes(2).set("storage.flush_interval_ms", 100);
    let cluster = builder.prepare().unwrap();
    let node = cluster.node(FIRST);
    let script = cluster.dir().join("few-files");
    let text = format!("#!/bin/sh\nulimit -n 256 && exec '{}' \"$@\"\n", drover_binary().unwrap().display());
    std::fs::write(&script, text).unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    node.set_binary(Some(script));
    cluster.start_all(TIMEOUT).await.unwrap();

    let mut clients = Vec::new();
    let refusal = loop {
        assert!(clients.len() < 128, "clients may take half of the descriptors at most");
        let mut client = KvClient::new(endpoint(node).connect().await.unwrap());
        match client.get(get("k")).await {
            Ok(_) => clients.push(client),
            Err(status) => break status_to_error(&status),
        }
    };
    assert_eq!((refusal.reason, refusal.is_unknown()), (Reason::Overloaded, false), "{refusal}");
    let mut idle = Vec::new();
    for _ in 0..260 {
        for address in [node.grpc_address(), node.admin_address()] {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
    }

    let peer = cluster.node(NodeId(2));
    peer.kill().unwrap();
    peer.start().unwrap();
    wait_metric(&peer.admin_address(), "drover_link_connected", |links| links == 1).await;
    cluster.client_of(peer.id()).await.unwrap().with_deadline(TIMEOUT).put("k", "v").await.unwrap();
    assert_eq!(clients[0].get(get("k")).await.unwrap().into_inner().version.unwrap().value, "v");
    node.wait_ready(TIMEOUT).await.unwrap();
    assert!(!node.log().contains("Too many open files"));

    drop((clients, idle));
    let client = KvClient::new(endpoint(node).connect_lazy());
    eventually("a free slot", async || client.clone().get(get("k")).await).await;
}

#[tokio::test]
async fn a_silent_connection_is_closed() {
    let cluster = one_node().set("server.handshake_timeout_ms", 100).prepare().unwrap();
    let node = cluster.node(FIRST);
    node.start().unwrap();
    let mut silent = eventually("the port", async || TcpStream::connect(node.grpc_address()).await).await;
    assert_eq!(tokio::time::timeout(TIMEOUT, silent.read(&mut [0])).await.unwrap().unwrap(), 0);
    let series = r#"drover_connections_closed_total{cause="handshake_timeout",port="grpc"}"#;
    wait_metric(&node.admin_address(), series, |closed| closed >= 1).await;
}
