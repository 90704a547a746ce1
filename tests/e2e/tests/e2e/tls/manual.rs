//! Runs the commands of docs/operating/tls.md.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};

fn example(heading: &str) -> String {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operating/tls.md")).unwrap();
    let section = page.split_once(&format!("## {heading}\n")).unwrap().1;
    section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0.to_owned()
}

/// Runs a script that must exit with `code`, and returns its output.
fn bash(dir: &Path, script: &str, code: i32) -> String {
    let mut command = Command::new("bash");
    command.args(["-ec", &format!("drover() {{ \"$0\" \"$@\"; }}\n{script}")]).arg(drover_binary().unwrap());
    let Output { status, stdout, stderr } = command.current_dir(dir).env("no_proxy", "*").output().unwrap();
    let text = String::from_utf8([stdout, stderr].concat()).unwrap();
    assert_eq!(status.code(), Some(code), "{script}\n{text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_grpcurl_and_the_shell_work_with_certificates_from_drover() {
    run_tools("Create certificates").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn curl_grpcurl_and_the_shell_work_with_certificates_from_openssl() {
    run_tools("Use your own CA").await;
}

async fn run_tools(source: &str) {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    bash(dir, &example(source), 0);
    let builder = Cluster::builder().nodes(1).data_groups(1);
    let cluster = builder.set("tls.certs_dir", dir.join("certs").to_str().unwrap()).start().await.unwrap();
    let node = &cluster.nodes()[0];
    let script = example("Other tools")
        + "echo node list | drover shell --endpoints localhost:7400 --certs-dir certs --timeout 1m";
    let script =
        script.replace("localhost:7400", &node.grpc_address()).replace("localhost:7401", &node.admin_address());
    let out = bash(dir, &script, 0);
    for part in ["drover_tls_expiry_timestamp_seconds{file=\"node.crt\"}", "\"require\"", "alive\nalive\n"] {
        assert!(out.contains(part), "{source}: {part}: {out}");
    }
    // A resumed session would skip the verification of the certificate.
    for version in ["-tls1_2", "-tls1_3"] {
        let connect =
            format!("openssl s_client {version} -ign_eof -sess_out session -connect {}", node.admin_address());
        assert!(bash(dir, &format!(r"printf 'GET /healthz HTTP/1.0\r\n\r\n' | {connect}"), 0).contains("alive"));
        assert!(!dir.join("session").exists(), "{version} offers resumption");
    }
}

#[test]
fn the_recipe_revokes_the_old_certificate_with_either_ca() {
    for source in ["Create certificates", "Use your own CA"] {
        let temp = tempfile::tempdir().unwrap();
        let run = |script: &str, code| bash(temp.path(), script, code);
        run(&example(source), 0);
        run("cp certs/client.root.crt leaked.crt", 0);
        let out = run(&example("Revoke"), 0);
        assert!(out.contains(run("openssl x509 -in leaked.crt -noout -serial | cut -d= -f2", 0).trim()), "{out}");
        let verify = "openssl verify -crl_check -CAfile certs/ca.crt -CRLfile certs/ca.crl";
        assert!(run(&format!("{verify} leaked.crt"), 2).contains("certificate revoked"));
        run(&format!("{verify} certs/client.root.crt; drover cert revoke certs/node.crt --force --certs-dir certs"), 0);
        assert_eq!(run("drover cert list --certs-dir certs", 1).matches("has been revoked").count(), 1);
    }
}

#[test]
fn cert_commands_protect_their_files_and_rotate_the_ca() {
    let temp = tempfile::tempdir().unwrap();
    let cert = |line: &str, code| bash(temp.path(), &format!("drover cert {line} --certs-dir certs"), code);
    assert!(cert("node a", 5).contains("run `drover cert ca` first"));
    bash(temp.path(), &example("Create certificates"), 0);
    let contents = || bash(temp.path(), "ls -A certs; cat certs/*", 0);
    let before = contents();
    let table = [
        ("ca", 5, "already exists"),
        ("cluster-key", 5, "ends all access keys"),
        ("node a", 5, "--overwrite"),
        ("client root", 5, "--overwrite"),
        ("ca --rotate --ca-key certs/node.key", 5, "belongs to no CA"),
        ("revoke certs/client.root.crt certs/node.crt", 5, "--force"),
        ("revoke certs/client.root.crt certs/ca.crt", 5, "is a trusted CA"),
        ("revoke certs/client.root.key", 5, "has no certificate"),
        ("revoke --serial certs/client.root.crt", 2, "hexadecimal"),
        ("revoke --serial $(openssl x509 -in certs/node.crt -noout -serial | cut -d= -f2)", 5, "--force"),
        ("node a:7400", 2, "omit any scheme and port"),
        ("client Node", 2, "reserved"),
        ("client ../a", 2, "not a user name"),
        ("client a --lifetime 99999y", 2, "100y"),
    ];
    for (line, code, cause) in table {
        assert!(cert(line, code).contains(cause), "{line}");
    }
    assert!(contents() == before, "a refused command changed a file");
    for key in ["ca.key", "cluster.key", "node.key", "client.root.key"] {
        assert_eq!(temp.path().join("certs").join(key).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    for line in ["ca --rotate --lifetime 1y", "node '*.db.example' ::1 --overwrite", "cluster-key --overwrite", "list"]
    {
        cert(line, 0);
    }
    assert!(cert("ca --retire", 5).contains("an old CA issued certs/client.root.crt;"));
    bash(temp.path(), "mv certs/client.root.crt .; drover cert ca --retire --certs-dir certs; mv *.crt certs", 0);
    let list: serde_json::Value = serde_json::from_str(&cert("list --json", 1)).unwrap();
    let [ca, root, node] = &list["certificates"].as_array().unwrap()[..] else { panic!("{list}") };
    assert!(root["problem"].as_str().unwrap().contains("not signed") && node["problem"].is_null(), "{list}");
    assert_eq!((&node["expires"], &node["names"]), (&ca["expires"], &serde_json::json!(["*.db.example", "::1"])));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_warns_that_a_root_above_its_issuer_admits_other_issuers() {
    let temp = tempfile::tempdir().unwrap();
    let under_company = "$new -subj /CN=Company -keyout top.key -out top.crt\n$new -CA top.crt -CAkey top.key -subj";
    let script = example("Use your own CA").replace("$new -subj", under_company);
    bash(temp.path(), &(script + "cat ca.crt >>node.crt; cp top.crt ca.crt"), 0);
    let builder = Cluster::builder().nodes(1).set("tls.certs_dir", temp.path().join("certs").to_str().unwrap());
    let cluster = builder.data_groups(1).start().await.unwrap();
    cluster.nodes()[0].wait_log("ca.crt trusts CN=Company", TIMEOUT).await.unwrap();
}
