//! Users, roles and tokens.

mod access_keys;
mod audit;
mod aws;
mod etcd;
mod feeds;
mod hidden;
mod ingestion;
mod isolation;
mod keyspaces;
mod lifecycle;
mod objects;
mod open;
mod redis;
mod s3;
pub mod tokens;
mod walk;
mod watch;

use std::time::Duration;

use drover_client::{Client, ClientBuilder, Error, Grant, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::{eventually, wait_until};
use tonic::transport::Channel;

const DAY: Duration = Duration::from_secs(86_400);

/// One node at this build's cluster version, and a client for `root`.
async fn start() -> (Cluster, Client) {
    let cluster = Cluster::builder().with_tls().start_alone(None).await.unwrap();
    let root = as_user(&cluster, 1, "root").await;
    (cluster, root)
}

/// Creates a user with a role of the same name.
async fn create(root: &Client, name: &str, grants: &[Grant]) {
    root.create_role(name, grants).await.unwrap();
    root.create_user(name, &[name]).await.unwrap();
}

fn read_write(prefix: &'static str) -> [Grant; 2] {
    [Grant::Read(prefix.into()), Grant::Write(prefix.into())]
}

/// Connects to one node only. Waits out a slow node, but not a denial.
async fn connect(cluster: &Cluster, node: u64, builder: ClientBuilder) -> Result<Client, Error> {
    let builder = builder.endpoints([cluster.node(NodeId(node)).grpc_address()]).only_these_endpoints();
    let attempt = async || match builder.clone().deadline(TIMEOUT).connect().await {
        Err(error) if error.is_transient() => Err(error),
        result => Ok(result),
    };
    eventually("a connection", attempt).await
}

async fn as_user(cluster: &Cluster, node: u64, user: &str) -> Client {
    connect(cluster, node, cluster.certs().builder(Some(user))).await.unwrap()
}

async fn as_bearer(cluster: &Cluster, node: u64, token: &str) -> Result<Client, Error> {
    connect(cluster, node, cluster.certs().builder(None).token(token)).await
}

fn channel(cluster: &Cluster, user: Option<&str>) -> Channel {
    cluster.certs().channel(&cluster.node(NodeId(1)).grpc_address(), user)
}

/// `OK`, or the name of a definite error.
fn outcome<T>(result: Result<T, Error>) -> &'static str {
    let Err(error) = result else { return "OK" };
    assert!(!error.is_unknown(), "{error}");
    error.name()
}
