//! The HTTP API and the console.

mod api;
mod compat;
mod console;
mod keyspaces;
mod kv;
mod objects;
mod schema;
mod walk;

use std::time::Duration;

use drover_client::{Client, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, http_request};
use drover_testkit::wait::eventually;
use drover_tls::Dialer;
use serde_json::Value;
use tokio::process::Command;
use tonic::codegen::http::Request;

use crate::registered::all_can_move;

/// Calls one node's admin port.
#[derive(Clone)]
struct Http {
    address: String,
    dialer: Dialer,
    headers: Vec<(&'static str, String)>,
}

impl Http {
    fn plain(cluster: &Cluster, node: u64) -> Self {
        Self { address: cluster.node(NodeId(node)).admin_address(), dialer: Dialer::default(), headers: Vec::new() }
    }

    /// Calls node 1 over TLS, with the certificate of `user`.
    fn tls(cluster: &Cluster, user: Option<&str>) -> Self {
        Self { dialer: cluster.certs().dialer(user), ..Self::plain(cluster, 1) }
    }

    fn with(&self, header: &'static str, value: &str) -> Self {
        Self { headers: [&self.headers[..], &[(header, value.to_owned())]].concat(), ..self.clone() }
    }

    /// Sends `METHOD PATH`, or `METHOD PATH BODY`. A response that is not JSON becomes a string.
    async fn send_once(&self, line: &str) -> (u16, Value) {
        let mut parts = line.splitn(3, ' ');
        let mut request = Request::builder().method(parts.next().unwrap()).uri(parts.next().unwrap());
        for (name, value) in &self.with("content-type", "application/json").headers {
            request = request.header(*name, value);
        }
        let request = request.body(parts.collect()).unwrap();
        let (head, body) = http_request(&self.dialer, &self.address, request).await.unwrap().into_parts();
        (head.status.as_u16(), serde_json::from_str(&body).unwrap_or(body.into()))
    }

    /// Repeats the request while the response is 503, as a client should.
    async fn send(&self, line: &str) -> (u16, Value) {
        let key = line.starts_with("POST").then(|| rand::random::<u64>().to_string());
        let keyed = key.map_or_else(|| self.clone(), |key| self.with("idempotency-key", &key));
        eventually(line, async || match keyed.send_once(line).await {
            (503, body) => Err(body),
            other => Ok(other),
        })
        .await
    }

    async fn ok(&self, line: &str) -> Value {
        let (status, body) = self.send(line).await;
        assert_eq!(status, 200, "{line}: {body}");
        body
    }

    async fn wait(&self, line: &str, holds: impl Fn(&Value) -> bool) {
        eventually(line, async || {
            let body = self.ok(line).await;
            holds(&body).then_some(()).ok_or(body)
        })
        .await;
    }

    async fn wait_audited(&self, actor: &str, action: &str) {
        let matches = |event: &Value| event["actor"] == actor && event["action"] == action;
        self.wait("GET /v1/audit?limit=1000", |log| log["events"].as_array().unwrap().iter().any(matches)).await;
    }
}

/// One node that enforces authentication, and a client for `root`.
async fn secure_node() -> (Cluster, Client) {
    let cluster = Cluster::builder().nodes(1).data_groups(2).with_tls().start().await.unwrap();
    let root = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&root).await;
    (cluster, root)
}

/// Creates a user, and returns a token of theirs.
pub async fn token(root: &Client, user: &str, role: &str) -> String {
    root.create_user(user, &[role]).await.unwrap();
    root.create_token(user, Duration::from_secs(3_600)).await.unwrap().token
}

async fn assert_passes(tool: &mut Command) {
    let status = tool.kill_on_drop(true).status().await.expect("scripts/test installs the tool");
    assert!(status.success(), "{:?} failed; its output is above", tool.as_std().get_program());
}
