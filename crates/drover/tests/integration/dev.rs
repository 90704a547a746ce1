//! A failed start of `drover dev` exits with the right code and leaves no files behind.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};

use drover_testkit::cluster::Port;

fn dev(data: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drover"));
    command.arg("dev").arg("--data").arg(data).args(args);
    command
}

fn err(output: &Output) -> &str {
    std::str::from_utf8(&output.stderr).unwrap()
}

/// Runs a start that must fail with nothing on standard output. Returns its exit code and standard error.
fn refused(mut command: Command) -> (i32, String) {
    let output = command.output().unwrap();
    assert!(output.stdout.is_empty(), "{output:?}");
    (output.status.code().unwrap(), err(&output).to_owned())
}

#[test]
fn invalid_options_are_usage_errors_and_leave_no_files() {
    let temp = tempfile::tempdir().unwrap();
    let data = temp.path().join("some/where");
    let table: [(&[&str], &str); _] = [
        (&["--split-at", "b,a"], "ascending order"),
        (&["--split-at", "a"], "3 data groups need 2"),
        (&["--split-at", "\\q,r"], "--split-at \\q"),
        (&["--data-groups", "27"], "there are only 26 letters"),
        (&["--base-port", "65535"], "there are not enough ports above it"),
        (&["--nodes", "0"], "0 is not in 1..=99"),
        (&["--etcd", "65535"], "node 2 cannot use port 65536"),
        (&["--redis", "7401"], "--redis 7401: node 1 cannot use port 7401"),
        (&["--etcd", "6381", "--redis"], "at least 3 apart"),
        (&["--etcd", "8002", "--aws"], "--etcd and --aws overlap"),
    ];
    for (args, why) in table {
        let (code, stderr) = refused(dev(&data, args));
        assert_eq!(code, 2, "{args:?}: {stderr}");
        assert!(stderr.contains(why), "{args:?}: {stderr}");
        assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0, "{args:?}");
    }
    let mut command = dev(&data, &[]);
    command.env("DROVER_RAFT_HEARTBEAT_MS", "often");
    let (code, stderr) = refused(command);
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("DROVER_RAFT_HEARTBEAT_MS"), "{stderr}");
    assert_eq!(std::fs::read_dir(temp.path()).unwrap().count(), 0);
}

#[test]
fn a_port_in_use_is_reported_before_any_node_starts() {
    let temp = tempfile::tempdir().unwrap();
    let data = temp.path().join("data");
    let ports = Port::take_consecutive(6).unwrap();
    // The health port of node 2.
    let listener = TcpListener::bind(ports[3].address()).unwrap();
    let port = ports[3].number();
    let base = ports[0].number().to_string();
    let (code, stderr) = refused(dev(&data, &["--base-port", &base]));
    assert_eq!(code, 5, "{stderr}");
    let named = format!("node 2 cannot listen on 127.0.0.1:{port}:");
    assert!(stderr.contains(&named) && stderr.contains("nothing was started"), "{stderr}");
    assert!(!data.exists());
    // `drover dev` did not mistake the listener for a node.
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    // Existing files are unchanged.
    std::fs::create_dir(&data).unwrap();
    let plan =
        format!(r#"{{"cluster_id":"{}","nodes":3,"data_groups":1,"base_port":{base},"split_at":[]}}"#, "05".repeat(16));
    std::fs::write(data.join("plan.json"), &plan).unwrap();
    let (code, stderr) = refused(dev(&data, &[]));
    assert_eq!(code, 5, "{stderr}");
    assert!(stderr.contains(&named), "{stderr}");
    let (code, stderr) = refused(dev(&data, &["--nodes", "4"]));
    assert_eq!(code, 2, "{stderr}");
    assert!(stderr.contains("--nodes 4 contradicts it (3)"), "{stderr}");
    let left: Vec<_> = std::fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["plan.json"]);
    assert_eq!(std::fs::read_to_string(data.join("plan.json")).unwrap(), plan);
}
