//! `drover redis export`: the import's copy and comparison, from Drover's port to an empty Redis.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use indicatif::ProgressBar;

use super::args::ExportArgs;
use super::endpoint::{Endpoint, Side};
use super::inventory::{DATABASES, is_older};
use super::pass::{Copier, Pass};
use super::reply::{Result, refusal};
use super::report::{Finding, Report};
use super::server::Server;
use super::writes::Writes;
use super::{MAX_SKEW_MS, SKEWED, copy, warn_of_notifications};
use crate::cli::importing::{interruptible, is_temporary, retry};
use crate::cli::progress::show_phase;
use crate::cli::{Exit, Global, Output};

/// The default of `proto-max-bulk-len`, which everything in Drover fits.
const DEFAULT_VALUE_BYTES: usize = 512 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPEAT: &str = "empty the target with FLUSHALL, and repeat the export";

pub async fn run(global: &Global, args: &ExportArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let target = Endpoint::redis(Side::Target, &args.target)?;
    let source = Endpoint::drover(Side::Source, global, args.from.as_deref())?;
    let prepared = Box::pin(prepare(global, source, target)).await;
    let (mut copier, mut writes) = prepared.context("the export did not start, and nothing was changed")?;
    let mut report = Report::default();
    let work = async {
        let quiet = tokio::time::sleep(args.quiet_for);
        let copied = async {
            copy(&mut copier, &mut report).await?;
            quiet.await;
            anyhow::Ok(())
        };
        tokio::select! {
            copied = copied => copied?,
            write = first_write(&mut writes, global.timeout) => return Ok(Some(write?)),
        }
        anyhow::Ok(writes.find(global.timeout).await?)
    };
    let unfinished = format!("the export is unfinished, and Drover is unchanged; {REPEAT}");
    let write = interruptible(Box::pin(work)).await.context(unfinished)?;
    drop(copier);
    report.different.extend(write);
    let (exit, state, summary) = if !report.different.is_empty() {
        (
            Exit::No,
            "different",
            format!("the copy differs from Drover; stop the clients of both and any eviction, {REPEAT}"),
        )
    } else if !report.omitted.is_empty() {
        (Exit::No, "partial", format!("the target refused what is listed; correct that, {REPEAT}"))
    } else {
        let keys = report.keys.unwrap_or(0);
        (Exit::Done, "exported", format!("exported and verified {keys} keys; point the clients at Redis"))
    };
    Ok(report.print_as(global, (exit, state, &summary), output)?)
}

async fn first_write(writes: &mut Writes, timeout: Duration) -> Result<Finding> {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if let Some(write) = writes.find(timeout).await? {
            return Ok(write);
        }
    }
}

/// Checks both ends without changing them.
async fn prepare(global: &Global, source: Endpoint, target: Endpoint) -> anyhow::Result<(Copier, Writes)> {
    let cluster = global.connect_cluster().await?;
    let mut target = Server::connect(target, global.timeout).await?;
    let advice = "check that --from is a node's --redis-listen address, and that the user may read all keyspaces";
    let mut source = Server::connect(source, global.timeout).await.context(advice)?;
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
        (to.keys().any(|name| name.starts_with("db") && has(name, "keys=")), &target, "is not empty; use a new one"),
    ];
    if let Some((_, server, why)) = faults.into_iter().find(|(is_fault, ..)| *is_fault) {
        return Err(refusal(format!("{} {why}", server.endpoint)).into());
    }
    warn_of_notifications(&mut source, &mut target).await;
    let limit = target.setting("proto-max-bulk-len").await;
    let value_bytes = limit.and_then(|limit| limit.parse().ok()).unwrap_or(DEFAULT_VALUE_BYTES);
    let first =
        from.get("drover_keyspace").context("the source does not name its keyspace; upgrade it to release 0.7")?;
    // The watches start before the first key is read.
    let watch = async || Writes::watch(cluster.clone(), first.clone()).await;
    let writes = retry(is_temporary, watch).await?;
    let bar = ProgressBar::new(0);
    let databases = list_databases(&mut source, &bar).await?;
    target.select(databases.last().copied().unwrap_or(0));
    target.now_ms().await.context("the target needs each database that has keys in Drover")?;
    // The copy passes each key once, and the comparison twice.
    bar.set_length(bar.position() * (3 + u64::from(value_bytes < DEFAULT_VALUE_BYTES)));
    show_phase(&bar, "{wide_bar} {percent}%");
    let (skip, skipped, patched) = Default::default();
    let mut copier = Copier { source, target, databases, value_bytes, skew_ms, skip, skipped, patched, bar };
    if value_bytes < DEFAULT_VALUE_BYTES
        && let Some((place, _)) = copier.run(Pass::Measure).await?.findings.pop_first()
    {
        let why = "it exceeds the target's proto-max-bulk-len; raise that".to_owned();
        return Err(refusal(Finding::from((place, why)).to_string()).into());
    }
    Ok((copier, writes))
}

/// Returns the databases that have keys, and counts those in `bar`. `SCAN` refuses a user who may not read them all,
/// whereas `DBSIZE` and `INFO` would leave out the hidden ones.
async fn list_databases(source: &mut Server, bar: &ProgressBar) -> Result<BTreeSet<u32>> {
    show_phase(bar, "counting {pos} keys");
    let mut databases = BTreeSet::new();
    for db in DATABASES {
        source.select(db);
        let mut next = Some(0);
        while let Some(cursor) = next {
            let (cursor, names) = retry(is_temporary, async || source.scan(cursor).await).await?;
            databases.extend((!names.is_empty()).then_some(db));
            bar.inc(names.len() as u64);
            next = (cursor != 0).then_some(cursor);
        }
    }
    Ok(databases)
}
