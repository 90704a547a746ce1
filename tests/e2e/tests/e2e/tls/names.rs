//! Advertised names that the node's certificate lacks.

use drover_testkit::Cluster;
use drover_testkit::cluster::Certs;
use drover_tls::Protocol;
use drover_types::NodeId;

use super::{advised, health_omits, shows};
use crate::cli::Cli;
use crate::port::with_all_ports;

#[tokio::test(flavor = "multi_thread")]
async fn check_and_health_warn_of_a_ports_name_and_their_advice_makes_it_usable() {
    let cluster = with_all_ports(Cluster::builder().nodes(1).with_tls()).prepare_without_ids().unwrap();
    let node = cluster.node(NodeId(1));
    let cli = Cli::of(&cluster);
    let holder = drover_ca::Holder::node(&["127.0.0.1"]).unwrap();
    cluster.certs().authority().issue(&holder, drover_ca::valid_for(super::DAY), drover_ca::Existing::Replace).unwrap();
    let etcd = node.etcd_address().replace("127.0.0.1", "localhost");
    node.add_flags(&["--etcd-advertise", &etcd]);
    node.start_and_wait().await.unwrap();
    let dialer = cluster.dialer();
    assert!(dialer.open(&etcd, Protocol::Grpc).await.is_err());

    shows(&cli, "health", 0, &format!("advertised address {etcd} (etcd.advertise),")).await;
    let check = format!("server --check --data {}", node.data_dir().display());
    let health = cli.run("health").await.out;
    let checked = cli.run(&check).await.err;
    assert_eq!(advised(&checked, "cert"), advised(&health, "cert"));
    Cli::plaintext(&cluster).text(advised(&health, "cert")).await;
    health_omits(&cli, "node.crt").await;
    dialer.open(&etcd, Protocol::Grpc).await.unwrap();
    cli.text(&check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_adds_the_names_of_the_node_and_of_every_port() {
    let cluster = Cluster::builder().nodes(1).prepare_without_ids().unwrap();
    let certs = Certs::for_hosts(cluster.dir().join("certs"), &["db1"]);
    let cli = Cli::plaintext(&cluster);
    // A check opens no socket.
    let check = format!(
        "server --check --data {} --certs-dir {} --listen 0.0.0.0:7400 --advertise db2:7400 --node-admin-advertise \
         console:7401 --etcd-listen 192.0.2.1:2379 --redis-listen [::1]:6379 --aws-listen 0.0.0.0:8000 \
         --s3-listen 0.0.0.0:9000 --s3-advertise files:9000",
        cluster.dir().join("data").display(),
        certs.dir().display()
    );
    let warning = cli.run(&check).await.err;
    for address in ["db2:7400", "console:7401", "192.0.2.1:2379", "[::1]:6379", "db2:8000", "files:9000"] {
        assert!(warning.contains(address), "{warning}");
    }
    assert!(cli.text(advised(&warning, "cert")).await.contains("db1,"), "the old names stay");
    cli.text(&check).await;
}
