//! Runs `etcdctl.sh`, which tries every command of etcdctl.

use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, drover_binary};

use super::urls;
use crate::etcd::Etcd;
use crate::programs::{Process, script, wrapper};

async fn run_script(builder: ClusterBuilder) {
    let etcd = Etcd::start(builder.data_groups(2)).await;
    etcd.churn().await.place(b"fruit/b", etcd.cluster.data_groups()[1]).await.unwrap();
    let mut bash = wrapper("bash", "etcdctl");
    bash.arg(script("etcdctl.sh")).arg(drover_binary().unwrap());
    bash.env("ETCDCTL_ENDPOINTS", urls(&etcd)).env("DROVER_ENDPOINTS", etcd.cluster.endpoints().join(","));
    bash.envs(etcd.cluster.certs_dir().map(|dir| ("DROVER_CERTS_DIR", dir)));
    Process::start(bash, etcd.cluster.dir().join("etcdctl.log")).succeeds(10 * TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_command_works_or_gives_advice_in_plaintext() {
    run_script(Cluster::builder()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_works_or_gives_advice_over_tls() {
    run_script(Cluster::builder().nodes(1).with_tls()).await;
}
