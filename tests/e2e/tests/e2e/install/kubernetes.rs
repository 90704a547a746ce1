//! Plays the kubelet and the StatefulSet controller for the Kubernetes manifest and the Helm chart.

use std::process::Command;

use drover_config::PORTS;
use drover_testkit::cluster::drover_binary;
use serde_json::Value;

use super::chart::{self, NAMESPACE};
use super::image::{self, Image};
use super::sandbox::{Host, Sandbox, wait_output, wait_success};
use super::{in_checkout, items, output, read, run, text, try_run, yaml};

/// What a pod would get with service links enabled.
const SERVICE_LINKS: [(&str, &str); 4] = [
    ("DROVER_CLIENT_SERVICE_HOST", "192.0.2.200"),
    ("DROVER_CLIENT_SERVICE_PORT_GRPC", "7400"),
    ("DROVER_CLIENT_PORT", "tcp://192.0.2.200:7400"),
    ("DROVER_CLIENT_PORT_7400_TCP_PROTO", "tcp"),
];

fn spec(kind: &str, name: &str) -> Value {
    chart::spec(&yaml("deploy/kubernetes.yaml"), kind, name).clone()
}

fn init_job() -> Value {
    chart::spec(&chart::with_defaults(), "Job", "drover-init").clone()
}

/// Runs the manual's commands that begin with `start`. Its `kubectl` stores each Secret as a directory, and runs `exec`
/// in `pod`.
fn follow_manual(sandbox: &Sandbox, start: &str, pod: Option<&Host<'_>>) {
    let page = read(in_checkout("docs/operating/kubernetes.md"));
    let commands = page.split("```").filter_map(|block| block.strip_prefix("sh\n")).find(|sh| sh.starts_with(start));
    let tools = r#"pod=("$@"); drover() { "$0" "$@"; }
        kubectl() {
            if [ $1 = exec ]; then "${pod[@]}" "${@:4}" --timeout=1m; return; fi
            mkdir $4; for file in "${@:5}"; do IFS== read -r _ key path <<<$file; cat $path >$4/$key; done
        }"#;
    let script = format!("{tools}\n{}", commands.unwrap().replace("ns=default", &format!("ns={NAMESPACE}")));
    // cert-manager adds a `ca.crt` that no pod may use.
    let script = script + "echo shared root | tee drover-node/ca.crt drover-root/ca.crt";
    let mut bash = Command::new("bash");
    bash.args(["-ec", &script]).arg(drover_binary().unwrap()).current_dir(sandbox.dir());
    if let Some(exec) = pod.map(|pod| pod.command(&[""; 0])) {
        bash.arg(exec.get_program()).args(exec.get_args());
        bash.envs(exec.get_envs().filter_map(|(name, value)| Some((name, value?))));
    }
    run(&mut bash);
}

/// Creates a pod of a workload, and returns it with its command line.
fn pod<'a>(sandbox: &'a Sandbox, image: &Image, workload: &Value, name: &str) -> (Host<'a>, Vec<String>) {
    let spec = &workload["template"]["spec"];
    let container = &spec["containers"][0];
    let user = u32::try_from(spec["securityContext"]["runAsUser"].as_u64().unwrap()).unwrap();
    let domain = workload["serviceName"].as_str().map(|service| format!(".{service}.{NAMESPACE}.svc"));
    let mount =
        |name: &Value| items(&container["volumeMounts"]).find(|mount| mount["name"] == *name)?["mountPath"].as_str();
    let volume = mount(&"data".into());
    let mut host = sandbox.host(&format!("{name}{}", domain.unwrap_or_default()), user, volume);
    for volume in items(&spec["volumes"]).filter(|volume| volume["persistentVolumeClaim"].is_null()) {
        assert_eq!(volume["projected"]["defaultMode"], 0o440);
        let files = items(&volume["projected"]["sources"]).flat_map(|source| {
            let secret = sandbox.dir().join(text(&source["secret"]["name"]));
            items(&source["secret"]["items"])
                .map(move |item| (secret.join(text(&item["key"])), text(&item["path"]).to_owned()))
                .filter(move |(file, _)| source["secret"]["optional"] != true || file.exists())
        });
        host.mount_files(mount(&volume["name"]).unwrap(), spec["securityContext"]["fsGroup"].as_u64().unwrap(), files);
    }
    host.env.extend(SERVICE_LINKS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    for variable in items(&container["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            None => text(&variable["value"]),
            Some("metadata.name" | "metadata.labels['topology.kubernetes.io/zone']") => name,
            Some("metadata.namespace") => NAMESPACE,
            Some(other) => panic!("this test cannot provide {other}"),
        };
        host.env.push((text(&variable["name"]).to_owned(), expand(&host.env, value)));
    }
    let args: Vec<String> = items(&container["args"]).map(|arg| expand(&host.env, text(arg))).collect();
    (host, image.argv(&args))
}

fn expand(variables: &[(String, String)], text: &str) -> String {
    variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value))
}

fn probe(pod: &Host<'_>, set: &Value, kind: &str) -> Command {
    let container = &set["template"]["spec"]["containers"][0];
    let get = &container[kind]["httpGet"];
    let port = items(&container["ports"]).find(|port| port["name"] == get["port"]).unwrap();
    pod.http_probe(&pod.address, port["containerPort"].as_u64().unwrap(), text(&get["path"]))
}

/// Whether the output of `drover group list --json` has three active replicas in every group.
fn is_replicated(list: &str) -> bool {
    let list: Value = serde_json::from_str(list).unwrap();
    let active = |group: &Value| items(&group["replicas"]).filter(|replica| replica["state"] == "active").count();
    items(&list["groups"]).map(active).min() == Some(3)
}

#[test]
fn the_objects_select_the_nodes_and_let_them_meet_before_they_are_ready() {
    let set = spec("StatefulSet", "drover");
    let job = init_job();
    let peers = spec("Service", text(&set["serviceName"]));
    let clients = spec("Service", "drover-client");
    let budget = spec("PodDisruptionBudget", "drover");
    let labels = [&set["selector"]["matchLabels"], &budget["selector"]["matchLabels"]];
    for selector in labels.into_iter().chain([&peers["selector"], &clients["selector"]]) {
        assert_eq!(*selector, set["template"]["metadata"]["labels"]);
        assert_ne!(*selector, job["template"]["metadata"]["labels"]);
    }
    assert_eq!(budget["maxUnavailable"], 1);
    assert_eq!(set["podManagementPolicy"], "Parallel");
    assert_eq!(peers["clusterIP"], "None");
    assert_eq!(peers["publishNotReadyAddresses"], true);
    let [node, init] = [&set, &job].map(|workload| &workload["template"]["spec"]["containers"][0]);
    assert_eq!([text(&node["image"]), text(&init["image"])], [image::NAME; 2]);
    let paths = ["startupProbe", "readinessProbe"].map(|kind| text(&node[kind]["httpGet"]["path"]));
    assert_eq!(paths, ["/readyz", "/readyz/traffic"]);
    assert_eq!(node["volumeMounts"][0]["name"], set["volumeClaimTemplates"][0]["metadata"]["name"]);
    for port in items(&peers["ports"]).chain(items(&clients["ports"])) {
        assert!(items(&node["ports"]).any(|own| own["name"] == port["name"] && own["containerPort"] == port["port"]));
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
#[ignore = "deep tier"]
async fn the_stateful_set_starts_and_serves_through_a_rolling_update_to_the_chart_as_root() {
    let sandbox = Sandbox::new();
    let image = Image::build(&sandbox);
    follow_manual(&sandbox, "ns=", None);
    let set = spec("StatefulSet", "drover");
    assert_eq!(set["template"]["spec"]["securityContext"]["runAsUser"], image.user);
    let start = |set: &Value, ordinal: usize| {
        let (mut host, argv) = pod(&sandbox, &image, set, &format!("drover-{ordinal}"));
        host.start(&argv);
        host
    };
    let mut pods: Vec<Host<'_>> = (0..set["replicas"].as_u64().unwrap() as usize).map(|n| start(&set, n)).collect();
    for pod in &pods {
        wait_success(probe(pod, &set, "livenessProbe")).await;
        try_run(&mut probe(pod, &set, "readinessProbe")).expect_err("a node without a cluster is not ready");
    }
    let (job, init) = pod(&sandbox, &image, &init_job(), "drover-init");
    let founded = run(&mut pods[0].command(&["drover", "init", "--timeout=2m"]));
    let cluster = founded.strip_prefix("founded cluster ").unwrap().trim();
    let mut plaintext = pods[0].command(&["drover", "status"]);
    assert!(try_run(plaintext.env_remove("DROVER_CERTS_DIR")).unwrap_err().contains("requires TLS"));
    wait_output(pods[0].command(&["drover", "group", "list", "--json"]), is_replicated).await;

    let objects = chart::with_everything(&format!("replicas=3,clusterId={cluster}"));
    for ordinal in (0..pods.len()).rev() {
        pods.remove(ordinal).stop();
        pods[0].drover(&format!("kv put without-{ordinal} written"));
        pods.insert(ordinal, start(chart::spec(&objects, "StatefulSet", "drover"), ordinal));
        wait_success(probe(&pods[ordinal], &set, "startupProbe")).await;
        wait_success(probe(&pods[ordinal], &set, "readinessProbe")).await;
    }
    for (ordinal, pod) in pods.iter().enumerate() {
        assert_eq!(pod.drover(&format!("kv get without-{ordinal}")), "written");
    }
    assert!(run(&mut job.command(&init)).contains("already exists"));
    wait_output(pods[0].command(&["drover", "status"]), |status| status.contains("(zone drover-2)")).await;

    follow_manual(&sandbox, "admin()", Some(&pods[0]));
    use_services(&sandbox, &objects, &job, &pods[1]).await;
    let (mut backup, argv) = pod(&sandbox, &image, chart::spec(&objects, "Deployment", "drover-backup"), "backup");
    backup.start(&argv);
    wait_output(backup.command(&["drover", "backup", "list", &argv[3]]), |list| list.contains("complete")).await;
    backup.stop();
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
#[ignore = "deep tier"]
async fn the_pods_run_as_any_user_without_roots_key_and_with_a_revocation_list_as_root() {
    let sandbox = Sandbox::new();
    let image = Image::build(&sandbox);
    follow_manual(&sandbox, "ns=", None);
    let certs = sandbox.dir().join("certs");
    let objects = chart::with_everything("replicas=3,podSecurityContext.runAsUser=54321,tls.mountRoot=false");
    let start = |ordinal: usize| {
        let set = chart::spec(&objects, "StatefulSet", "drover");
        let (mut host, argv) = pod(&sandbox, &image, set, &format!("drover-{ordinal}"));
        host.start(&argv);
        host
    };
    let mut pods: Vec<Host<'_>> = (0..3).map(start).collect();
    let (job, init) = pod(&sandbox, &image, chart::spec(&objects, "Job", "drover-init"), "drover-init");
    wait_success(job.command(&init)).await;
    wait_output(pods[0].command(&["drover", "group", "list", "--json", "--user=node"]), is_replicated).await;
    assert!(try_run(&mut pods[0].command(&["drover", "health"])).unwrap_err().contains("client.root.crt"));

    drover_ca::Authority::new(&certs, None).revoke(&[certs.join("client.root.crt")]).unwrap();
    std::fs::copy(certs.join("ca.crl"), sandbox.dir().join("drover-trust/ca.crl")).unwrap();
    pods.remove(0).stop();
    let node = start(0);
    wait_output(node.command(&["drover", "health", "--user=node"]), |health| health.contains("ca.crl differs")).await;
    assert!(try_run(&mut job.command(&init)).unwrap_err().contains("has been revoked"));
}

/// Reaches `node` under the name of each Service, and as Prometheus would.
async fn use_services(sandbox: &Sandbox, objects: &[Value], client: &Host<'_>, node: &Host<'_>) {
    let secret = |at: &Value| sandbox.dir().join(text(&at["name"])).join(text(&at["key"]));
    let scrape = &chart::spec(objects, "PodMonitor", "drover")["podMetricsEndpoints"][0];
    let ca = secret(&scrape["tlsConfig"]["ca"]["secret"]);
    let token = read(secret(&scrape["authorization"]["credentials"]));
    let route = format!("::{}:", node.address);
    let curl = |url: String| client.curl(&["--cacert", ca.to_str().unwrap(), "--connect-to", &route, &url]);
    let mut metrics = curl(format!("https://{}:7401/metrics", text(&scrape["tlsConfig"]["serverName"])));
    assert!(run(metrics.args(["--oauth2-bearer", token.trim()])).contains("drover_build_info"));
    for port in PORTS {
        wait_success(client.http_probe(&node.address, 7401, &format!("/readyz/{}", port.name))).await;
        let service = format!("drover-{}", port.name);
        let number = &chart::spec(objects, "Service", &service)["ports"][0]["port"];
        // Not every port speaks HTTP, so only the handshake counts.
        let mut connect = curl(format!("https://{service}.{NAMESPACE}.svc:{number}"));
        let log = String::from_utf8(output(connect.arg("--verbose")).stderr).unwrap();
        assert!(log.contains("> GET / HTTP"), "{log}");
    }
}
