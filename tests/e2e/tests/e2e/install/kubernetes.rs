//! Plays the kubelet and the StatefulSet controller for the Kubernetes manifest.

use std::process::Command;

use drover_testkit::cluster::drover_binary;
use serde_json::Value;

use super::image::{self, Image};
use super::sandbox::{Host, Sandbox, wait_output, wait_success};
use super::{in_checkout, items, read, run, strings, text, try_run, yaml};

const NAMESPACE: &str = "shop";
/// What a pod would get with service links enabled.
const SERVICE_LINKS: [(&str, &str); 4] = [
    ("DROVER_CLIENT_SERVICE_HOST", "192.0.2.200"),
    ("DROVER_CLIENT_SERVICE_PORT_GRPC", "7400"),
    ("DROVER_CLIENT_PORT", "tcp://192.0.2.200:7400"),
    ("DROVER_CLIENT_PORT_7400_TCP_PROTO", "tcp"),
];

fn spec(kind: &str, name: &str) -> Value {
    let mut objects = yaml("deploy/kubernetes.yaml").into_iter();
    objects.find(|object| object["kind"] == kind && object["metadata"]["name"] == name).unwrap()["spec"].take()
}

/// Runs the manual's commands, with a `kubectl` that stores each Secret as a directory.
fn create_secrets(sandbox: &Sandbox) {
    let page = read(in_checkout("docs/operating/install.md"));
    let commands = page.split("```").find_map(|block| block.strip_prefix("sh\nns=default")).unwrap();
    let tools = r#"drover() { "$0" "$@"; }
        kubectl() { mkdir $4; for file in "${@:5}"; do IFS== read -r _ key path <<<$file; cp $path $4/$key; done; }"#;
    let script = format!("{tools}\nns={NAMESPACE}{commands}");
    // cert-manager adds a `ca.crt` that no pod may use.
    let script = script + "echo shared root | tee drover-node/ca.crt drover-root/ca.crt";
    run(Command::new("bash").args(["-ec", &script]).arg(drover_binary().unwrap()).current_dir(sandbox.dir()));
}

/// Creates a pod of a workload, and returns it with its command line.
fn pod<'a>(sandbox: &'a Sandbox, image: &Image, workload: &Value, name: &str) -> (Host<'a>, Vec<String>) {
    let spec = &workload["template"]["spec"];
    let container = &spec["containers"][0];
    assert_eq!(spec["securityContext"]["runAsUser"], image.user);
    let domain = workload["serviceName"].as_str().map(|service| format!(".{service}.{NAMESPACE}.svc"));
    let mount =
        |name: &Value| items(&container["volumeMounts"]).find(|mount| mount["name"] == *name)?["mountPath"].as_str();
    let volume = mount(&workload["volumeClaimTemplates"][0]["metadata"]["name"]);
    let mut host = sandbox.host(&format!("{name}{}", domain.unwrap_or_default()), image.user, volume);
    for volume in items(&spec["volumes"]) {
        assert_eq!(volume["projected"]["defaultMode"], 0o440);
        let files = items(&volume["projected"]["sources"]).flat_map(|source| {
            let secret = sandbox.dir().join(text(&source["secret"]["name"]));
            items(&source["secret"]["items"])
                .map(move |item| (secret.join(text(&item["key"])), text(&item["path"]).to_owned()))
        });
        host.mount_files(mount(&volume["name"]).unwrap(), spec["securityContext"]["fsGroup"].as_u64().unwrap(), files);
    }
    host.env.extend(SERVICE_LINKS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let mut args = strings(&container["args"]);
    for variable in items(&container["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            None => text(&variable["value"]),
            Some("metadata.name") => name,
            Some("metadata.namespace") => NAMESPACE,
            Some(other) => panic!("this test cannot provide {other}"),
        };
        let variable = text(&variable["name"]);
        args.iter_mut().for_each(|arg| *arg = arg.replace(&format!("$({variable})"), value));
        host.env.push((variable.to_owned(), value.to_owned()));
    }
    (host, image.argv(&args))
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
    let (set, job) = (spec("StatefulSet", "drover"), spec("Job", "drover-init"));
    let (peers, clients) = (spec("Service", text(&set["serviceName"])), spec("Service", "drover-client"));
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
async fn the_stateful_set_starts_and_serves_through_a_rolling_update_as_root() {
    let sandbox = Sandbox::new();
    let image = Image::build(&sandbox);
    create_secrets(&sandbox);
    let set = spec("StatefulSet", "drover");
    let start = |ordinal: usize| {
        let (mut host, argv) = pod(&sandbox, &image, &set, &format!("drover-{ordinal}"));
        host.start(&argv);
        host
    };
    let mut pods: Vec<Host<'_>> = (0..set["replicas"].as_u64().unwrap() as usize).map(start).collect();
    for pod in &pods {
        wait_success(probe(pod, &set, "livenessProbe")).await;
        try_run(&mut probe(pod, &set, "readinessProbe")).expect_err("a node without a cluster is not ready");
    }
    let (job, init) = pod(&sandbox, &image, &spec("Job", "drover-init"), "drover-init");
    assert!(run(&mut job.command(&init)).starts_with("founded cluster"));
    let mut plaintext = pods[0].command(&["drover", "status"]);
    assert!(try_run(plaintext.env_remove("DROVER_CERTS_DIR")).unwrap_err().contains("requires TLS"));
    wait_output(pods[0].command(&["drover", "group", "list", "--json"]), is_replicated).await;

    for ordinal in (0..pods.len()).rev() {
        pods.remove(ordinal).stop();
        pods[0].drover(&format!("kv put without-{ordinal} written"));
        pods.insert(ordinal, start(ordinal));
        wait_success(probe(&pods[ordinal], &set, "startupProbe")).await;
        wait_success(probe(&pods[ordinal], &set, "readinessProbe")).await;
    }
    for (ordinal, pod) in pods.iter().enumerate() {
        assert_eq!(pod.drover(&format!("kv get without-{ordinal}")), "written");
    }
    assert!(run(&mut job.command(&init)).contains("already exists"));
}
