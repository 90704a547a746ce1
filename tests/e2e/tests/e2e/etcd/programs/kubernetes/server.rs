//! A real kube-apiserver on loopback.

use std::cell::Cell;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use drover_testkit::cluster::{Certs, Port, TIMEOUT, http_get_with, http_request};
use drover_testkit::wait::wait_until;
use drover_tls::Dialer;
use serde_json::Value;
use tonic::codegen::http::Request;

use crate::etcd::Etcd;
use crate::etcd::programs::urls;
use crate::programs::{Process, program};

const FLAGS: &str = "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
    --service-cluster-ip-range=10.0.0.0/24 --tls-cert-file=node.crt --tls-private-key-file=node.key \
    --client-ca-file=ca.crt --service-account-issuer=https://localhost --service-account-key-file=node.crt \
    --service-account-signing-key-file=node.key";
const BACKOFF: Duration = Duration::from_millis(200);

pub struct ApiServer {
    _process: Process,
    port: Port,
    certs: Certs,
    dialer: Dialer,
    writes_in_flight: Cell<usize>,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub body: Value,
    /// An earlier attempt may have been applied.
    pub was_retried: bool,
}

impl ApiServer {
    /// With TLS, the server connects as the user `kubernetes`.
    pub async fn on_drover(etcd: &Etcd, flags: &[&str]) -> Self {
        let files = [("cafile", "ca.crt"), ("certfile", "client.kubernetes.crt"), ("keyfile", "client.kubernetes.key")];
        let tls = etcd
            .cluster
            .certs_dir()
            .map(|dir| files.map(|(flag, file)| format!("--etcd-{flag}={}", dir.join(file).display())));
        let flags: Vec<&str> = tls.iter().flatten().map(String::as_str).chain(flags.iter().copied()).collect();
        Self::start(etcd.cluster.dir(), &urls(etcd), &flags).await
    }

    /// Starts a server with its files under `dir`, and waits until it is ready.
    pub async fn start(dir: &Path, etcd_urls: &str, flags: &[&str]) -> Self {
        let port = Port::take().unwrap();
        let certs = Certs::create(tempfile::TempDir::with_prefix_in("kube-", dir).unwrap().keep());
        let mut server = program("kube-apiserver");
        server.args(FLAGS.split_whitespace()).args(flags);
        server.args([format!("--etcd-servers={etcd_urls}"), format!("--secure-port={}", port.number())]);
        let mut process = Process::start(server, certs.dir().join("log"));
        let dialer = certs.dialer(Some("root"));
        let ready = wait_until("kube-apiserver to be ready", 3 * TIMEOUT, async || {
            tokio::time::sleep(BACKOFF).await;
            process.assert_running();
            for path in ["/readyz", "/api/v1/namespaces/default"] {
                match http_get_with(&dialer, &port.address(), path).await {
                    Ok(response) if response.status == 200 => {}
                    other => return Err(format!("{other:?}")),
                }
            }
            Ok(())
        });
        ready.await.unwrap();
        Self { _process: process, port, certs, dialer, writes_in_flight: Cell::new(0) }
    }

    /// Sends a request again while the server or its storage is unavailable, as a controller does.
    pub async fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Reply {
        let mut was_retried = false;
        let writes = usize::from(method != "GET");
        let attempt = async || {
            let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
            let request = request.body(body.map(Value::to_string).unwrap_or_default()).unwrap();
            self.writes_in_flight.update(|count| count + writes);
            let response = http_request(&self.dialer, &self.port.address(), request).await.unwrap();
            self.writes_in_flight.update(|count| count - writes);
            let status = response.status().as_u16();
            let text = response.into_body();
            let is_outage =
                ["code = Unavailable", "request timed out", "no leader"].iter().any(|part| text.contains(part));
            if matches!(status, 429 | 503 | 504) || (status == 500 && is_outage) {
                eprintln!("retrying {method} {path}: {text}");
                was_retried = true;
                tokio::time::sleep(BACKOFF).await;
                return Err(text);
            }
            Ok(Reply { status, body: serde_json::from_str(&text).expect(&text), was_retried })
        };
        wait_until(&format!("{method} {path}"), 2 * TIMEOUT, attempt).await.unwrap()
    }

    pub async fn get(&self, path: &str) -> Value {
        let reply = self.send("GET", path, None).await;
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
        reply.body
    }

    pub fn is_writing(&self) -> bool {
        self.writes_in_flight.get() > 0
    }

    /// kubectl for this server, with its standard output piped.
    pub fn kubectl(&self, arguments: &[&str]) -> tokio::process::Child {
        let mut kubectl = tokio::process::Command::from(program("kubectl"));
        kubectl.current_dir(self.certs.dir()).env("HOME", self.certs.dir());
        kubectl.args([
            "--certificate-authority=ca.crt",
            "--client-certificate=client.root.crt",
            "--client-key=client.root.key",
        ]);
        kubectl.arg(format!("--server=https://{}", self.port.address())).args(arguments);
        kubectl.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    }
}
