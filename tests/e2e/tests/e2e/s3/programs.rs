//! Unmodified programs on the S3 port, and its comparison with MinIO. `scripts/setup --aws` installs them, and
//! `tests/e2e/programs/s3` has their scripts.

use std::process::Command;

use drover_client::{Grant, Interval};
use drover_minio::{ACCESS_KEY, Minio, SECRET_KEY};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_types::GroupId;

use super::S3;
use crate::aws::Aws;
use crate::aws::programs::{REST, client};
use crate::programs::jobs::VICTIM;
use crate::programs::{Process, balancer, confined, program, python_path, script, wrapper};

/// The middle of the blobs' random ids.
const AMONG_CHUNKS: &[u8] = b"\0\0d\x80";
/// The program loses its connections with the victim, and resends through node 1.
const FAILS_OVER: &[u64] = &[VICTIM.0, 1];
/// For a program whose conditional write, if resent, could lose against itself.
const STAYS: &[u64] = &[1];

fn python(id: &str, module: &str, endpoint: &str) -> Command {
    let python = match id {
        "boto3-s3" | "deltalake" | "django-storages" | "s3cmd" | "s3fs" => program(id),
        _ => wrapper(program("boto3-s3").get_program(), id),
    };
    let mut python = client(python, endpoint);
    python.args(["-m", module]).env("PYTHONPATH", python_path("s3"));
    python
}

/// With TLS, the variables of a user who has an access key and may use only the bucket.
async fn credentials(s3: &S3) -> Vec<(&'static str, String)> {
    let Some(certs) = s3.cluster.certs_dir() else { return Vec::new() };
    let root = s3.native().await;
    let grants = [Grant::ReadIn("s3".into(), "work/".into()), Grant::WriteIn("s3".into(), "work/".into())];
    root.create_role("worker", &grants).await.unwrap();
    root.create_user("worker", &["worker"]).await.unwrap();
    let key = root.create_access_key("worker", None).await.unwrap();
    let ca = certs.join("ca.crt").display().to_string();
    vec![("AWS_ACCESS_KEY_ID", key.id), ("AWS_SECRET_ACCESS_KEY", key.secret), ("AWS_CA_BUNDLE", ca)]
}

/// Runs rounds of a program's script on the bucket `work`, while the chunks and the objects from `split` move. The leader
/// of every group dies after the first write of one round, and returns during the last.
async fn run(builder: ClusterBuilder, id: &str, nodes: &[u64], split: &str) {
    let s3 = S3::start(builder.data_groups(2)).await;
    let cluster = &s3.cluster;
    let dir = s3.cluster.dir();
    let credentials = credentials(&s3).await;
    s3.client(1).put("/work", "").await;
    let scheme = if credentials.is_empty() { "http" } else { "https" };
    let endpoint = format!("{scheme}://127.0.0.1:{}", balancer::start(&s3, 0, nodes).await);
    let mut rounds = 0;
    let mut round = || {
        let mut script = python(id, &format!("with_{}", id.trim_end_matches("-s3")), &endpoint);
        script.envs(credentials.clone()).env("SECOND_ENDPOINT_URL", format!("{scheme}://{}", s3.address(2)));
        script.env("HOME", dir).env("ROUND", rounds.to_string());
        rounds += 1;
        Process::start(script, dir.join("round.log")).succeeds(5 * TIMEOUT)
    };

    round().await;
    let churn = s3.churn().await.start_paced(&[AMONG_CHUNKS, split.as_bytes()], REST);
    let moved = async {
        while churn.moves() < 2 {
            round().await;
        }
    };
    tokio::time::timeout(6 * TIMEOUT, moved).await.expect("the ranges move");
    for group in [vec![GroupId::DEFAULT], cluster.data_groups()].concat() {
        cluster.lead(group, VICTIM, TIMEOUT).await.unwrap();
    }
    let mut writes = s3.native().await.watch(Interval::prefix("work/")).await.unwrap();
    tokio::join!(round(), async move {
        writes.next().await.unwrap();
        cluster.node(VICTIM).kill().unwrap();
    });
    tokio::join!(round(), async { cluster.start_all(TIMEOUT).await.unwrap() });
    eprintln!("{rounds} rounds overlapped {} moves", churn.moves());
    churn.finish().await;
}

#[test]
#[ignore = "deep tier"]
fn the_cli_synchronizes_a_directory_as_root() {
    confined(run(Cluster::builder(), "awscli-s3", FAILS_OVER, "work/tree/kept/b"));
}

#[test]
#[ignore = "deep tier"]
fn boto3_transfers_with_its_default_checksums_as_root() {
    confined(run(Cluster::builder().with_tls(), "boto3-s3", FAILS_OVER, "work/kept/b"));
}

#[test]
#[ignore = "deep tier"]
fn one_of_two_opentofu_applies_gets_the_lock_as_root() {
    confined(run(Cluster::builder().with_tls(), "opentofu-s3", STAYS, "work/main.tfstate.tflock"));
}

#[test]
#[ignore = "deep tier"]
fn two_deltalake_writers_commit_each_row_once_as_root() {
    confined(run(Cluster::builder(), "deltalake", STAYS, "work/events/_delta_log/00000000000000000020"));
}

#[test]
#[ignore = "deep tier"]
fn programs_handle_a_lost_reply_as_the_manual_says_as_root() {
    confined(async {
        let s3 = S3::single().await;
        s3.client(1).put("/work", "").await;
        for id in ["boto3-s3", "opentofu-s3", "deltalake"] {
            let mut script = python(id, "lost_reply", &format!("http://{}", s3.address(1)));
            script.arg(id).env("HOME", s3.cluster.dir());
            Process::start(script, s3.cluster.dir().join("lost.log")).succeeds(5 * TIMEOUT).await;
        }
    });
}

#[test]
#[ignore = "deep tier"]
fn the_default_links_of_programs_work_as_root() {
    confined(async {
        for (builder, scheme) in [(Cluster::builder().with_tls(), "https"), (Cluster::builder(), "http")] {
            let s3 = S3::start(builder.nodes(1).data_groups(1)).await;
            s3.client(1).put("/work", "").await;
            let credentials = credentials(&s3).await;
            for id in ["boto3-s3", "django-storages", "s3cmd", "s3fs"] {
                let mut script = python(id, "links", &format!("{scheme}://{}", s3.address(1)));
                script.arg(id).envs(credentials.clone()).env("HOME", s3.cluster.dir());
                Process::start(script, s3.cluster.dir().join("links.log")).succeeds(5 * TIMEOUT).await;
            }
        }
    });
}

#[test]
#[ignore = "deep tier"]
fn a_page_in_chromium_uses_links_only_with_a_cors_rule_as_root() {
    confined(async {
        let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
        s3.client(1).put("/work", "").await;
        let mut script = python("playwright", "with_chromium", &format!("https://{}", s3.address(1)));
        script.envs(credentials(&s3).await).env("CERTIFICATE", s3.cluster.certs().dir().join("node.crt"));
        script.env("HOME", s3.cluster.dir()).env("NODE_PATH", std::env::var_os("NODE_PATH").unwrap());
        Process::start(script, s3.cluster.dir().join("chromium.log")).succeeds(10 * TIMEOUT).await;
    });
}

#[test]
#[ignore = "deep tier"]
fn nodes_fetch_is_not_taken_for_a_browser_as_root() {
    confined(async {
        let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).aws()).await;
        let address = s3.address(1);
        let aws = Aws::of(s3.cluster);
        aws.wait_serving().await;
        let mut node = program("playwright");
        node.arg(script("s3/fetch.cjs")).args([address, aws.address(1)]);
        Process::start(node, aws.cluster.dir().join("fetch.log")).succeeds(2 * TIMEOUT).await;
    });
}

#[test]
#[ignore = "deep tier"]
fn restic_backs_up_checks_and_restores_as_root() {
    confined(run(Cluster::builder(), "restic", FAILS_OVER, "work/data/8"));
}

#[test]
#[ignore = "deep tier"]
fn rclone_synchronizes_and_moves_files_as_root() {
    confined(run(Cluster::builder(), "rclone", FAILS_OVER, "work/tree/kept/b"));
}

#[test]
#[ignore = "deep tier"]
fn random_requests_get_minios_replies_as_root() {
    confined(async {
        let minio = Minio::start();
        let s3 = S3::start(Cluster::builder().data_groups(2)).await;
        s3.client(1).put(&format!("/{}", drover_minio::BUCKET), "").await;
        let churn = s3.churn().await.start_paced(&[AMONG_CHUNKS, b"main/d/2"], REST);
        let mut script = python("boto3-s3", "differential", minio.endpoint());
        script.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        script.args([&crate::size::seed().to_string(), "2000", minio.endpoint()]);
        script.args([1, 2, 3].map(|node| format!("http://{}", s3.address(node))));
        Process::start(script, s3.cluster.dir().join("differential.log")).succeeds(15 * TIMEOUT).await;
        eprintln!("the requests overlapped {} moves", churn.moves());
        assert!(churn.moves() > 0);
        churn.finish().await;
    });
}
