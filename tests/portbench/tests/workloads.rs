//! Runs each workload briefly against a real etcd, Valkey or MinIO. The leases also run against a paused Drover node.

use std::process::Command;
use std::time::Duration;

use drover_etcdtypes::{Client, pb};
use drover_minio::{ACCESS_KEY, BUCKET, Minio, SECRET_KEY};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::valkey::ReferenceValkey;
use drover_testkit::wait::wait_until;
use serde_json::Value;
use tokio::time::sleep;
use tonic::transport::Endpoint;

/// Returns the number of measured requests, or the error message.
fn run(program: &str, address: &str, arguments: &str) -> Result<u64, String> {
    let mut command = Command::new(program);
    command.args(["--endpoints", address, "--clients", "2", "--seconds", "0.1"]);
    let output = command.args(arguments.split(' ')).output().expect("the program runs");
    let report = serde_json::from_slice::<Value>(&output.stdout).ok().filter(|_| output.status.success());
    report.and_then(|report| report["count"].as_u64()).ok_or(String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test]
async fn each_redis_workload_counts_what_it_measures_and_rejects_wrong_replies() {
    let valkey = ReferenceValkey::start(&[]).await.unwrap();
    let count = |arguments: &str| run(env!("CARGO_BIN_EXE_drover-resp-bench"), &valkey.address(), arguments);
    assert!(count("get").unwrap_err().contains("a key is missing"));
    assert!(count("set --wait-aof 0").unwrap_err().contains("appendonly is disabled"));
    assert_eq!(count("fill --keys 1100"), Ok(3));
    assert_eq!(count("set --pipeline 16").unwrap() % 16, 0);
    for workload in ["get", "set", "queue"] {
        assert!(count(&format!("{workload} --keys 1100")).unwrap() >= 1, "{workload}");
    }
}

#[tokio::test]
async fn each_etcd_workload_counts_what_it_measures_and_rejects_wrong_responses() {
    let etcd = ReferenceEtcd::start(&["--unsafe-no-fsync"]).await.unwrap();
    let count = |arguments: &str| run(env!("CARGO_BIN_EXE_drover-etcd-bench"), &etcd.address(), arguments);
    assert!(count("get").unwrap_err().contains("a key is missing"));
    assert_eq!(count("fill --keys 1100"), Ok(11));
    assert_eq!(count("page --keys 1100").unwrap() % 3, 0, "lists run to their end");
    for workload in ["get", "update", "put"] {
        assert!(count(&format!("{workload} --keys 1100")).unwrap() >= 2, "{workload}");
    }
    assert!(count("page --keys 1100").unwrap_err().contains("expected (500, 1100, true)"), "the puts added keys");
    assert!(count("transfer --keys 2").unwrap() >= 2, "clients that always conflict keep the total");
    assert_eq!(count("watch --keys 3 --rate 100"), Ok(10));
    assert_eq!(count("leases --keys 7"), Ok(7));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn one_client_keeps_ten_thousand_leases_while_its_node_pauses() {
    let cluster = Cluster::builder().nodes(1).etcd().start().await.unwrap();
    let node = &cluster.nodes()[0];
    let program = env!("CARGO_BIN_EXE_drover-etcd-bench");
    let count = |arguments| run(program, &node.etcd_address(), arguments);
    wait_until("the etcd port", TIMEOUT, async || count("fill --keys 1")).await.unwrap();
    let mut command = tokio::process::Command::new(program);
    command.args(["leases", "--keys=10000", "--value-bytes=1", "--seconds=25", "--endpoints", &node.etcd_address()]);
    let pause = async {
        let channel = Endpoint::from_shared(format!("http://{}", node.etcd_address())).unwrap().connect_lazy();
        let client = Client::new(channel);
        let key = "\0".into();
        let range_end = "\0".into();
        let all = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
        let granted = async || match client.call(all.clone()).await.unwrap().count {
            10_001 => Ok(()),
            keys => Err(keys),
        };
        wait_until("the leases", TIMEOUT, granted).await.unwrap();
        sleep(Duration::from_secs(5)).await;
        node.stop().unwrap();
        sleep(Duration::from_secs(3)).await;
        node.resume().unwrap();
    };
    let output = tokio::join!(command.kill_on_drop(true).output(), pause).0.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(serde_json::from_slice::<Value>(&output.stdout).unwrap()["lost"], 0);
}

#[test]
fn each_s3_workload_counts_what_it_measures_and_rejects_wrong_responses_on_minio() {
    let minio = Minio::start();
    let count = |arguments: &str| {
        let arguments = format!("{arguments} --keys 5 --page 4 --access-key {ACCESS_KEY} --secret-key {SECRET_KEY}");
        run(env!("CARGO_BIN_EXE_drover-s3-bench"), minio.endpoint().trim_start_matches("http://"), &arguments)
    };
    assert!(count("get").unwrap_err().contains("404"));
    assert_eq!(count("fill"), Ok(5));
    for workload in ["get", "list", "put"] {
        assert!(count(workload).unwrap() >= 1, "{workload}");
    }
    assert!(count("get --value-bytes 4095").unwrap_err().contains("the wrong content"));
    assert!(count("get --value-bytes 4097").unwrap_err().contains("too short"));
    assert!(count(&format!("list --bucket {BUCKET}")).unwrap_err().contains("the wrong keys"));
}
