//! What the Helm chart renders and refuses.

use std::fs;
use std::path::Path;
use std::process::Command;

use drover_config::PORTS;
use serde_json::{Value, json};

use super::{documents, in_checkout, items, read, run, strings, text, try_run, yaml};
use crate::compat::{LAST_RELEASE, interface};
use crate::programs::script;

pub const NAMESPACE: &str = "shop";

/// Renders the chart with the Job that founds the cluster, as `helm install` does.
fn template() -> Command {
    let mut helm = template_of(&in_checkout("deploy/helm"));
    helm.arg("--set=init.always=true");
    helm
}

fn template_of(chart: &Path) -> Command {
    let mut helm = Command::new("helm");
    helm.args(["template", "--kubeconfig=/dev/null", "--namespace", NAMESPACE, "drover"]).arg(chart);
    helm
}

/// The objects of an installation with the default values.
pub fn with_defaults() -> Vec<Value> {
    documents(&run(&mut template()))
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
fn the_values_of_the_last_release_still_give_its_objects() {
    let mut helm = template();
    helm.args(["values", "helm-values"].map(|name| format!("--values=release-{LAST_RELEASE}/{name}.yaml")));
    let objects = documents(&run(helm.arg("--values").arg(interface("helm-platform.yaml"))));
    for released in read(interface("helm-objects.txt")).lines() {
        let (kind, name) = released.split_once(' ').unwrap();
        assert!(
            objects.iter().any(|object| object["kind"] == kind && object["metadata"]["name"] == name),
            "{released}"
        );
    }
}

/// `helm upgrade --reuse-values` renders the new templates with the old chart's defaults.
#[test]
fn the_defaults_of_the_last_release_give_the_same_objects() {
    let dir = tempfile::tempdir().unwrap();
    run(Command::new("cp").arg("-RLT").arg(in_checkout("deploy/helm")).arg(dir.path()));
    fs::copy(format!("release-{LAST_RELEASE}/values.yaml"), dir.path().join("values.yaml")).unwrap();
    let released = format!("--values=release-{LAST_RELEASE}/helm-values.yaml");
    for values in [
        released.as_str(),
        "--set=networkPolicy.enabled=true,serviceAccount.create=true,standby.enabled=true,standby.claim=a",
    ] {
        let reused = run(template_of(dir.path()).args([values, "--set=init.always=true"]));
        assert_eq!(reused, run(template().arg(values)), "{values}");
    }
}

#[test]
fn a_platforms_values_reach_every_object_and_pod() {
    let values = ["helm-values.yaml", "helm-platform.yaml"].map(|name| format!("--values=programs/{name}"));
    let objects = documents(&run(template().args(values)));
    assert!(objects.iter().all(|object| object["metadata"]["labels"]["team"] == "data"));
    for (kind, name, account) in [
        ("StatefulSet", "drover", "drover"),
        ("Job", "drover-init", "drover"),
        ("Deployment", "drover-backup", "default"),
    ] {
        let pod = &spec(&objects, kind, name)["template"];
        assert_eq!(pod["metadata"]["labels"], json!({"app.kubernetes.io/name": name, "team": "data", "tier": "1"}));
        let pod = &pod["spec"];
        let container = &pod["containers"][0];
        assert_eq!([text(&pod["serviceAccountName"]), text(&pod["priorityClassName"])], [account, "databases"]);
        assert_eq!(pod["securityContext"]["fsGroup"], 1_000_680_000);
        assert_eq!(container["securityContext"]["runAsNonRoot"], true);
        assert_eq!(container["imagePullPolicy"], "Always");
        assert_eq!(items(&container["env"]).any(|variable| variable["name"] == "TZ"), kind != "Job");
        assert_eq!(pod["volumes"].to_string().contains("drover-root"), kind == "Job");
    }
    let names = &spec(&objects, "Certificate", "drover-node")["dnsNames"];
    assert!(items(names).any(|name| name == "drover-redis.shop.svc.corp.example"));
    let ports = |rule: &Value| items(&rule["ports"]).map(|port| port["port"].clone()).collect::<Value>();
    let admitted: Value = items(&spec(&objects, "NetworkPolicy", "drover")["ingress"]).map(ports).collect();
    assert_eq!(admitted, json!([[7400, 7401], [7400, 8000, 2379, 6380, 9000], [7401]]));
}

#[test]
fn a_parent_chart_names_the_cluster_admits_no_client_and_leaves_the_user_to_the_platform() {
    let dir = tempfile::tempdir().unwrap();
    let chart = "{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: drover, version: '*', \
        condition: drover.enabled}]}";
    let values = "{global: {region: eu}, drover: {enabled: true, nameOverride: db, \
        podSecurityContext: {runAsUser: ''}, networkPolicy: {enabled: true, clients: []}}}";
    fs::write(dir.path().join("Chart.yaml"), chart).unwrap();
    fs::write(dir.path().join("values.yaml"), values).unwrap();
    fs::create_dir(dir.path().join("charts")).unwrap();
    run(Command::new("cp").arg("-RL").arg(in_checkout("deploy/helm")).arg(dir.path().join("charts/drover")));
    let objects = documents(&run(&mut template_of(dir.path())));
    let context = &spec(&objects, "StatefulSet", "drover-db")["template"]["spec"]["securityContext"];
    assert_eq!(["runAsUser", "runAsGroup", "fsGroup"].map(|field| context.get(field)), [None; 3]);
    assert_eq!(context["runAsNonRoot"], true);
    assert_eq!(items(&spec(&objects, "NetworkPolicy", "drover-db")["ingress"]).count(), 1);
}

#[test]
fn every_pod_uses_the_global_registry_the_pull_secrets_and_the_existing_secrets() {
    let secrets = ["trust", "node", "root", "clusterKey", "backup", "monitor", "public", "identity"];
    let objects = with_everything(&format!(
        "global.imageRegistry=mirror.example:5000,global.imagePullSecrets={{global}},global.team.name=data,\
         imagePullSecrets[0].name=own,imagePullSecrets[1]=registry,initContainers[0].name=prepare,\
         terminationGracePeriodSeconds=600,standby.enabled=true,standby.claim=theirs,{}",
        secrets.map(|key| format!("existingSecrets.{key}=my-{}", key.to_lowercase())).join(",")
    ));
    let pods = objects.iter().filter_map(|object| object.pointer("/spec/template/spec"));
    assert_eq!(pods.clone().count(), 4);
    for pod in pods {
        assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry"}, {"name": "own"}, {"name": "global"}]));
        assert!(text(&pod["containers"][0]["image"]).starts_with("mirror.example:5000/drover:"));
        let mut sources = items(&pod["volumes"][0]["projected"]["sources"]);
        assert!(sources.all(|source| text(&source["secret"]["name"]).starts_with("my-")), "{pod}");
    }
    let all = json!(objects).to_string();
    assert!(secrets.iter().all(|key| all.contains(&format!("my-{}", key.to_lowercase()))));
    assert!(objects.iter().all(|object| object["kind"] != "Certificate"), "cert-manager would overwrite the Secrets");
    let node = &spec(&objects, "StatefulSet", "drover")["template"]["spec"];
    assert_eq!(node["initContainers"], json!([{"name": "prepare"}]));
    assert_eq!(node["terminationGracePeriodSeconds"], 600);

    let without_registry =
        run(template().arg("--set=global.imageRegistry=mirror.example,image.repository=team/drover"));
    assert!(without_registry.contains("image: mirror.example/team/drover:"));
}

#[test]
fn the_workers_of_a_backup_or_restore_run_as_an_indexed_job() {
    let job = |set: &str| {
        let objects =
            with_everything(&format!("networkPolicy.enabled=true,monitoring.scrape=false,workers.name=a,{set}"));
        assert!(spec(&objects, "NetworkPolicy", "drover")["podSelector"].to_string().contains("drover-workers"));
        objects.into_iter().find(|object| object["spec"]["completionMode"] == "Indexed").unwrap()
    };
    let backup = job("workers.run=backup,workers.count=3");
    assert!(backup["spec"]["completions"] == 3 && backup["spec"]["parallelism"] == 3);
    let pod = &backup["spec"]["template"]["spec"];
    let args = strings(&pod["containers"][0]["args"]).join(" ");
    let expected = "backup create /var/backups/drover --share=a --worker=$(JOB_COMPLETION_INDEX) --workers=3 \
        --label=drover --recipient=age1";
    assert!(args.starts_with(expected), "{args}");
    assert!(!pod["volumes"].to_string().contains("drover-root"));

    let restore = job("workers.run=restore,workers.extraArgs={--with-settings},existingSecrets.identity=key");
    let pod = &restore["spec"]["template"]["spec"];
    assert_eq!(
        strings(&pod["containers"][0]["args"]).join(" "),
        "restore /var/backups/drover --share=a --worker=$(JOB_COMPLETION_INDEX) --workers=4 \
         --identity=/etc/drover/certs/identity --with-settings"
    );
    assert!(pod["volumes"].to_string().contains("drover-root"));
    assert_ne!(backup["metadata"]["name"], restore["metadata"]["name"], "a Job is immutable");
}

#[test]
fn a_rendering_without_a_cluster_founds_none() {
    for flags in [&[][..], &["--is-upgrade"]] {
        let objects = documents(&run(template_of(&in_checkout("deploy/helm")).args(flags)));
        assert!(objects.iter().all(|object| object["kind"] != "Job"), "{flags:?}");
    }
}

#[test]
fn each_node_needs_its_own_machine_whatever_else_the_affinity_says() {
    let field = "requiredDuringSchedulingIgnoredDuringExecution";
    let required = |set: &str| {
        let objects = with_everything(set);
        spec(&objects, "StatefulSet", "drover")["template"]["spec"]["affinity"]["podAntiAffinity"][field].clone()
    };
    let nodes = json!({"matchLabels": {"app.kubernetes.io/name": "drover"}});
    let apart = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": nodes});
    assert_eq!(required("replicas=3"), json!([apart]));
    let with_own = required(&format!("affinity.podAntiAffinity.{field}[0].topologyKey=rack"));
    assert_eq!(with_own, json!([{"topologyKey": "rack"}, apart]));
    assert_eq!(required("antiAffinity=preferred"), Value::Null);
}

#[test]
fn recovery_pods_are_placed_as_the_nodes_are() {
    let own = "replicas=3,zones.spread=true,affinity.nodeAffinity.pool=drover,topologySpreadConstraints[0].topologyKey=rack,\
        topologySpreadConstraints[0].labelSelector.matchLabels.app\\.kubernetes\\.io/name=drover,recovery.enabled=true";
    let objects = with_everything(&format!("{own},recovery.survivors={{0,1,2}}"));
    let node = &spec(&objects, "StatefulSet", "drover")["template"]["spec"];
    let pod = spec(&objects, "Pod", "drover-recovery-0");
    for field in ["affinity", "topologySpreadConstraints"] {
        let expected = node[field].to_string().replace(r#"name":"drover""#, r#"name":"drover-recovery""#);
        assert!(expected.contains("drover-recovery"));
        assert_eq!(pod[field].to_string(), expected);
    }
    // The volumes of some survivors may share a zone.
    let objects = with_everything(&format!("{own},recovery.survivors={{0,1}}"));
    let rules = items(&spec(&objects, "Pod", "drover-recovery-0")["topologySpreadConstraints"]);
    assert_eq!(Vec::from_iter(rules.map(|rule| text(&rule["whenUnsatisfiable"]))), ["ScheduleAnyway"; 2]);
}

#[test]
fn new_nodes_can_join_a_survivor_that_is_not_among_the_first_three() {
    let objects = with_everything("recovery.survivors={1,4}");
    let args = strings(&spec(&objects, "StatefulSet", "drover")["template"]["spec"]["containers"][0]["args"]);
    let seeds = [0, 1, 2, 4].map(|n| format!("drover-{n}.drover.$(NAMESPACE).svc:7400"));
    assert!(args.contains(&format!("--join={}", seeds.join(","))), "{args:?}");
}

#[test]
fn every_way_to_deploy_offers_every_port() {
    for port in PORTS {
        let name = port.name;
        let number = port.usual_port;
        let variable = port.name.to_uppercase();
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
        ("image.pullPolicy=always", "/image/pullPolicy"),
        (r"podLabels.app\.kubernetes\.io/name=db", "remove it from podLabels"),
        ("extraEnv[0].name=POD", "the chart manages the variable POD"),
        ("fullnameOverride=db,monitoring.scrape=true", "the alerts find the nodes"),
        ("networkPolicy.enabled=true,monitoring.scrape=true", "would block Prometheus"),
        ("networkPolicy.enabled=true,backup.enabled=true,backup.repository=s3://backups", "would block backups"),
        ("storage.size=50", "/storage/size"),
        ("resources.limits.memory=2000m", "/resources/limits/memory"),
        ("backup.enabled=true", "either backup.repository or backup.claim"),
        ("backup.enabled=true,backup.repository=s3://backups", "needs credentials"),
        ("backup.repository=/var/backups", "/backup/repository"),
        ("backup.extraArgs={--with-tokens}", "needs encryption"),
        ("backup.every=1h 30m", "/backup/every"),
        ("workers.run=verify", "/workers/run"),
        ("workers.run=backup,backup.claim=a", "set workers.name"),
        ("workers.run=restore,workers.name=a", "either backup.repository or backup.claim"),
        ("workers.run=restore,workers.name=a,backup.repository=s3://backups", "the workers need credentials"),
        ("standby.enabled=true", "either standby.repository or standby.claim"),
        ("standby.enabled=true,standby.claim=a,backup.enabled=true,backup.claim=a", "follow its own backups"),
        ("terminationGracePeriodSeconds=30", "raise terminationGracePeriodSeconds to 80"),
        ("existingSecrets.ca=mine", "'ca'"),
        ("tls.minVersion=1.1", "/tls/minVersion"),
    ] {
        let error = try_run(template().args(["--set", set])).expect_err(set);
        assert!(error.split_once("Error:").unwrap().1.contains(words), "{error}");
    }
}
