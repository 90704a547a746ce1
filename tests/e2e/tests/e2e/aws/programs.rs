//! Unmodified programs on the AWS port. `scripts/setup --aws` installs them, and `tests/e2e/programs` has their scripts
//! and expected results.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{Grant, Interval, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::Churn;
use drover_testkit::wait::wait_until;
use drover_types::GroupId;
use futures::TryStreamExt;
use serde_json::json;

use super::{Aws, sqs};
use crate::programs::jobs::{self, JOBS};
use crate::programs::{Process, balancer, confined, program, python_path, script, wrapper};

/// The pause after each move and merge.
pub const REST: Duration = Duration::from_millis(500);

/// A command whose SDK finds no other endpoint, and no real credentials.
pub fn client(mut client: Command, endpoint: &str) -> Command {
    client.env("PYTHONPATH", python_path("aws")).envs([
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ACCESS_KEY_ID", "dummy"),
        ("AWS_SECRET_ACCESS_KEY", "dummy"),
        ("AWS_DEFAULT_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
    ]);
    client
}

/// Runs a module with the Python that has the library `id`.
fn python(aws: &Aws, id: &str, module: &str) -> Command {
    let mut python = client(program(id), &format!("http://{}", aws.address(1)));
    python.arg("-m").args(module.split(' '));
    python
}

/// The keys of a table's or a queue's rows.
async fn rows(churn: &Churn, name: &'static str) -> Vec<Bytes> {
    let entries = churn.client.scan(ScanQuery::new(Interval::prefix(name))).into_stream();
    entries.map_ok(|entry| entry.key).try_collect().await.unwrap()
}

/// `splits` lie among the random names that the suite uses.
async fn run_moto(service: &str, splits: &[&str]) {
    let aws = Aws::start(Cluster::builder().data_groups(2)).await;
    let native = aws.native().await.keyspace(service).await.unwrap();
    let churn = Churn { client: native, groups: aws.cluster.data_groups() }.start_paced(splits, REST);
    let port = balancer::start(&aws, 5000, &[1]).await.to_string();
    let mut suite = client(program("moto"), &format!("http://localhost:{port}"));
    suite.args([script("suite.py"), script("aws/suites.toml")]).args([service, &port]);
    Process::start(suite, aws.cluster.dir().join("suite.log")).succeeds(18 * TIMEOUT).await;
    eprintln!("the suite overlapped {} moves", churn.moves());
    assert!(churn.moves() >= splits.len());
    churn.finish().await;
}

#[test]
#[ignore = "deep tier"]
fn moto_passes_its_dynamodb_tests_as_root() {
    confined(run_moto("dynamodb", &["T", "T8"]));
}

#[test]
#[ignore = "deep tier"]
fn moto_passes_its_sqs_tests_as_root() {
    confined(run_moto("sqs", &["0", "a"]));
}

#[test]
#[ignore = "deep tier"]
fn pynamodb_keeps_a_bank_and_its_indexes_consistent_as_root() {
    confined(async {
        let aws = Aws::start(Cluster::builder().data_groups(2)).await;
        let dir = aws.cluster.dir();
        let churn = aws.churn().await;
        Process::start(python(&aws, "pynamodb", "with_pynamodb create"), dir.join("create.log"))
            .succeeds(3 * TIMEOUT)
            .await;
        // One key divides the items, and the other their index.
        let rows = rows(&churn, "accounts").await;
        let splits = [&rows[rows.len() / 4], &rows[rows.len() * 3 / 4]];

        let mut bank = Process::start(python(&aws, "pynamodb", "with_pynamodb use"), dir.join("use.log"));
        let poll = async || {
            bank.assert_running();
            dir.join("busy").metadata()
        };
        wait_until("the first transfer", 3 * TIMEOUT, poll).await.unwrap();
        let churn = churn.start_paced(&splits, REST);
        churn.wait_moves(2 * splits.len()).await;
        std::fs::write(dir.join("stop"), "").unwrap();
        bank.succeeds(5 * TIMEOUT).await;
        churn.finish().await;
    });
}

/// Creates Celery's queue, and returns a key between its message bodies and its due rows.
async fn create_queue(aws: &Aws, churn: &Churn) -> Bytes {
    let client = aws.client(1);
    let queue = json!({"QueueName": "celery", "Attributes": {"VisibilityTimeout": "1800"}});
    let url = &sqs(&client, "CreateQueue", queue).await["QueueUrl"];
    sqs(&client, "SendMessage", json!({"QueueUrl": url, "MessageBody": "probe"})).await;
    // It follows the queue's head and the body.
    let due = rows(churn, "celery").await.remove(2);
    let message = &sqs(&client, "ReceiveMessage", json!({"QueueUrl": url})).await["Messages"][0];
    sqs(&client, "DeleteMessage", json!({"QueueUrl": url, "ReceiptHandle": message["ReceiptHandle"]})).await;
    due
}

#[test]
#[ignore = "deep tier"]
fn celery_runs_every_job_once_as_root() {
    confined(async {
        let aws = Aws::start(Cluster::builder().data_groups(2)).await;
        let churn = aws.churn_sqs().await;
        let splits = [Bytes::from("celery"), create_queue(&aws, &churn).await];
        let worker = |_| python(&aws, "celery-aws", "celery --app with_celery worker --concurrency 2");
        let done =
            jobs::run(&aws, churn.start_paced(&splits, REST), python(&aws, "celery-aws", "with_celery"), worker, &[1])
                .await;
        assert_eq!(done, Vec::from_iter(0..JOBS));
    });
}

#[test]
#[ignore = "deep tier"]
fn the_cli_works_over_tls_with_a_token_as_root() {
    confined(async {
        let aws = Aws::start(Cluster::builder().nodes(1).with_tls()).await;
        let root = aws.native().await;
        let grants = [("dynamodb", "orders"), ("sqs", "jobs")].map(|(keyspace, name)| {
            [Grant::ReadIn(keyspace.into(), name.into()), Grant::WriteIn(keyspace.into(), name.into())]
        });
        root.create_role("shop", grants.as_flattened()).await.unwrap();
        root.create_user("shop", &["shop"]).await.unwrap();
        let token = root.create_token("shop", 20 * TIMEOUT).await.unwrap();
        let mut cli = client(wrapper(script("awscli.sh"), "awscli"), &format!("https://{}", aws.address(1)));
        cli.arg(program("awscli").get_program()).env("AWS_SESSION_TOKEN", token.token);
        cli.env("AWS_CA_BUNDLE", aws.cluster.certs_dir().unwrap().join("ca.crt"));
        Process::start(cli, aws.cluster.dir().join("cli.log")).succeeds(10 * TIMEOUT).await;
    });
}

#[test]
#[ignore = "deep tier"]
fn debians_cli_speaks_the_query_protocol_through_a_move_and_a_kill_as_root() {
    confined(async {
        let aws = Aws::start(Cluster::builder().data_groups(2)).await;
        let cluster = &aws.cluster;
        let dir = aws.cluster.dir();
        let mut script = python(&aws, "boto3", "with_debian_cli");
        script.arg(program("debian-awscli").get_program());
        let mut script = Process::start(script, dir.join("cli.log"));
        let mut round = async || {
            let poll = async || {
                script.assert_running();
                std::fs::remove_file(dir.join("round"))
            };
            wait_until("a round of messages", 20 * TIMEOUT, poll).await.unwrap();
        };
        round().await;
        let churn = aws.churn_sqs().await.start_paced(&["jobs", "jobs.fifo\0\x01g"], REST);
        churn.wait_moves(2).await;
        for group in [vec![GroupId::DEFAULT], cluster.data_groups()].concat() {
            cluster.lead(group, jobs::VICTIM, TIMEOUT).await.unwrap();
        }
        round().await;
        cluster.node(jobs::VICTIM).kill().unwrap();
        churn.wait_moves(1).await;
        round().await;
        cluster.start_all(TIMEOUT).await.unwrap();
        churn.finish().await;
        std::fs::write(dir.join("stop"), "").unwrap();
        script.succeeds(10 * TIMEOUT).await;
    });
}

/// A Vault server with high availability, which reaches its table through `storage_port`.
fn vault(dir: &Path, port: u16, storage_port: u16) -> Command {
    let endpoint = format!("http://127.0.0.1:{storage_port}");
    let path = dir.join(format!("vault-{port}.json"));
    let config = json!({
        "storage": {"dynamodb": {"endpoint": endpoint, "table": "vault", "ha_enabled": "true"}},
        "listener": {"tcp": {"address": format!("127.0.0.1:{port}"), "tls_disable": true}},
        "api_addr": format!("http://127.0.0.1:{port}"),
        "disable_mlock": true,
    });
    std::fs::write(&path, config.to_string()).unwrap();
    let mut vault = client(program("vault"), &endpoint);
    // One of its libraries would look for the user's keyring.
    vault.args(["server", "-config"]).arg(path).env("HOME", dir).env("DBUS_SESSION_BUS_ADDRESS", "disabled:");
    vault
}

#[test]
#[ignore = "deep tier"]
fn vault_keeps_every_secret_and_hands_over_its_lock_as_root() {
    confined(async {
        let aws = Aws::start(Cluster::builder().data_groups(2)).await;
        let dir = aws.cluster.dir();
        let churn = aws.churn().await;
        let first = Process::start(vault(dir, 8200, balancer::start(&aws, 0, &[1]).await), dir.join("first.log"));
        Process::start(python(&aws, "boto3", "with_vault init"), dir.join("init.log")).succeeds(5 * TIMEOUT).await;
        drop(first);

        let rows = rows(&churn, "vault").await;
        let churn = churn.start_paced(&[&rows[1], &rows[rows.len() / 2]], REST);
        let next_port = std::cell::Cell::new(8200);
        let server = |storage_port| vault(dir, next_port.replace(8210), storage_port);
        let done = jobs::run(&aws, churn, python(&aws, "boto3", "with_vault use"), server, &[jobs::VICTIM.0, 1]).await;
        assert_eq!(done, Vec::from_iter(0..JOBS));
    });
}
