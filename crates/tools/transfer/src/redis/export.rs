//! An export: the import's copy and comparison, from Drover's port to an empty Redis.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_client::Client;

use super::endpoint::Endpoint;
use super::inventory::{DATABASES, is_older};
use super::pass::{Copier, Pass};
use super::reply::{Result, refusal};
use super::report::{Finding, Report};
use super::server::{MAX_SKEW_MS, SKEWED, Server, warn_of_notifications};
use super::writes::Writes;
use crate::error::{Context, input};
use crate::retry::{is_temporary, retry};
use crate::{Monitor, Phase};

/// The default of `proto-max-bulk-len`, which everything in Drover fits.
const DEFAULT_VALUE_BYTES: usize = 512 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An export that has checked both servers, and has not changed anything yet.
pub struct Export<'a> {
    copier: Copier<'a>,
    writes: Writes,
    timeout: Duration,
}

impl<'a> Export<'a> {
    /// Checks both ends without changing them. `source` must be a port of `cluster`, and `timeout` limits each request.
    pub async fn prepare(
        cluster: Client,
        source: Endpoint,
        target: Endpoint,
        timeout: Duration,
        monitor: &'a dyn Monitor,
    ) -> crate::Result<Self> {
        let mut target = Server::connect(target, timeout).await?;
        let advice = "check that --from is a node's --redis-listen address, and that the user may read all keyspaces";
        let mut source = Server::connect(source, timeout).await.context(advice)?;
        let mut from = source.info("server").await?;
        let to = target.info("default").await?;
        let is_other_cluster = from.remove("drover_cluster") != Some(cluster.cluster_id().await?.to_string());
        let skew_ms = source.now_ms().await?.saturating_sub(target.now_ms().await?).saturating_abs();
        let has = |name: &str, value: &str| to.get(name).is_some_and(|found| found.starts_with(value));
        let faults = [
            (is_other_cluster, &source, "is not in the cluster at --endpoints; pass a node's Redis port in --from"),
            (to.contains_key("drover_version"), &target, "is Drover; use `drover backup` to copy between clusters"),
            (has("cluster_enabled", "1") || has("role", "slave"), &target, "is not a standalone primary"),
            (is_older(&to, [7, 0]), &target, "is older than Redis 7.0, which Drover's streams need"),
            (skew_ms > MAX_SKEW_MS, &target, SKEWED),
            (
                to.keys().any(|name| name.starts_with("db") && has(name, "keys=")),
                &target,
                "is not empty; use a new one",
            ),
        ];
        if let Some((_, server, why)) = faults.into_iter().find(|(is_fault, ..)| *is_fault) {
            return Err(refusal(format!("{} {why}", server.endpoint)).into());
        }
        warn_of_notifications(&mut source, &mut target, monitor).await;
        let limit = target.setting("proto-max-bulk-len").await;
        let value_bytes = limit.and_then(|limit| limit.parse().ok()).unwrap_or(DEFAULT_VALUE_BYTES);
        let first = from
            .get("drover_keyspace")
            .ok_or_else(|| input("the source does not name its keyspace; pass a node's Redis port in --from"))?;
        // The watches start before the first key is read.
        let watch = async || Writes::watch(cluster.clone(), first.clone()).await;
        let writes = retry(is_temporary, watch).await?;
        let (databases, keys) = list_databases(&mut source, monitor).await?;
        target.select(databases.last().copied().unwrap_or(0));
        target.now_ms().await.context("the target needs each database that has keys in Drover")?;
        // The copy passes each key once, and the comparison twice.
        monitor.begin(Phase::RedisPasses, keys * (3 + u64::from(value_bytes < DEFAULT_VALUE_BYTES)));
        let mut copier = Copier::new(source, target, databases, value_bytes, skew_ms, monitor);
        if value_bytes < DEFAULT_VALUE_BYTES
            && let Some((place, _)) = copier.run(Pass::Measure).await?.findings.pop_first()
        {
            let why = "it exceeds the target's proto-max-bulk-len; raise that".to_owned();
            return Err(refusal(Finding::from((place, why)).to_string()).into());
        }
        Ok(Self { copier, writes, timeout })
    }

    /// Copies and verifies the keys, and checks for at least `quiet_for` that no client writes to Drover.
    ///
    /// # Errors
    /// After any error, the target may have a part of the keys.
    pub async fn run(self, quiet_for: Duration) -> crate::Result<Report> {
        let Self { mut copier, mut writes, timeout } = self;
        let mut report = Report::default();
        let quiet = tokio::time::sleep(quiet_for);
        let copied = async {
            copier.copy_and_compare(&mut report).await?;
            quiet.await;
            crate::Result::<()>::Ok(())
        };
        let write = tokio::select! {
            copied = copied => copied.map(|()| None)?,
            write = first_write(&mut writes, timeout) => Some(write?),
        };
        let write = match write {
            Some(write) => Some(write),
            None => writes.find(timeout).await?,
        };
        report.different.extend(write);
        Ok(report)
    }
}

async fn first_write(writes: &mut Writes, timeout: Duration) -> Result<Finding> {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Some(write) = writes.find(timeout).await? {
            return Ok(write);
        }
    }
}

/// Returns the databases that have keys, and the number of keys. `SCAN` refuses a user who may not read them all,
/// whereas `DBSIZE` and `INFO` would leave out the hidden ones.
async fn list_databases(source: &mut Server, monitor: &dyn Monitor) -> Result<(BTreeSet<u32>, u64)> {
    monitor.begin(Phase::CountingKeys, 0);
    let mut keys = 0;
    let mut databases = BTreeSet::new();
    for db in DATABASES {
        source.select(db);
        let mut next = Some(0);
        while let Some(cursor) = next {
            let (cursor, names) = retry(is_temporary, async || source.scan(cursor).await).await?;
            databases.extend((!names.is_empty()).then_some(db));
            keys += names.len() as u64;
            monitor.set_count(keys);
            next = (cursor != 0).then_some(cursor);
        }
    }
    Ok((databases, keys))
}
