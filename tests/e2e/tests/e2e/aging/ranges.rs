//! Counts the keys that each command of each API reads, before and after churn. `ranges.txt` has the cases.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::LazyLock;

use drover_client::{Client, Interval};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_wire::proto::DESCRIPTORS;
use futures::{FutureExt, StreamExt, stream};
use prost::Message;
use prost_types::FileDescriptorSet;

use super::steps::run;
use crate::port::{wait_all_serving, with_all_ports};
use crate::upgrade::{OWN_VERSION, cluster_version};
use crate::watch_service::metric;

static TABLE: LazyLock<String> = LazyLock::new(|| std::fs::read_to_string("tests/e2e/aging/ranges.txt").unwrap());
const ETCD_METHODS: &str = include_str!("../../../../../crates/ports/etcd/src/port/methods.rs");
const LIVE: usize = 50;
/// Fewer than make the Redis port copy a collection.
const DEAD: usize = 600;
/// Makes a collection of the live elements too large for its metadata row.
const PAD: &str = "-----------------------------------------------";

async fn start() -> (Cluster, Client) {
    // A quota or a comparison would add scans of its own.
    let builder = Cluster::builder().nodes(1).data_groups(2).set("storage.scrub_interval_ms", 0);
    let cluster = with_all_ports(builder).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    (cluster, client)
}

/// The lines of an API that start with `kind`, without that word.
fn lines(api: &str, kind: &str) -> Vec<&'static str> {
    let section = TABLE.split("\napi ").find(|section| section.lines().next() == Some(api)).unwrap();
    section.lines().filter_map(|line| line.strip_prefix(kind)?.strip_prefix(' ')).collect()
}

async fn repeat(cluster: &Cluster, client: &Client, lines: Vec<&str>, count: usize) {
    for line in lines {
        let step = |n| line.replace('#', &format!("{n:04}")).replace('~', PAD);
        let steps = stream::iter(0..if line.contains('#') { count } else { 1 }).map(step);
        // The ids of a stream must ascend.
        let at_once = if line.contains("XADD") { 1 } else { 16 };
        steps.for_each_concurrent(at_once, |step| async move { drop(run(cluster, client, &step).await) }).await;
    }
}

/// The first run may pay in full. Of the others, some may coincide with a port's background work.
async fn keys_read(cluster: &Cluster, client: &Client, case: &str) -> u64 {
    let steps = case.split_once(": ").unwrap().1.replace('~', PAD);
    let mut counts = Vec::new();
    for _ in 0..4 {
        let before = metric(cluster, "drover_replica_scanned_keys_total").await;
        run(cluster, client, &steps).await;
        counts.push((metric(cluster, "drover_replica_scanned_keys_total").await - before) as u64);
    }
    counts[1..].iter().copied().min().unwrap()
}

async fn compare(cluster: &Cluster, client: &Client, api: &str) {
    let cases = lines(api, "case");
    let mut fresh = Vec::new();
    let mut report = Vec::new();
    repeat(cluster, client, lines(api, "live"), LIVE).await;
    for case in &cases {
        fresh.push(keys_read(cluster, client, case).await);
    }
    repeat(cluster, client, lines(api, "dead"), DEAD).await;
    for (case, fresh) in cases.iter().zip(&fresh) {
        let aged = keys_read(cluster, client, case).await;
        eprintln!("{api}: {fresh} keys, then {aged}: {case:.100}");
        // The sweeper reads each collection that such a case replaces, and may or may not be counted.
        let slack = if case.contains(" copy") { 6 * LIVE as u64 } else { 50 };
        report.extend((aged > 2 * fresh + slack).then(|| format!("{fresh} keys, then {aged}: {case}")));
    }
    assert!(fresh.iter().any(|keys| *keys > 0) && report.is_empty(), "{api}:\n{}", report.join("\n"));
}

async fn commands(cluster: &Cluster, client: &Client, api: &str) -> BTreeSet<String> {
    let owned = |names: &mut dyn Iterator<Item = &str>| names.map(str::to_owned).collect();
    match api {
        "native" => {
            let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
            let services = files.iter().flat_map(|file| &file.service);
            services
                .flat_map(|one| one.method.iter().map(|method| format!("{}/{}", one.name(), method.name())))
                .collect()
        }
        "http" => {
            let document: serde_json::Value = run(cluster, client, "http /openapi.json").await.parse().unwrap();
            document["paths"].as_object().unwrap().keys().cloned().collect()
        }
        "etcd" => {
            owned(&mut ETCD_METHODS.split('"').skip(1).filter_map(|text| text.strip_prefix('/')?.split('.').nth(1)))
        }
        "redis" => owned(&mut run(cluster, client, "redis COMMAND LIST").await.trim_matches(['[', ']']).split(", ")),
        "dynamodb" => owned(&mut drover_aws::dynamodb::api().operations.into_iter()),
        "sqs" => owned(&mut drover_aws::sqs::api().operations.into_iter()),
        "s3" => owned(&mut drover_s3::operations()),
        _ => panic!("there is no API {api}"),
    }
}

const APIS: [&str; 7] = ["native", "http", "etcd", "redis", "dynamodb", "sqs", "s3"];

#[tokio::test(flavor = "multi_thread")]
async fn the_table_has_every_command_and_native_reads_skip_dead_keys() {
    let (cluster, client) = start().await;
    for api in APIS {
        let cases = lines(api, "case").into_iter().map(|case| case.split_once(": ").unwrap().0);
        let listed = Vec::from_iter(cases.chain(lines(api, "none")).flat_map(|names| names.split(' ')));
        let covers =
            |name: &str, command: &str| name.strip_suffix('*').map_or(name == command, |it| command.starts_with(it));
        let all = commands(&cluster, &client, api).await;
        let missing = Vec::from_iter(all.iter().filter(|command| !listed.iter().any(|name| covers(name, command))));
        let unknown = Vec::from_iter(listed.iter().filter(|name| !all.iter().any(|command| covers(name, command))));
        assert!(missing.is_empty() && unknown.is_empty(), "{api} lacks {missing:?}, and has no {unknown:?}");
    }
    compare(&cluster, &client, "native").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_command_of_every_api_reads_as_few_keys_after_churn() {
    let compare = async |api| {
        let (cluster, client) = start().await;
        AssertUnwindSafe(compare(&cluster, &client, api)).catch_unwind().await.is_err().then_some(api)
    };
    let failed: Vec<_> = stream::iter(APIS).map(compare).buffered(3).filter_map(std::future::ready).collect().await;
    assert!(failed.is_empty(), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_keys_make_no_request_exceed_the_limit_of_validation() {
    let builder =
        Cluster::builder().nodes(1).data_groups(1).set("txn.max_validated_rows", 100).set("txn.max_reads", 100);
    let cluster = with_all_ports(builder).set("txn.max_validated_keys", 100).start().await.unwrap();
    wait_all_serving(&cluster).await;
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    let churn = vec![
        "redis SET cache:# v PX 1",
        "s3 PUT /box",
        "s3 PUT /box/# && s3 DELETE /box/#",
        r#"etcd kv/put {"key":<k/#>} && etcd kv/deleterange {"key":<k/#>}"#,
        "native del k/#",
    ];
    repeat(&cluster, &client, churn, 300).await;
    for (steps, expected) in [
        ("redis SET cache:live v; EVAL return(redis.call('del',unpack(redis.call('keys','cache:*')))) 0", "OK; 1"),
        ("s3 DELETE /box", ""),
        (r#"etcd kv/put {"key":<k/z>} && etcd kv/deleterange {"key":<k/>,"range_end":<k0>}"#, r#""deleted":"1""#),
        ("native put k/z && native txn k/", ""),
    ] {
        assert!(run(&cluster, &client, steps).await.contains(expected), "{steps}");
    }
    assert_eq!(client.delete_range(Interval::prefix("k/"), |_| {}).await.unwrap().deleted, 1);
}
