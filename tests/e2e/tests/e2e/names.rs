//! Names with several addresses, all on loopback. Each process sees a private `/etc/hosts`.

use std::net::TcpListener;
use std::process::{Child, Command};

use drover_testkit::cluster::{Certs, Port, TIMEOUT, drover_binary, spawn};
use drover_testkit::wait::wait_until;
use serde_json::Value;

// These share equally many bits with 127.0.0.1, so the resolver keeps their order.
const DEAD: &str = "127.0.0.64";
const SILENT: &str = "127.0.0.65";
const FOUNDER: &str = "127.0.0.66";
const JOINER: &str = "127.0.0.67";
const WAITING: &str = "127.0.0.68";
const NAMES: [(&str, &[&str]); 5] = [
    ("founder.test", &[DEAD, SILENT, FOUNDER]),
    ("joiner.test", &[SILENT, DEAD, JOINER]),
    ("waiting.test", &[WAITING]),
    ("seeds.test", &[JOINER, DEAD, SILENT, FOUNDER]),
    ("clients.test", &[WAITING, DEAD, SILENT, JOINER]),
];

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // Either call fails only if the process is already gone.
        let _ = (self.0.kill(), self.0.wait());
    }
}

async fn every_dial_finds_the_usable_address(is_tls: bool) {
    let dir = tempfile::tempdir().unwrap();
    let ports = Port::take_consecutive(2).unwrap();
    let port = ports[0].number();
    let _silent = TcpListener::bind((SILENT, port)).unwrap();
    let hosts = NAMES.iter().flat_map(|(name, all)| all.iter().map(move |address| format!("{address} {name}\n")));
    std::fs::write(dir.path().join("hosts"), hosts.collect::<String>()).unwrap();
    let certs = is_tls.then(|| Certs::for_hosts(dir.path().join("certs"), &NAMES.map(|(name, _)| name)));
    let drover = |line: &str| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", r#"mount --bind hosts /etc/hosts; exec "$0" "$@""#]);
        command.arg(drover_binary().unwrap()).args(line.replace("PORT", &port.to_string()).split_whitespace());
        command.current_dir(&dir).env("RESOLV_MULTI", "on").env_remove("DROVER_BIN");
        command.envs(certs.iter().map(|certs| ("DROVER_CERTS_DIR", certs.dir())));
        command
    };
    let server = |name: &str, address: &str, join: &str| {
        let security = if is_tls { "" } else { "--insecure" };
        let line =
            format!("server --data {name} --listen {address}:PORT --advertise {name}.test:PORT {security} {join}");
        Server(spawn(drover(&line)).unwrap())
    };
    let succeeds = async |line: &str, holds: fn(&str) -> bool| {
        let done = wait_until(line, 2 * TIMEOUT, async || {
            let output = tokio::process::Command::from(drover(line)).kill_on_drop(true).output().await.unwrap();
            let is_done = output.status.success() && holds(&String::from_utf8_lossy(&output.stdout));
            is_done.then_some(()).ok_or(format!("{output:?}"))
        });
        done.await.unwrap();
    };

    let _first = [server("founder", FOUNDER, ""), server("waiting", WAITING, "")];
    succeeds("init --endpoints founder.test:PORT", |out| out.contains("cluster")).await;
    let _joiner = server("joiner", JOINER, "--join seeds.test:PORT");
    // The joiner has no replica, so it needs its link to the founder.
    succeeds("put k v --endpoints clients.test:PORT", |out| out.contains("done")).await;
    succeeds("status --json --endpoints founder.test:PORT", |out| {
        let status: Value = serde_json::from_str(out).unwrap();
        status["nodes"][1].to_string().contains("\"uptime_ms\"") && status["nodes"][1]["error"].is_null()
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn every_plaintext_dial_finds_the_usable_address_as_root() {
    every_dial_finds_the_usable_address(false).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn every_tls_dial_finds_the_usable_address_as_root() {
    every_dial_finds_the_usable_address(true).await;
}
