//! The scripts that follow pages of the manual with real programs.

use std::ffi::OsString;
use std::time::Duration;

use drover_testkit::cluster::drover_binary;

use crate::programs::{Process, program, script, wrapper};

/// Runs a script that finds `on_path` by its name, and gets the paths of the `others`.
async fn follow(name: &str, on_path: &str, others: &[OsString]) {
    let dir = tempfile::tempdir().unwrap();
    let mut confine = wrapper(script("confine.sh"), on_path);
    confine.arg(script(name)).arg(drover_binary().unwrap());
    confine.args(others);
    Process::start(confine, dir.path().join("output")).succeeds(Duration::from_mins(18)).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn the_recipe_of_every_port_works_with_authentication_through_haproxy_as_root() {
    let others = ["celery-aws", "redis-py", "opentofu"].map(|id| program(id).get_program().to_owned());
    follow("recipes.sh", "haproxy", &others).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_control_plane_installs_upgrades_and_schedules_the_chart_as_root() {
    follow("helm.sh", "kube-apiserver", &[]).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn the_charts_pods_restart_safely_follow_and_recover_as_root() {
    let released = std::env::var_os("RELEASED_DROVER").expect("RELEASED_DROVER is set; run scripts/test --deep");
    follow("helm-pods.sh", "kube-apiserver", &[released]).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn clients_outlast_a_switch_to_a_standby_the_way_back_and_a_disaster_as_root() {
    if std::env::var_os("TEST_IS_CLIENTS").is_some() {
        return super::standby_clients::run().await;
    }
    let again = drover_subprocess::this_test();
    let clients = Vec::from_iter([again.get_program()].into_iter().chain(again.get_args()).map(OsString::from));
    follow("standby.sh", "haproxy", &clients).await;
}
