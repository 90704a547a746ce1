use bytes::Bytes;
use drover_client::{Client, CompareAndSet, Expectation, IdempotencyKeys, Timestamp, Update};

use super::System;
use super::etcd::Etcd;
use crate::cli::{Global, UsageError};

/// Whether a request had its intended effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hit {
    /// The request found its key or applied its write.
    Yes,
    /// The result was negative: a failed comparison or an absent key.
    No,
}

/// The system that is measured. Cheap to clone; clones share connections.
#[derive(Clone)]
pub enum Target {
    Drover(Client),
    Etcd(Etcd),
}

impl Target {
    pub async fn connect(global: &Global, system: System, keyed: bool) -> anyhow::Result<Target> {
        match system {
            System::Drover => {
                let keys = if keyed { IdempotencyKeys::On } else { IdempotencyKeys::Off };
                let client = global.connect_with(global.builder().idempotency_keys(keys)).await?;
                Ok(Target::Drover(client))
            }
            System::Etcd if global.credentials.certs_dir.is_some() => {
                Err(UsageError("the etcd benchmark does not use TLS; omit --certs-dir".to_owned()).into())
            }
            System::Etcd if global.keyspace.is_some() => {
                Err(UsageError("etcd has no keyspaces; omit --keyspace and DROVER_KEYSPACE".to_owned()).into())
            }
            System::Etcd => Ok(Target::Etcd(Etcd::connect(&global.endpoints, global.timeout).await?)),
        }
    }

    /// Writes a key; the `client`'s number spreads clients over etcd's endpoints.
    pub async fn put(&self, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<Hit> {
        match self {
            Target::Drover(drover) => drover.put(key, value).await.map(drop)?,
            Target::Etcd(etcd) => etcd.put(client, key, value).await?,
        }
        Ok(Hit::Yes)
    }

    /// Reads a key, linearizably.
    pub async fn get(&self, client: usize, key: Bytes) -> anyhow::Result<Hit> {
        let found = match self {
            Target::Drover(drover) => drover.get(key).await?.is_some(),
            Target::Etcd(etcd) => etcd.get(client, key).await?,
        };
        Ok(if found { Hit::Yes } else { Hit::No })
    }

    /// Reads a key's version linearizably: on etcd, its modification revision. Returns zero if the key is absent.
    pub async fn version(&self, client: usize, key: Bytes) -> anyhow::Result<u64> {
        match self {
            Target::Drover(drover) => Ok(drover.get(key).await?.map_or(0, |version| version.commit_ts.raw())),
            Target::Etcd(etcd) => Ok(etcd.revision(client, key).await?.try_into()?),
        }
    }

    /// Writes a key if it still has `version`. Returns the new version on success.
    pub async fn compare_and_set(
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
            Target::Etcd(etcd) => {
                let written = etcd.put_if_revision(client, key, version.try_into()?, value).await?;
                Ok(written.map(u64::try_from).transpose()?)
            }
        }
    }
}
