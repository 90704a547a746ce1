//! The etcd v3 front, and what its tests share.

mod bad_input;
mod bursts;
mod concurrency;
mod differential;
mod expiry;
mod export;
mod forwarding;
mod gateway;
mod hot_key;
mod import;
mod keys_only;
mod large;
mod leases;
pub mod objects;
mod outage;
mod port;
pub mod programs;
pub mod raw;
mod recovery;
mod restore;
mod served;
mod watch;

use bytes::Bytes;
use drover_etcdtypes::{Client, pb};
use drover_testkit::cluster::{ClusterBuilder, Node};
use drover_tls::Dialer;
use tonic::transport::Endpoint;

use crate::port::{Protocol, Serving};

/// A cluster that serves the keyspace `etcd`.
pub type Etcd = Serving<EtcdApi>;

pub struct EtcdApi;

impl Protocol for EtcdApi {
    const KEYSPACE: &str = "etcd";

    fn enable(builder: ClusterBuilder) -> ClusterBuilder {
        builder.etcd()
    }

    fn address(node: &Node) -> Option<String> {
        node.serves_etcd().then(|| node.etcd_address())
    }

    async fn probe(dialer: &Dialer, address: &str) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Ok(dial(dialer, address).call(range("a")).await.map(drop)?)
    }
}

impl Etcd {
    /// A client of one node, with its own connection. It is `root` if the cluster has TLS.
    pub fn client(&self, node: u64) -> Client {
        dial(&self.cluster.dialer(), &self.address(node))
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
