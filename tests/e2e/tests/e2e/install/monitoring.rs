//! The alert rules and the dashboard.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::process::Command;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_types::{GroupId, NodeId, Reason};
use serde_json::{Value, json};

use super::{in_checkout, items, output, read, run, text, yaml};
use crate::cli::Cli;

/// The label names of each metric.
type Exported<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

/// The families that exist only once applications use the cluster. `application_alerts.rs` checks their queries.
const OF_APPLICATIONS: [&str; 5] =
    ["drover_queue_", "drover_token_", "drover_backup_", "drover_keyspace_quota_", "drover_protocol_errors_"];

pub fn alerts() -> Vec<Value> {
    items(&yaml("deploy/monitoring/alerts.yaml")[0]["groups"])
        .flat_map(|group| items(&group["rules"]))
        .cloned()
        .collect()
}

fn dashboard() -> Value {
    serde_json::from_str(&read(in_checkout("deploy/monitoring/dashboard.json"))).unwrap()
}

fn targets() -> Vec<Value> {
    items(&dashboard()["panels"]).flat_map(|panel| items(&panel["targets"])).cloned().collect()
}

/// Every shipped query, with the text that shows its labels.
fn queries() -> Vec<(String, String)> {
    let pair = |query: &Value, template: &Value| (text(query).to_owned(), template.to_string());
    let mut all: Vec<_> = alerts().iter().map(|rule| pair(&rule["expr"], &rule["annotations"])).collect();
    all.extend(targets().iter().map(|target| pair(&target["expr"], &target["legendFormat"])));
    let dashboard = dashboard();
    let variables = items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query");
    all.extend(variables.map(|variable| pair(&variable["query"], &Value::Null)));
    all
}

/// The metric and label names in a query or a sample: all words but strings, numbers, functions and keywords.
fn names(query: &str) -> impl Iterator<Item = &str> {
    let is_boundary = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let words = query.split('"').step_by(2).flat_map(move |code| code.split_inclusive(is_boundary));
    words.filter(|word| !word.ends_with('(')).map(move |word| word.trim_end_matches(is_boundary)).filter(|word| {
        word.starts_with(char::is_lowercase)
            && !["sum", "min", "max", "by", "on", "and", "or", "unless", "bool", "group_left"].contains(word)
    })
}

fn exported(scrape: &str) -> Exported<'_> {
    // Prometheus adds one metric and two labels.
    let samples = scrape.lines().filter(|line| !line.starts_with('#')).chain(["up"]);
    samples.map(names).map(|mut names| (names.next().unwrap(), names.chain(["job", "instance"]).collect())).collect()
}

/// The names that are neither a metric nor a label of one of the query's metrics.
fn unknown<'a>(query: &'a str, template: &'a str, exported: &Exported<'_>) -> Vec<&'a str> {
    let labels: BTreeSet<&str> = names(query).filter_map(|name| exported.get(name)).flatten().copied().collect();
    let shown = template.split("{{").skip(1).map(|rest| rest.split_once("}}").unwrap().0.trim());
    let shown = shown.filter(|shown| !shown.starts_with("$value"));
    let used = names(query).chain(shown.map(|label| label.trim_start_matches("$labels.")));
    used.filter(|name| !exported.contains_key(name) && !labels.contains(name)).collect()
}

fn needs_applications(query: &str) -> bool {
    OF_APPLICATIONS.iter().any(|family| query.contains(family))
}

pub fn assert_exports_application_metrics(scrape: &str) {
    for (query, template) in queries().iter().filter(|(query, _)| needs_applications(query)) {
        assert_eq!(unknown(query, template, &exported(scrape)), [""; 0], "{query}");
    }
}

#[test]
fn a_misspelled_metric_or_label_is_found() {
    let exported = exported("a_total{group=\"1\"} 3\nb{peer=\"2\"} 1\n");
    let query = "sum by (group, peer) (rate(a_total{job=\"x\", grop=\"1\"}[5m])) / c";
    assert_eq!(unknown(query, "{{ $labels.group }} {{node}}", &exported), ["peer", "grop", "c", "node"]);
}

#[test]
fn promtool_accepts_all_queries_and_every_alert_passes_its_test() {
    let promtool = |verb, file| run(Command::new("promtool").args([verb, "rules"]).arg(file));
    promtool("check", in_checkout("deploy/monitoring/alerts.yaml"));
    promtool("test", in_checkout("deploy/monitoring/alerts.test.yaml"));
    let tests = read(in_checkout("deploy/monitoring/alerts.test.yaml"));
    let manual = read(in_checkout("docs/operating/monitoring.md"));
    for rule in alerts() {
        let name = text(&rule["alert"]);
        assert!(tests.contains(name) && manual.contains(name), "{name} needs a test and a line in the manual");
    }

    let as_rule = |(n, target): (usize, &Value)| {
        let query = text(&target["expr"]).replace("$__rate_interval", "1m");
        json!({ "record": format!("panel_{n}"), "expr": query })
    };
    let rules: Vec<Value> = targets().iter().enumerate().map(as_rule).collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, json!({ "groups": [{ "name": "dashboard", "rules": rules }] }).to_string()).unwrap();
    promtool("check", file.path().to_owned());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_exports_every_metric_and_label_that_the_alerts_and_the_dashboard_use() {
    // Some series appear with their first event: a planner action, a feed, a failed request, a repair without a spare node.
    let mut cluster = Cluster::builder().with_tls().etcd().start_alone(Some("a")).await.unwrap();
    let cli = Cli::of(&cluster);
    cli.text("balance set interval 300ms").await;
    for zone in ["b", "c"] {
        cluster.add_node(Some(zone)).await.unwrap();
    }
    let client = cluster.client().await.unwrap();
    crate::elastic::converged(&client, "three replicas", |all| all.iter().all(|group| group.replicas.len() == 3)).await;
    assert_eq!(cli.run("feed read indexer --prefix files/ --drain --timeout 1m").await.code, 0);
    cluster.node(NodeId(3)).kill().unwrap();
    cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
    cli.text("balance set dead_after 1s --timeout 1m").await;
    assert_eq!(cli.run("kv get key --at 9999999999999.0 --timeout 1m").await.code, 4);
    let scrapes = eventually("a blocked repair", async || {
        let mut scrapes = Vec::new();
        for node in &cluster.nodes()[..2] {
            scrapes.push(crate::tls::metrics(&cluster, node).await.map_err(|error| error.to_string())?);
        }
        let from_leader = ["drover_planner_blocked{rule=\"repair\"}", "drover_migration_jobs{state=\"failed\"}"];
        let all = scrapes.concat();
        if from_leader.iter().all(|series| all.contains(series)) { Ok(scrapes) } else { Err(all) }
    })
    .await;

    let all = scrapes.concat();
    let exported = exported(&all);
    for (query, template) in queries().into_iter().filter(|(query, _)| !needs_applications(query)) {
        assert_eq!(unknown(&query, &template, &exported), [""; 0], "{query}");
        for reason in query.split("reason=~\"").skip(1).flat_map(|rest| rest.split('"').next().unwrap().split('|')) {
            assert!(Reason::ALL.iter().any(|known| known.as_str() == reason), "{reason}");
        }
    }

    let file = cluster.dir().join("metrics");
    fs::write(&file, &scrapes[0]).unwrap();
    let lint = output(Command::new("promtool").args(["check", "metrics"]).stdin(File::open(file).unwrap()));
    assert!(lint.status.success(), "{}", String::from_utf8_lossy(&lint.stderr));
}
