//! Runs workloads through the Redis port.
//!
//! Each operation has its own connection and is never retried. An error reply is a definite failure, so the checkers
//! notice one that follows a commit. A closed or silent connection leaves the outcome unknown. Replies have no
//! timestamps, so the checkers use only values and real time.

mod connection;
mod kv;
pub(super) mod large;
pub(super) mod queue;
pub(super) mod stream;

use bytes::Bytes;
use connection::Connection;
use drover_client::{Client, Error};
use drover_testkit::moves::Churn;
use drover_testkit::wait::wait_until;

use super::rotation::Rotation;
use crate::cluster::{Cluster, READY_TIMEOUT};

/// The served keyspace.
pub const REDIS_KEYSPACE: &str = "redis";
/// Stored keys that divide the bank and the ranges. The last two separate a queue's and a stream's head from the rest.
const SPLITS: [&str; 5] = ["bank/4", "h", "o", "p/queue/000000\0\x01\0", "p/stream/000000\0\x01\0"];

/// A client of the Redis port that uses its nodes in turn.
#[derive(Debug, Clone)]
pub struct RedisClient {
    addresses: Rotation<String>,
}

impl RedisClient {
    /// Waits until every node serves, and spreads the keyspace over the groups. Also returns its route-key prefix.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn prepare(cluster: &Cluster, native: &Client) -> anyhow::Result<(Self, Bytes)> {
        let addresses: Vec<_> = cluster.nodes().into_iter().map(|node| cluster.net.addresses(node).protocol).collect();
        for address in &addresses {
            let read = async || Connection::open(address).await?.call(&["GET", "ready"]).await;
            wait_until("the Redis port", READY_TIMEOUT, read).await?;
        }
        let native = native.with_deadline(READY_TIMEOUT);
        let churn = Churn { client: native.keyspace(REDIS_KEYSPACE).await?, groups: Cluster::groups().split_off(1) };
        for (key, group) in SPLITS.iter().zip(churn.groups.iter().cycle()) {
            churn.place(key.as_bytes(), *group).await?;
        }
        let keyspace = native.keyspace_status(REDIS_KEYSPACE, false).await?;
        Ok((Self { addresses: Rotation::new(addresses) }, keyspace.route_prefix))
    }

    /// Returns a client of the node `only`, or of all nodes.
    #[must_use]
    pub fn pinned(&self, only: Option<u64>) -> Self {
        Self { addresses: self.addresses.pinned(only) }
    }

    async fn connect(&self) -> Result<Connection, Error> {
        Connection::open(self.addresses.next()).await
    }
}

/// Pads a number, so that a list of five no longer fits its head.
fn element(number: u64) -> String {
    format!("{number:0500}")
}
