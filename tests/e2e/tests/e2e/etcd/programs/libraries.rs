//! The test suites of four Python libraries, while ranges move. `suites.toml` has their expected results.

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::etcd::Etcd;
use crate::programs::{Process, confined, program, script};

/// `splits` lie among the keys that the suite uses.
async fn run_suite(library: &str, splits: &[&str]) {
    let etcd = Etcd::start(Cluster::builder().data_groups(2)).await;
    let churn = etcd.churn().await.start(splits);
    let mut suite = program(library);
    suite.args([script("suite.py"), script("suites.toml")]);
    suite.args([library, etcd.address(1).rsplit(':').next().unwrap()]);
    Process::start(suite, etcd.cluster.dir().join("suite.log")).succeeds(15 * TIMEOUT).await;
    assert!(churn.moves() >= splits.len(), "only {} moves completed during the suite", churn.moves());
    churn.finish().await;
}

#[test]
#[ignore = "deep tier"]
fn aetcd_passes_its_tests_as_root() {
    confined(run_suite("aetcd", &["/inrange15", "/key2"]));
}

#[test]
#[ignore = "deep tier"]
fn etcd3gw_passes_its_tests_as_root() {
    confined(run_suite("etcd3gw", &["/", "/doot1/range15"]));
}

#[test]
#[ignore = "deep tier"]
fn tooz_passes_its_tests_as_root() {
    confined(run_suite("tooz", &["/tooz/locks8", "tooz/groups/8"]));
}

#[test]
#[ignore = "deep tier"]
fn python_etcd3_passes_its_tests_as_root() {
    confined(run_suite("python-etcd3", &["/doot/c", "/doot/range15"]));
}

#[test]
#[ignore = "deep tier"]
fn grpcio_reaches_both_grpc_ports_through_a_list_of_addresses_as_root() {
    confined(async {
        for builder in [Cluster::builder(), Cluster::builder().with_tls()] {
            let etcd = Etcd::start(builder.nodes(1).data_groups(1)).await;
            let native = etcd.cluster.endpoints().concat();
            for call in [[&etcd.address(1), "/etcdserverpb.Auth/AuthStatus"], [&native, "/drover.v1.Auth/WhoAmI"]] {
                let mut python = program("grpcio");
                python.arg(script("targets.py")).args(call).args(etcd.cluster.certs_dir());
                Process::start(python, etcd.cluster.dir().join("targets.log")).succeeds(3 * TIMEOUT).await;
            }
        }
    });
}
