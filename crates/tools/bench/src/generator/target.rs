use std::time::Duration;

use bytes::Bytes;
use drover_client::{Client, CompareAndSet, End, Expectation, Interval, ScanQuery, Timestamp, Update};

use super::channels::Channels;
use super::etcd::Etcd;
use super::keys::END;
use super::unary::Unary;

/// The system that is measured. Cheap to clone; clones share connections.
#[derive(Clone)]
pub enum Target {
    Drover(Client),
    Unary(Unary),
    Etcd(Etcd),
}

impl Target {
    /// Connects to one of Drover's keyspaces as a generated gRPC stub would.
    ///
    /// # Errors
    /// If any endpoint cannot be reached.
    pub async fn unary(endpoints: &[String], timeout: Duration, keyspace_id: u32) -> anyhow::Result<Target> {
        Ok(Target::Unary(Unary::new(Channels::connect(endpoints, timeout).await?, keyspace_id)))
    }

    /// Connects to etcd.
    ///
    /// # Errors
    /// If any endpoint cannot be reached.
    pub async fn etcd(endpoints: &[String], timeout: Duration) -> anyhow::Result<Target> {
        Ok(Target::Etcd(Etcd(Channels::connect(endpoints, timeout).await?)))
    }

    /// Writes a key; the `client`'s number spreads unary clients over the endpoints.
    pub(super) async fn put(&self, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<()> {
        match self {
            Target::Drover(drover) => Ok(drover.put(key, value).await.map(drop)?),
            Target::Unary(unary) => unary.put(client, key, value).await,
            Target::Etcd(etcd) => etcd.put(client, key, value).await,
        }
    }

    /// Reads up to `limit` rows from `start`, linearizably, and returns their number.
    pub(super) async fn scan(&self, client: usize, start: Bytes, limit: u64) -> anyhow::Result<u64> {
        match self {
            Target::Drover(drover) => {
                let mut scan = drover.scan(ScanQuery::new(Interval::new(start, End::Key(END))?).limit(limit));
                let mut rows = 0;
                while let Some(page) = scan.next_page().await? {
                    rows += page.count;
                }
                Ok(rows)
            }
            Target::Unary(unary) => unary.scan(client, start, limit).await,
            Target::Etcd(etcd) => etcd.scan(client, start, limit).await,
        }
    }

    /// Reads a key's version linearizably: on etcd, its modification revision. Returns zero if the key is absent.
    pub(super) async fn version(&self, client: usize, key: Bytes) -> anyhow::Result<u64> {
        match self {
            Target::Drover(drover) => Ok(drover.get(key).await?.map_or(0, |version| version.commit_ts.raw())),
            Target::Unary(unary) => unary.version(client, key).await,
            Target::Etcd(etcd) => etcd.revision(client, key).await,
        }
    }

    /// Writes a key if it still has `version`. Returns the new version on success.
    pub(super) async fn compare_and_set(
        &self,
        client: usize,
        key: Bytes,
        version: u64,
        value: Bytes,
    ) -> anyhow::Result<Option<u64>> {
        match self {
            Target::Drover(drover) => {
                let expect = match version {
                    0 => Expectation::Absent,
                    version => Expectation::Version(Timestamp::from_raw(version)),
                };
                match drover.compare_and_set(key, expect, Update::Put { value, ttl_ms: None }).await? {
                    CompareAndSet::Written { commit_ts } => Ok(Some(commit_ts.raw())),
                    CompareAndSet::Failed { .. } => Ok(None),
                }
            }
            Target::Unary(unary) => unary.compare_and_set(client, key, version, value).await,
            Target::Etcd(etcd) => etcd.put_if_revision(client, key, version, value).await,
        }
    }
}
