//! Runs the steps of `ranges.txt` on one node with every port.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use drover_client::{Interval, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;

use crate::cli::Cli;
use crate::{aws, redis, s3};

/// Runs steps that ` && ` separates, and returns the output of the last.
pub async fn run(cluster: &Cluster, native: &drover_client::Client, steps: &str) -> String {
    let mut output = String::new();
    let mut handle = String::new();
    for step in steps.split(" && ") {
        output = run_one(cluster, native, &step.replace("$HANDLE", &handle)).await;
        for (start, end) in [("\"ReceiptHandle\":\"", '"'), ("<UploadId>", '<')] {
            handle = output.split_once(start).map_or(handle, |(_, rest)| rest.split(end).next().unwrap().to_owned());
        }
    }
    output
}

async fn run_one(cluster: &Cluster, native: &drover_client::Client, step: &str) -> String {
    let node = cluster.node(NodeId(1));
    let dialer = cluster.dialer();
    let (api, rest) = step.split_once(' ').unwrap();
    let (first, second) = rest.split_once(' ').unwrap_or((rest, ""));
    let http = async |address: String, method: &str, url: &str, body: &str| {
        s3::Client::new(dialer.clone(), &address).ok(method, url, &[], body).await.text().to_owned()
    };
    let aws = || aws::Client::new(dialer.clone(), &node.aws_address()).with_timeout(3 * TIMEOUT);
    match (api, first) {
        ("native", "put") => native.put(second.to_owned(), "v").await.unwrap().to_string(),
        ("native", "del") => native.delete(second.to_owned()).await.unwrap().to_string(),
        // The second key makes it commit in two phases.
        ("native", "txn") => {
            let txn = native.begin();
            txn.scan(Interval::prefix(second.to_owned()), false, 0).await.unwrap();
            ["a", "z"].into_iter().for_each(|key| txn.put(key, "v"));
            txn.commit().await.unwrap().to_string()
        }
        ("cli", _) => {
            let result = Cli::of(cluster).run(rest).await;
            assert_eq!(result.code, 0, "{step}: {}", result.err);
            result.out
        }
        ("http", _) => http(node.admin_address(), "GET", rest, "").await,
        ("etcd", path) => http(node.etcd_address(), "POST", &format!("/v3/{path}"), &encode_names(second)).await,
        ("s3", method) => {
            let (url, body) = second.split_once(' ').unwrap_or((second, ""));
            http(node.s3_address(), method, url, body).await
        }
        ("dynamodb", name) => aws::dynamodb(&aws(), name, second.parse().unwrap()).await.to_string(),
        ("sqs", name) => aws::sqs(&aws(), name, second.parse().unwrap()).await.to_string(),
        ("redis", _) => {
            let replies = redis::pipeline(&mut redis::dial(&dialer, &node.redis_address()).await, rest).await;
            assert!(!["ERR", "WRONGTYPE", "NOGROUP"].iter().any(|code| replies.contains(code)), "{step}: {replies}");
            replies
        }
        _ => panic!("there is no step {step}"),
    }
}

/// Replaces each `<text>` with its base64, in quotes.
fn encode_names(json: &str) -> String {
    let parts = json.split(['<', '>']).enumerate();
    parts.map(|(n, part)| if n % 2 == 0 { part.to_owned() } else { format!("\"{}\"", STANDARD.encode(part)) }).collect()
}
