//! What a node admits: connections, bytes in flight, idempotency records, and calls from generated gRPC stubs.

mod connections;
mod horizon;
mod lists;
mod memory;
mod stock_clients;
mod streams;

use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT, http_get};
use drover_testkit::wait::eventually;
use drover_types::NodeId;
use drover_wire::proto::v1;
use tonic::transport::Endpoint;

const FIRST: NodeId = NodeId(1);

fn one_node() -> ClusterBuilder {
    Cluster::builder().nodes(1).data_groups(1).set("limits.default_deadline_ms", "60s")
}

fn endpoint(node: &Node) -> Endpoint {
    Endpoint::from_shared(format!("http://{}", node.grpc_address())).unwrap()
}

fn get(key: &'static str) -> v1::GetRequest {
    v1::GetRequest { key: key.into(), options: None }
}

/// Waits until the sum of the series that start with `prefix` satisfies `holds`.
pub async fn wait_metric(admin: &str, prefix: &str, holds: impl Fn(u64) -> bool) {
    let poll = async || {
        let text = http_get(admin, "/metrics").await.map_err(|error| error.to_string())?.body;
        let series = text.lines().filter(|line| line.starts_with(prefix));
        let sum: u64 = series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum();
        if holds(sum) { Ok(()) } else { Err(sum.to_string()) }
    };
    eventually(prefix, poll).await;
}
