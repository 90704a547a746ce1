use bytes::Bytes;
use drover_client::{Client, CompareAndSet, End, Expectation, IdempotencyKeys, Interval, ScanQuery, Timestamp, Update};

use super::channels::Channels;
use super::etcd::Etcd;
use super::keys::END;
use super::unary::Unary;
use super::{ClientKind, System};
use crate::cli::{Global, UsageError};

/// Whether a request had its intended effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hit {
    /// The request found its key or applied its write.
    Yes,
    /// The result was negative: a failed comparison or an absent key.
    No,
}

impl Hit {
    pub fn when(found: bool) -> Hit {
        if found { Hit::Yes } else { Hit::No }
    }
}

/// The system that is measured. Cheap to clone; clones share connections.
#[derive(Clone)]
pub enum Target {
    Drover(Client),
    Unary(Unary),
    Etcd(Etcd),
}

impl Target {
    pub async fn connect(global: &Global, system: System, kind: ClientKind, keyed: bool) -> anyhow::Result<Target> {
        let channels = || Channels::connect(&global.endpoints, global.timeout);
        match system {
            System::Drover if kind == ClientKind::Unary && global.credentials.user().is_some() => {
                Err(UsageError("--client unary uses neither TLS nor tokens; nothing was sent".to_owned()).into())
            }
            System::Drover => {
                let keys = if keyed { IdempotencyKeys::On } else { IdempotencyKeys::Off };
                let client = global.connect_with(global.builder().idempotency_keys(keys)).await?;
                Ok(match kind {
                    ClientKind::Native => Target::Drover(client),
                    ClientKind::Unary => {
                        let channels = channels().await.map_err(|error| {
                            let message = format!("{error:#}; nothing was sent, --client unary needs every endpoint");
                            drover_client::Error::definite(drover_client::Reason::Unavailable, message)
                        })?;
                        Target::Unary(Unary::new(channels, client.keyspace_id()))
                    }
                })
            }
            System::Etcd if global.credentials.certs_dir.is_some() => {
                Err(UsageError("the etcd benchmark does not use TLS; omit --certs-dir".to_owned()).into())
            }
            System::Etcd if global.keyspace.is_some() => {
                Err(UsageError("etcd has no keyspaces; omit --keyspace and DROVER_KEYSPACE".to_owned()).into())
            }
            System::Etcd => Ok(Target::Etcd(Etcd(channels().await?))),
        }
    }

    /// Writes a key; the `client`'s number spreads unary clients over the endpoints.
    pub async fn put(&self, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<Hit> {
        match self {
            Target::Drover(drover) => drover.put(key, value).await.map(drop)?,
            Target::Unary(unary) => unary.put(client, key, value).await?,
            Target::Etcd(etcd) => etcd.put(client, key, value).await?,
        }
        Ok(Hit::Yes)
    }

    /// Reads up to `limit` rows from `start`, linearizably, and returns their number.
    pub async fn scan(&self, client: usize, start: Bytes, limit: u64) -> anyhow::Result<u64> {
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
    pub async fn version(&self, client: usize, key: Bytes) -> anyhow::Result<u64> {
        match self {
            Target::Drover(drover) => Ok(drover.get(key).await?.map_or(0, |version| version.commit_ts.raw())),
            Target::Unary(unary) => unary.version(client, key).await,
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
            Target::Unary(unary) => unary.compare_and_set(client, key, version, value).await,
            Target::Etcd(etcd) => {
                let written = etcd.put_if_revision(client, key, version.try_into()?, value).await?;
                Ok(written.map(u64::try_from).transpose()?)
            }
        }
    }
}
