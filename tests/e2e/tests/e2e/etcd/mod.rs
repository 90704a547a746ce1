//! The etcd v3 front, and what its tests share.

mod bad_input;
mod concurrency;
mod differential;
mod expiry;
mod gateway;
mod import;
mod leases;
mod port;
mod programs;
pub mod raw;
mod recovery;
mod restore;
mod served;
mod watch;

use bytes::Bytes;
use drover_etcdtypes::{Client, pb};
use drover_keys::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, NodeState, TIMEOUT};
use drover_testkit::moves::Churn;
use drover_testkit::wait::wait_until;
use drover_tls::Dialer;
use tonic::transport::Endpoint;

/// A cluster that serves the keyspace `etcd`.
pub struct Etcd {
    pub cluster: Cluster,
}

impl Etcd {
    /// Starts the cluster with etcd ports, and waits until they serve.
    pub async fn start(builder: ClusterBuilder) -> Self {
        // The machine may be busy.
        let builder = builder.etcd().set_default("limits.default_deadline_ms", 30_000);
        let etcd = Self { cluster: builder.start().await.unwrap() };
        etcd.wait_serving().await;
        etcd
    }

    /// One node with the data groups 2 and 3.
    pub async fn single() -> Self {
        Self::start(Cluster::builder().nodes(1).data_groups(2)).await
    }

    /// Waits until every running node with an etcd port answers a read.
    pub async fn wait_serving(&self) {
        for node in self.cluster.nodes().iter().filter(|node| node.serves_etcd() && node.state() == NodeState::Running)
        {
            let client = self.client(node.id().0);
            wait_until("the etcd port to serve", TIMEOUT, async || client.call(range("a")).await).await.unwrap();
        }
    }

    /// A node's etcd address, as `host:port`.
    pub fn address(&self, node: u64) -> String {
        self.cluster.node(NodeId(node)).etcd_address()
    }

    /// A client of one node, with its own connection. It is `root` if the cluster has TLS.
    pub fn client(&self, node: u64) -> Client {
        dial(&self.cluster.dialer(), &self.address(node))
    }

    /// A native client of the keyspace.
    pub async fn native(&self) -> drover_client::Client {
        self.cluster.client().await.unwrap().with_deadline(TIMEOUT).keyspace("etcd").await.unwrap()
    }

    /// Splits, moves and merges the keyspace's ranges.
    pub async fn churn(&self) -> Churn {
        Churn { client: self.native().await, groups: self.cluster.data_groups() }
    }
}

/// A client of `host:port` that connects on first use, and again after a failure.
pub fn dial(dialer: &Dialer, address: &str) -> Client {
    Client::new(dialer.connect_lazy(Endpoint::from_shared(format!("http://{address}")).unwrap()))
}

pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

/// Reads one key.
pub fn range(key: impl Into<Bytes>) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..Default::default() }
}

/// Reads all keys.
pub fn range_all() -> pb::RangeRequest {
    pb::RangeRequest { range_end: "\0".into(), ..range("\0") }
}
