//! Runs each workload briefly against a real etcd.

use std::process::Command;

use drover_testkit::etcd::ReferenceEtcd;
use serde_json::Value;

#[tokio::test]
async fn each_workload_counts_what_it_measures_and_rejects_wrong_responses() {
    let etcd = ReferenceEtcd::start(&["--unsafe-no-fsync"]).await.unwrap();
    let count = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_drover-etcd-bench"));
        command.args(["--endpoints", &etcd.address(), "--clients", "2", "--seconds", "0.1"]);
        let output = command.args(arguments.split(' ')).output().unwrap();
        match output.status.success() {
            true => Ok(serde_json::from_slice::<Value>(&output.stdout).unwrap()["count"].as_u64().unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    };
    assert!(count("get").unwrap_err().contains("a key is missing"));
    assert_eq!([count("fill --keys 150"), count("fill --filled 150 --keys 1100")], [Ok(2), Ok(10)]);
    assert_eq!(count("page --keys 1100").unwrap() % 3, 0, "lists run to their end");
    for workload in ["get", "first-page", "update", "put"] {
        assert!(count(&format!("{workload} --keys 1100")).unwrap() >= 2, "{workload}");
    }
    assert!(count("page --keys 1100").unwrap_err().contains("expected (500, 1100, true)"), "the puts added keys");
    assert_eq!(count("watch --keys 3 --watchers 5 --rate 100"), Ok(50));
    assert_eq!(count("leases --keys 7"), Ok(7));
}
