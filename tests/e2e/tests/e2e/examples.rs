//! The client's example programs succeed and print output.

use drover_testkit::Cluster;
use drover_testkit::cluster::built_program;
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn every_example_succeeds() {
    let cluster = Cluster::builder().data_groups(3).start().await.unwrap();
    let endpoint = &cluster.endpoints()[0];
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/client/examples");
    let mut names: Vec<String> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    names.sort();
    assert!(names.len() >= 6, "{names:?}");
    for name in names {
        let output =
            Command::new(built_program(&format!("examples/{name}")).unwrap()).arg(endpoint).output().await.unwrap();
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success() && !out.is_empty(), "{name}: {out}{err}");
    }
    cluster.assert_replicas_equal().await.unwrap();
}
