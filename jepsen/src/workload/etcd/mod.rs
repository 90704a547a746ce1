//! Runs workloads through the etcd port.
//!
//! The history holds timestamps, which the client computes from revisions by the keyspace's mapping. The checks of
//! timestamps and of the nodes' logs therefore check the revisions.
//!
//! The client never retries. An error is definite only if its text promises that, or if no connection was made.

mod kv;
pub(super) mod lease;

use std::error::Error as _;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use drover_client::{Client, Error, Reason, Revisions};
use drover_etcdtypes::{Method, pb};
use drover_testkit::moves::Churn;
use drover_testkit::wait::wait_until;
use drover_workloads::unexpected_value;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use super::rotation::Rotation;
use crate::cluster::{Cluster, READY_TIMEOUT, SPLITS};

/// The served keyspace.
pub const ETCD_KEYSPACE: &str = "etcd";
/// Longer than the nodes' own deadline, so that the history has their errors.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// A client of the etcd port that uses its nodes in turn.
#[derive(Clone)]
pub struct EtcdClient {
    nodes: Rotation<drover_etcdtypes::Client>,
    mapping: Revisions,
}

impl std::fmt::Debug for EtcdClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EtcdClient").field("mapping", &self.mapping).finish_non_exhaustive()
    }
}

impl EtcdClient {
    /// Waits until every node serves, and spreads the keyspace over the groups. Also returns its route-key prefix.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn prepare(cluster: &Cluster, native: &Client) -> anyhow::Result<(Self, Bytes)> {
        let mut nodes = Vec::new();
        let native = native.with_deadline(READY_TIMEOUT);
        for node in cluster.nodes() {
            let endpoint = Endpoint::from_shared(format!("http://{}", cluster.net.addresses(node).protocol))?;
            let client = drover_etcdtypes::Client::new(endpoint.connect_lazy());
            wait_until("the etcd port", READY_TIMEOUT, async || client.call(get("ready")).await).await?;
            nodes.push(client);
        }
        let churn = Churn { client: native.keyspace(ETCD_KEYSPACE).await?, groups: Cluster::groups().split_off(1) };
        for (key, group) in SPLITS.iter().zip(&churn.groups) {
            churn.place(key.as_bytes(), *group).await?;
        }
        let keyspace = native.keyspace_status(ETCD_KEYSPACE, false).await?;
        let mapping = keyspace.served.and_then(|served| served.revisions).context("the keyspace has no revisions")?;
        Ok((Self { nodes: Rotation::new(nodes), mapping }, keyspace.route_prefix))
    }

    /// Returns a client of the node `only`, or of all nodes.
    #[must_use]
    pub fn pinned(&self, only: Option<u64>) -> Self {
        Self { nodes: self.nodes.pinned(only), mapping: self.mapping }
    }

    pub(super) fn next_node(&self) -> &drover_etcdtypes::Client {
        self.nodes.next()
    }

    pub(super) async fn call<M: Method>(&self, request: M) -> Result<M::Response, Error> {
        bounded(self.next_node().call(request)).await
    }

    pub(super) fn timestamp(&self, revision: i64) -> u64 {
        let Revisions { base, origin, step, .. } = self.mapping;
        origin.saturating_add_signed((revision - base).saturating_mul(step.cast_signed()))
    }

    pub(super) fn revision(&self, timestamp: u64) -> i64 {
        let Revisions { base, origin, step, .. } = self.mapping;
        base + (timestamp.saturating_sub(origin) / step).cast_signed()
    }

    /// The timestamp of a response.
    pub(super) fn at(&self, header: Option<pb::ResponseHeader>) -> u64 {
        self.timestamp(header.unwrap_or_default().revision)
    }
}

/// Runs a call for at most [`TIMEOUT`].
pub(super) async fn bounded<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Error> {
    let result = tokio::time::timeout(TIMEOUT, call).await;
    result.map_err(|_| Error::unknown(Reason::TimeoutIndefinite, "no response"))?.map_err(|status| classify(&status))
}

fn classify(status: &Status) -> Error {
    let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
    let text = status.message();
    match (status.code(), text.strip_prefix("etcdserver: ")) {
        _ if causes.any(|cause| cause.is::<tonic::ConnectError>()) => Error::definite(Reason::Unavailable, text),
        (Code::Unavailable, Some("no leader")) => Error::definite(Reason::Unavailable, text),
        (Code::ResourceExhausted, Some(_)) => Error::definite(Reason::Overloaded, text),
        (Code::Unavailable, _) | (_, None) => Error::unknown(Reason::TimeoutIndefinite, text),
        // No fault explains any other error.
        (_, Some(_)) => unexpected_value(text.as_bytes()),
    }
}

fn get(key: impl AsRef<[u8]>) -> pb::RangeRequest {
    pb::RangeRequest { key: Bytes::copy_from_slice(key.as_ref()), ..Default::default() }
}

fn put(key: &str, value: impl ToString) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.to_string().into(), ..Default::default() }
}

/// Reads the keys that start with an ASCII prefix.
pub(super) fn list(prefix: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest { range_end: [prefix, b"\xff"].concat().into(), ..get(prefix.max(b"\0")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_are_definite_and_other_errors_are_findings() {
        assert!(!classify(&Status::unavailable("etcdserver: no leader")).is_unknown());
        assert!(classify(&Status::unavailable("etcdserver: request timed out")).is_unknown());
        assert!(classify(&Status::unknown("transport error")).is_unknown());
        let compacted = classify(&Status::out_of_range("etcdserver: mvcc: required revision has been compacted"));
        assert!(compacted.message.starts_with(drover_workloads::UNEXPECTED_VALUE));
    }
}
