//! `drover redis import`: copies a Redis without writers, and verifies the copy.
//!
//! The import is an ordinary client of both sides, so it verifies exactly what applications will read. `reader` turns a
//! value into commands, `pass` runs them for all keys, and this file orders the passes.
//!
//! # Invariants
//!
//! - The source is only read, and only a Drover node is written.
//! - Whatever is left out is listed.
//! - No message contains a password.

mod args;
mod endpoint;
mod inventory;
mod pass;
mod reader;
mod reply;
mod report;
mod server;

use anyhow::Context;
pub use args::Command;
use args::ImportArgs;
use drover_client::{Error, Reason};
use endpoint::Endpoint;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use inventory::{DATABASES, Inventory};
use pass::{Import, Pass, is_temporary};
use reply::{Result, refusal};
use report::{Finding, Report};
use server::{Info, Server};

use super::Global;
use super::exit::Exit;
use super::importing::retry;
use super::interrupt::Signals;
use super::output::Output;

/// Expiries are copied as points in time, so a larger difference between the clocks would distort short TTLs.
const MAX_SKEW_MS: u64 = 60_000;
const UNCHANGED: &str = "the import did not start, and nothing was changed";
const UNFINISHED: &str = "the import is unfinished, and the source is unchanged; repeat it with --replace and --to";

pub async fn run(global: &Global, Command::Import(args): Command, output: &mut Output) -> anyhow::Result<Exit> {
    let (source, target) = (Endpoint::source(&args)?, Endpoint::target(global, &args)?);
    let mut source = Server::connect(source, global.timeout).await.context(UNCHANGED)?;
    let advice = format!("{UNCHANGED}; check that --to is a node's --redis-listen address");
    let mut target = Server::connect(target, global.timeout).await.context(advice)?;
    let info = check_servers(global, &args, &mut source, &mut target).await.context(UNCHANGED)?;
    let limit = target.call(["CONFIG", "GET", "proto-max-bulk-len"]).await.context(UNCHANGED)?;
    let value_bytes = reply::number(&reply::pair(&limit)?[1])?;
    let Inventory { databases, keys, omitted } = Inventory::of(&info);
    let style = ProgressStyle::with_template("{wide_bar} {percent}%")?;
    let bar = ProgressBar::new(keys.saturating_mul(4)).with_style(style).with_finish(ProgressFinish::AndClear);
    let mut import = Import { source, target, databases, value_bytes, bar };

    let mut report = Report { keys: None, omitted, different: Vec::new() };
    report.omitted.extend(import.run(Pass::Survey).await.context(UNCHANGED)?.findings.into_iter().map(Finding::from));
    if report.omitted.is_empty() || args.allow_partial {
        let (in_flight, mut signals) = Signals::listen()?;
        in_flight.set();
        let done = signals.run_cancellable(Box::pin(copy(&mut import, args.replace, &info, &mut report))).await;
        in_flight.clear();
        done.unwrap_or_else(|| Err(Error::unknown(Reason::TimeoutIndefinite, "interrupted"))).context(UNFINISHED)?;
    }
    drop(import);
    Ok(report.print(global, args.allow_partial, output)?)
}

/// Returns the source's `INFO`.
async fn check_servers(global: &Global, args: &ImportArgs, source: &mut Server, target: &mut Server) -> Result<Info> {
    let (from, to) = (source.info("default").await?, target.info("server").await?);
    let is_other_cluster = global.expect_cluster.is_some_and(|id| to.get("drover_cluster") != Some(&id.to_string()));
    let is_shard = from.get("cluster_enabled").is_some_and(|enabled| enabled != "0");
    let is_skewed = source.now_ms().await?.abs_diff(target.now_ms().await?) > MAX_SKEW_MS;
    let faults = [
        (!to.contains_key("drover_version"), &target, "is not Drover; pass a node's Redis port in --to"),
        (is_other_cluster, &target, "is not in the cluster that --expect-cluster names"),
        (from.contains_key("drover_version"), &source, "is Drover; use `drover backup` to copy between clusters"),
        (is_shard, &source, "is a part of a Redis Cluster; only a standalone server can be imported"),
        (is_skewed, &source, "has a clock that is over a minute from Drover's, which would change TTLs; correct it"),
    ];
    if let Some((_, server, why)) = faults.into_iter().find(|(is_fault, ..)| *is_fault) {
        return Err(refusal(format!("{} {why}", server.endpoint)));
    }
    for db in DATABASES.filter(|_| !args.replace) {
        target.select(db);
        if reply::integer(&target.call(["DBSIZE"]).await?)? > 0 {
            let advice = "pass --replace with --to URL to delete the keys of all its databases";
            return Err(refusal(format!("database {db} of {} is not empty; {advice}", target.endpoint)));
        }
    }
    Ok(from)
}

async fn copy(import: &mut Import, replace: bool, before: &Info, report: &mut Report) -> Result<()> {
    if replace {
        retry(is_temporary, async || import.target.call(["FLUSHALL"]).await).await?;
    }
    let refused = import.run(Pass::Copy).await?.findings;
    let mut different = import.run(Pass::Verify).await?.findings;
    different.retain(|key, _| !refused.contains_key(key));
    let counted = import.run(Pass::Count).await?;
    report.keys = Some(counted.keys);
    report.omitted.extend(refused.into_iter().map(Finding::from));
    report.different.extend(different.into_iter().chain(counted.findings).map(Finding::from));
    if inventory::was_written(before, &retry(is_temporary, async || import.source.info("default").await).await?) {
        report.different.push(Finding { db: None, key: None, what: "the source was written during the import".into() });
    }
    Ok(())
}
