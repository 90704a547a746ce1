//! What the tests of the etcd, Redis, AWS and S3 ports share.

use std::marker::PhantomData;
use std::time::Duration;

use drover_testkit::cluster::{ClusterBuilder, Node, NodeState, TIMEOUT};
use drover_testkit::moves::Churn;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_tls::Dialer;
use drover_types::{Interval, NodeId};

pub trait Protocol {
    const KEYSPACE: &str;

    /// Gives the nodes the port.
    fn enable(builder: ClusterBuilder) -> ClusterBuilder;

    /// The port's address, if the node has one.
    fn address(node: &Node) -> Option<String>;

    /// Succeeds once the port serves the keyspace.
    async fn probe(dialer: &Dialer, address: &str) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;
}

/// A cluster that serves a protocol.
pub struct Serving<P> {
    pub cluster: Cluster,
    protocol: PhantomData<P>,
}

impl<P: Protocol> Serving<P> {
    /// Wraps a running cluster.
    pub fn of(cluster: Cluster) -> Self {
        Self { cluster, protocol: PhantomData }
    }

    /// Starts the cluster with the ports, and waits until they serve.
    pub async fn start(builder: ClusterBuilder) -> Self {
        // The machine may be busy.
        let builder = P::enable(builder).set_default("limits.default_deadline_ms", 30_000);
        let serving = Self::of(builder.start().await.unwrap());
        serving.wait_serving().await;
        serving
    }

    /// One node with the data groups 2 and 3.
    pub async fn single() -> Self {
        Self::start(Cluster::builder().nodes(1).data_groups(2)).await
    }

    /// Waits until every running node with the port serves.
    pub async fn wait_serving(&self) {
        wait_serving::<P>(&self.cluster).await;
    }

    /// The address of a node's port, as `host:port`.
    pub fn address(&self, node: u64) -> String {
        P::address(self.cluster.node(NodeId(node))).expect("the node has the port")
    }

    /// A native client of the keyspace.
    pub async fn native(&self) -> drover_client::Client {
        self.cluster.client().await.unwrap().with_deadline(TIMEOUT).keyspace(P::KEYSPACE).await.unwrap()
    }

    /// Splits, moves and merges the keyspace's ranges.
    pub async fn churn(&self) -> Churn {
        Churn { client: self.native().await, groups: self.cluster.data_groups() }
    }
}

async fn wait_serving<P: Protocol>(cluster: &Cluster) {
    let running = cluster.nodes().iter().filter(|node| node.state() == NodeState::Running);
    for address in running.filter_map(P::address) {
        let dialer = cluster.dialer();
        eventually("the port to serve", async || P::probe(&dialer, &address).await).await;
    }
}

/// Gives the nodes every port that release 0.4 has.
pub fn with_ports_of_0_4(builder: ClusterBuilder) -> ClusterBuilder {
    builder.etcd().redis().aws().set_default("limits.default_deadline_ms", 30_000)
}

pub fn with_all_ports(builder: ClusterBuilder) -> ClusterBuilder {
    with_ports_of_0_4(builder).s3()
}

/// Waits until the ports of every running node serve.
pub async fn wait_all_serving(cluster: &Cluster) {
    wait_serving::<crate::etcd::EtcdApi>(cluster).await;
    wait_serving::<crate::redis::Resp>(cluster).await;
    wait_serving::<crate::aws::AwsJson>(cluster).await;
    wait_serving::<crate::s3::S3Api>(cluster).await;
}

/// Waits until `range` has exactly `rows` rows, as it does once a sweeper has caught up.
pub async fn wait_rows(client: &drover_client::Client, range: Interval, rows: u64, timeout: Duration) {
    wait_for_match!(&format!("{rows} rows in {range:?}"), timeout, client.count(range.clone(), None).await,
        Ok(found) if found == rows);
}
