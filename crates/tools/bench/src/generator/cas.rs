//! Compare-and-set against cached versions. Each request is one call, as it is for an application that keeps the
//! version from its last response.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::Instant;

use super::PREFILL_PARALLEL;
use super::keys::key;
use super::target::Target;
use super::txn::Execution;

/// Marks a version that must be read before the next write.
const UNKNOWN: u64 = u64::MAX;

/// The cached version of each key, indexed by key number. Clones share the cache.
#[derive(Clone)]
pub struct Versions(Arc<[AtomicU64]>);

impl Versions {
    /// Reads the versions of `0..keys`.
    pub async fn read(target: &Target, keys: u64) -> anyhow::Result<Versions> {
        let reads = stream::iter((0..keys).map(|number| target.version(number as usize, key(number))));
        let versions: Vec<u64> = reads.buffered(PREFILL_PARALLEL as usize).try_collect().await?;
        Ok(Versions(versions.into_iter().map(AtomicU64::new).collect()))
    }

    /// Writes a key if it still has the cached version, and returns the send time with the result. If another client
    /// wrote the key first, the result is a miss and the next attempt rereads the version, outside the measurement.
    pub async fn compare_and_set(
        &self,
        target: &Target,
        client: usize,
        number: u64,
        value: Bytes,
    ) -> (Instant, anyhow::Result<Execution>) {
        let known = &self.0[number as usize];
        if known.load(Ordering::Relaxed) == UNKNOWN {
            match target.version(client, key(number)).await {
                Ok(version) => known.store(version, Ordering::Relaxed),
                Err(error) => return (Instant::now(), Err(error)),
            }
        }
        let version = known.load(Ordering::Relaxed);
        let started = Instant::now();
        let result = target.compare_and_set(client, key(number), version, value).await;
        if let Ok(Some(written)) = result {
            // If another client updated the cache meanwhile, keep its newer entry.
            let _ = known.compare_exchange(version, written, Ordering::Relaxed, Ordering::Relaxed);
        } else {
            known.store(UNKNOWN, Ordering::Relaxed);
        }
        (started, result.map(|written| Execution { hit: written.is_some(), runs: 1 }))
    }
}

/// Reads a key, then writes it if its version is unchanged. Starts over if the comparison fails.
pub async fn read_modify_write(target: &Target, client: usize, key: Bytes, value: Bytes) -> anyhow::Result<Execution> {
    let mut runs = 0;
    loop {
        runs += 1;
        let version = target.version(client, key.clone()).await?;
        if target.compare_and_set(client, key.clone(), version, value.clone()).await?.is_some() {
            return Ok(Execution { hit: version > 0, runs });
        }
    }
}
