//! What the Helm chart renders and refuses.

use std::process::Command;

use drover_config::PORTS;
use serde_json::{Value, json};

use super::{documents, in_checkout, items, read, run, strings, text, try_run, yaml};
use crate::programs::script;

pub const NAMESPACE: &str = "shop";

fn template() -> Command {
    let mut helm = Command::new("helm");
    helm.args(["template", "--kubeconfig=/dev/null", "--namespace", NAMESPACE, "drover"])
        .arg(in_checkout("deploy/helm"));
    helm
}

/// The chart's objects with every option on, and with the values in `set`.
pub fn with_everything(set: &str) -> Vec<Value> {
    documents(&run(template().args(["--set", set, "--values"]).arg(script("helm-values.yaml"))))
}

pub fn spec<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    &objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name).expect(name)["spec"]
}

#[test]
fn the_manifest_is_up_to_date() {
    let generated = run(&mut Command::new(in_checkout("scripts/manifest")));
    assert!(generated == read(in_checkout("deploy/kubernetes.yaml")), "run: scripts/manifest >deploy/kubernetes.yaml");
    assert_eq!(yaml("deploy/helm/Chart.yaml")[0]["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn the_values_of_release_0_5_still_give_its_objects() {
    let values = ["values.yaml", "helm-values.yaml"].map(|name| format!("--values=release-0.5/{name}"));
    let objects = documents(&run(template().args(values)));
    for released in read("release-0.5/helm-objects.txt").lines() {
        let (kind, name) = released.split_once(' ').unwrap();
        assert!(
            objects.iter().any(|object| object["kind"] == kind && object["metadata"]["name"] == name),
            "{released}"
        );
    }
}

#[test]
fn every_way_to_deploy_offers_every_port() {
    for port in PORTS {
        let (name, number, variable) = (port.name, port.usual_port, port.name.to_uppercase());
        for (file, line) in [
            ("deploy/helm/values.yaml", format!("{name}: {{enabled: false, port: {number}}}")),
            ("deploy/compose.yaml", format!("DROVER_{variable}_LISTEN: 0.0.0.0:{number}")),
            ("deploy/systemd/drover.default", format!("DROVER_{variable}_LISTEN=0.0.0.0:{number}")),
            ("deploy/Containerfile", format!(" {number}")),
            ("docs/operating/load-balancer.md", format!("listen {name}\n    bind :{number}")),
        ] {
            assert!(read(in_checkout(file)).contains(&line), "{file} lacks `{line}`");
        }
    }
}

#[test]
fn the_operators_get_every_name_and_the_alerts_as_they_are() {
    let objects = with_everything(&format!("clusterId={}", "a".repeat(32)));
    assert!(objects.iter().all(|object| object["kind"] != "Job"), "a known cluster is never founded again");
    assert_eq!(*spec(&objects, "PrometheusRule", "drover"), yaml("deploy/monitoring/alerts.yaml")[0]);

    let certificate = spec(&objects, "Certificate", "drover-node");
    assert_eq!(certificate["ipAddresses"], json!(["127.0.0.1", "192.0.2.200", "2001:db8::1"]));
    let scrape = items(&spec(&objects, "PodMonitor", "drover")["podMetricsEndpoints"]).next().unwrap();
    let others = ["*.drover.shop.svc", "*.db.example", "aws.example", text(&scrape["tlsConfig"]["serverName"])];
    let services =
        PORTS.iter().flat_map(|port| ["", ".shop.svc"].map(|domain| format!("drover-{}{domain}", port.name)));
    for name in services.chain(others.map(str::to_owned)) {
        assert!(strings(&certificate["dnsNames"]).contains(&name), "{name}");
    }
}

#[test]
fn mistaken_values_are_refused_by_name() {
    for (set, words) in [
        ("replicaCount=5", "replicaCount"),
        ("replicas=2", "/replicas"),
        ("image.repository=example/drover:1", "/image/repository"),
        ("ports.reddis.enabled=true", "reddis"),
        ("ports.redis.enabled=no", "/ports/redis/enabled"),
        ("ports.redis.advertise=db.example:6379", "/ports/redis/advertise"),
        ("ports.aws.hosts={https://db.example}", "/ports/aws/hosts"),
        ("ports.aws.enabled=true,ports.aws.port=7401", "which the admin port uses"),
        ("settings.redis.listen=0.0.0.0:6379", "the chart manages settings.redis.listen"),
        ("storage.size=50", "/storage/size"),
        ("resources.limits.memory=2000m", "/resources/limits/memory"),
        ("backup.enabled=true", "either backup.repository or backup.claim"),
        ("backup.enabled=true,backup.repository=s3://backups", "needs credentials"),
        ("backup.repository=/var/backups", "/backup/repository"),
        ("backup.extraArgs={--with-tokens}", "needs encryption"),
        ("backup.every=1h 30m", "/backup/every"),
    ] {
        let error = try_run(template().args(["--set", set])).expect_err(set);
        assert!(error.split_once("Error:").unwrap().1.contains(words), "{error}");
    }
}
