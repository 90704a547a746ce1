//! A data directory and an encrypted backup of release 0.4, with the rows of every port and a move by table files.
//! `release-0.4/record.sh` wrote them.

use drover_testkit::Cluster;
use drover_testkit::cluster::ClusterBuilder;
use tokio::process::Command;

use super::{finish_move, start_at, unpack};
use crate::cli::Cli;
use crate::compat::{port_variables, recorded};
use crate::port::{wait_all_serving, with_released_ports};

async fn start(builder: ClusterBuilder, archive: &str) -> Cluster {
    let cluster = with_released_ports(builder).nodes(1).prepare_without_ids().unwrap();
    start_at(&cluster, unpack(&recorded("0.4", archive), &cluster)).await;
    wait_all_serving(&cluster).await;
    cluster
}

async fn stdout(cluster: &Cluster, mut command: Command) -> String {
    let output = command.current_dir(cluster.dir()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that native clients and those of the ports get what they got from the release.
async fn assert_same_answers(cluster: &Cluster) {
    let client = |function| {
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!(r#"source "$CLIENTS"; {function}"#)]).envs(port_variables(&cluster.nodes()[0]));
        (function, bash)
    };
    for (name, command) in [("native", Cli::of(cluster).command("scan")), client("read_rows"), client("use_rows")] {
        let released = std::fs::read_to_string(cluster.dir().join(format!("{name}.txt"))).unwrap();
        let current = stdout(cluster, command).await;
        assert!(current == released, "{name}: {:?}", current.lines().zip(released.lines()).find(|(a, b)| a != b));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_4_serves_every_port_and_its_move_finishes() {
    // Only `start.toml` names the keyspace of SQS.
    let cluster = start(Cluster::builder(), "cluster.tar.gz").await;
    Cli::of(&cluster).text("job resume 1").await;
    finish_move(&cluster.client().await.unwrap(), 1).await;
    assert_same_answers(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backup_of_release_0_4_restores_every_port() {
    let cluster = start(Cluster::builder().set("sqs.keyspace", "queues"), "backups.tar.gz").await;
    stdout(&cluster, Cli::of(&cluster).command("--timeout 1m restore backups --identity backup.key")).await;
    wait_all_serving(&cluster).await;
    assert_same_answers(&cluster).await;
}
