//! Released commands keep their exit codes and JSON fields, and the nodes that serve them keep their metrics.
//!
//! `session.txt` holds shell commands, in which `drover` implies `--json`. Below each are its exit code and the paths
//! and types of its fields. A command after `$` runs once. One after `~` repeats until it shows them all, because it
//! waits for the cluster. One after `>` never ends, so only its first line counts.

use std::process::Stdio;

use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary, http_get_with};
use drover_testkit::etcd::ReferenceEtcd;
use drover_testkit::valkey::ReferenceValkey;
use drover_testkit::wait::wait_until;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::{LAST_RELEASE, check_kept, interface_lines, interface_text, port_variables};
use crate::port::{wait_all_serving, with_all_ports};
use crate::registered::all_can_move;

/// Lists the path of each value, with and without its type.
fn fields(path: &str, value: &Value) -> Vec<String> {
    let mut facts = match value {
        Value::Null => Vec::new(),
        Value::Bool(_) => vec![format!("{path}:bool")],
        Value::Number(_) => vec![format!("{path}:number")],
        Value::String(_) => vec![format!("{path}:string")],
        Value::Array(items) => {
            items.iter().chain([&Value::Null]).flat_map(|it| fields(&format!("{path}[]"), it)).collect()
        }
        Value::Object(map) => map.iter().flat_map(|(name, it)| fields(&format!("{path}.{name}"), it)).collect(),
    };
    facts.push(path.to_owned());
    facts
}

/// Runs one command of the session, and checks the facts below it.
async fn run(cluster: &Cluster, variables: &[(&str, String)], step: &str) -> Result<(), String> {
    let (line, released) = step.split_once('\n').unwrap();
    let binary = drover_binary().unwrap().canonicalize().unwrap();
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!(r#"drover() {{ exec "$0" --json --timeout 1m "$@"; }}; {}"#, &line[2..])).arg(binary);
    shell.env("DROVER_ENDPOINTS", cluster.endpoints().join(","));
    shell.envs(cluster.certs_dir().map(|dir| ("DROVER_CERTS_DIR", dir))).envs(variables.iter().cloned());
    shell.current_dir(cluster.dir()).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = shell.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut facts = Vec::new();
    let is_endless = line.starts_with('>');
    while let Some(text) = lines.next_line().await.unwrap() {
        facts.extend(fields("", &serde_json::from_str(&text).unwrap_or_else(|_| panic!("{line}: {text}"))));
        if is_endless {
            child.kill().await.unwrap();
            break;
        }
    }
    facts.extend(child.wait().await.unwrap().code().map(|code| format!("exit={code}")));
    let released: Vec<_> = released.split_whitespace().map(str::to_owned).collect();
    eprintln!("{line}\n  {}", facts.join(" "));
    check_kept(LAST_RELEASE, &released, &facts).map_err(|error| format!("{line}: {error}"))
}

/// Describes a scrape: the type of each metric, and the names of its labels.
fn metrics(scrape: &str) -> impl Iterator<Item = String> {
    scrape.lines().filter_map(|line| match line.strip_prefix("# ") {
        Some(comment) => comment.strip_prefix("TYPE ").map(str::to_owned),
        None => Some(line.rsplit_once('}')?.0.split('"').step_by(2).collect::<String>().replace('=', "") + "}"),
    })
}

async fn run_all(cluster: &Cluster, variables: &[(&str, String)], steps: &str) {
    for step in steps.split("\n\n") {
        let attempt = async || run(cluster, variables, step).await;
        let result = match step.starts_with('~') {
            true => wait_until("the released output", TIMEOUT, attempt).await.map_err(|error| error.to_string()),
            false => attempt().await,
        };
        result.unwrap_or_else(|error| panic!("{error}"));
    }
}

async fn assert_metrics_are_kept(cluster: &Cluster, file: &str) {
    let kept = interface_lines(file);
    // Some series appear only with their first event, or only on a leader.
    let scraped = wait_until("the released metrics", TIMEOUT, async || {
        let mut current = Vec::new();
        for node in cluster.nodes() {
            let scrape = http_get_with(&cluster.dialer(), &node.admin_address(), "/metrics").await;
            current.extend(metrics(&scrape.map_err(|error| error.to_string())?.body));
        }
        check_kept(LAST_RELEASE, &kept, &current).map(|()| current)
    });
    eprintln!("{file}: {:?}", std::collections::BTreeSet::from_iter(scraped.await.unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn released_exit_codes_json_fields_and_metrics_still_exist() {
    let cluster = Cluster::builder().data_groups(2).with_tls().start().await.unwrap();
    all_can_move(&cluster.client().await.unwrap()).await;
    let session = interface_text("session.txt");
    let (online, offline) = session.split_once("\n\n# The nodes are stopped.\n\n").unwrap();
    run_all(&cluster, &[], online).await;
    assert_metrics_are_kept(&cluster, "metrics.txt").await;
    cluster.kill_all().unwrap();
    run_all(&cluster, &[], offline).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_released_commands_and_metrics_of_the_ports_still_exist() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("slow.threshold_ms", 1);
    let cluster = with_all_ports(builder).start().await.unwrap();
    let (etcd, redis) = tokio::try_join!(ReferenceEtcd::start(&[]), ReferenceValkey::start(&[])).unwrap();
    wait_all_serving(&cluster).await;
    let mut variables = vec![("OTHER_ETCD", etcd.address()), ("OTHER_REDIS", redis.address())];
    // The clients of later releases need TLS.
    variables.extend(port_variables("0.4", &cluster));
    run_all(&cluster, &variables, &interface_text("ports-session.txt")).await;
    assert_metrics_are_kept(&cluster, "ports-metrics.txt").await;
}
