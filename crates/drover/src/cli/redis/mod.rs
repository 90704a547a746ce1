//! `drover redis import`: copies a Redis, and verifies the copy once it has no writers.
//!
//! The import is an ordinary client of both sides, so it verifies exactly what applications will read. `reader` turns a
//! value into commands, `pass` runs them for all keys, and this file orders the passes. With `--follow`, `follow` does: `feed`
//! names the keys that change, and `patch` updates the large ones in place. `export` runs the same passes in the other
//! direction, while `writes` watches Drover for clients.
//!
//! # Invariants
//!
//! - The source is only read. An import writes only to Drover, and an export only to a server that was empty.
//! - Whatever is left out is listed.
//! - No message contains a password.

mod args;
mod endpoint;
mod export;
mod feed;
mod follow;
mod inventory;
mod pass;
mod patch;
mod reader;
mod reply;
mod report;
mod server;
mod writes;

use std::io::IsTerminal;

use anyhow::Context;
pub use args::Command;
use args::ImportArgs;
use endpoint::{Endpoint, Side};
use feed::Feed;
use follow::Follower;
use inventory::{DATABASES, Inventory};
use pass::{Copier, Pass};
use reply::{Result, refusal};
use report::{Finding, Report};
use server::{Info, Server};

use super::importing::{interruptible, is_temporary, retry};
use super::{Exit, Global, Output, UsageError, progress};

/// Expiries are copied as points in time, so a larger difference between the clocks would distort short TTLs.
const MAX_SKEW_MS: i64 = 60_000;
const SKEWED: &str = "has a clock that is over a minute from Drover's, which would change TTLs; correct it";
const UNCHANGED: &str = "the import did not start, and nothing was changed";
const UNFINISHED: &str = "the import is unfinished, and the source is unchanged; repeat it with --replace and --to";

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let args = match command {
        Command::Import(args) => args,
        Command::Export(args) => return Box::pin(export::run(global, &args, output)).await,
    };
    let source = Endpoint::redis(Side::Source, &args.source)?;
    let target = Endpoint::drover(Side::Target, global, args.to.as_deref())?;
    let skip = args.skip_key.iter().map(|name| global.notation().parse(name)).collect::<Result<_, _>>()?;
    if args.follow && args.cut_over_when.is_none() && !std::io::stdin().is_terminal() {
        let message = "there is no terminal to confirm the cut-over; nothing was sent; pass --cut-over-when FILE";
        return Err(UsageError(message.to_owned()).into());
    }
    let mut source = Server::connect(source, global.timeout).await.context(UNCHANGED)?;
    let advice = format!("{UNCHANGED}; check that --to is a node's --redis-listen address");
    let mut target = Server::connect(target, global.timeout).await.context(advice)?;
    let (info, skew_ms) = check_servers(global, &args, &mut source, &mut target).await.context(UNCHANGED)?;
    warn_of_notifications(&mut source, &mut target).await;
    let limit = target.call(["CONFIG", "GET", "proto-max-bulk-len"]).await.context(UNCHANGED)?;
    let value_bytes = reply::number(&reply::pair(&limit)?[1])?;
    let Inventory { databases, keys, omitted } = Inventory::of(&info);
    let bar = progress::bar(keys.saturating_mul(if args.follow { 3 } else { 5 }), "{wide_bar} {percent}%");
    let (skipped, patched) = Default::default();
    let mut import = Copier { source, target, databases, value_bytes, skew_ms, skip, skipped, patched, bar };

    let mut report = Report { omitted, ..Report::default() };
    if Box::pin(survey(&mut import, &args, &mut report)).await.context(UNCHANGED)? {
        let feed = if args.follow { Some(Feed::start(&import.source).await.context(UNCHANGED)?) } else { None };
        let work = async {
            if args.replace {
                retry(is_temporary, async || import.target.delete_all().await).await?;
            }
            match feed {
                Some(feed) => Follower::new(&mut import, &args, feed).run(global, output, &mut report).await,
                None => Ok(copy_stopped(&mut import, &info, &mut report).await?),
            }
        };
        interruptible(Box::pin(work)).await.context(UNFINISHED)?;
    }
    drop(import.bar);
    report.skipped.extend(import.skipped.into_iter().map(|place| Finding::from((place, "--skip-key names it".into()))));
    Ok(report.print(global, &args, output)?)
}

/// Settings are not copied, and without this one subscribers would silently get nothing.
async fn warn_of_notifications(source: &mut Server, target: &mut Server) {
    let name = "notify-keyspace-events";
    let wanted = source.setting(name).await;
    let found = target.setting(name).await;
    if let Some(events) = wanted.filter(|events| !events.is_empty() && Some(events) != found.as_ref()) {
        super::notice(&format!("warning: settings are not copied; run `CONFIG SET {name} {events}` on the target"));
    }
}

/// Returns whether the copy may start.
async fn survey(import: &mut Copier, args: &ImportArgs, report: &mut Report) -> Result<bool> {
    report.omitted.extend(import.run(Pass::Survey).await?.findings.into_iter().map(Finding::from));
    let large = import.run(Pass::Measure).await?.findings;
    let may_start = report.omitted.iter().all(|finding| args.allows(finding)) && (large.is_empty() || !args.follow);
    for finding in large.into_iter().map(Finding::from) {
        // The copy lists exactly those that the target refuses.
        if may_start { import.warn(&format!("cannot copy: {finding}")) } else { report.omitted.push(finding) }
    }
    Ok(may_start)
}

/// Returns the source's `INFO`, and the difference between the clocks.
async fn check_servers(
    global: &Global,
    args: &ImportArgs,
    source: &mut Server,
    target: &mut Server,
) -> Result<(Info, i64)> {
    let from = source.info("default").await?;
    let to = target.info("server").await?;
    let is_other_cluster = global.expect_cluster.is_some_and(|id| to.get("drover_cluster") != Some(&id.to_string()));
    let is_shard = from.get("cluster_enabled").is_some_and(|enabled| enabled != "0");
    let skew_ms = source.now_ms().await?.saturating_sub(target.now_ms().await?).saturating_abs();
    let is_skewed = skew_ms > MAX_SKEW_MS;
    let is_old = inventory::is_older(&from, [6, 2]);
    let is_replica = from.get("role").is_some_and(|role| role == "slave");
    let faults = [
        (!to.contains_key("drover_version"), &target, "is not Drover; pass a node's Redis port in --to"),
        (is_other_cluster, &target, "is not in the cluster that --expect-cluster names"),
        (from.contains_key("drover_version"), &source, "is Drover; use `drover backup` to copy between clusters"),
        (is_shard, &source, "is a part of a Redis Cluster; only a standalone server can be imported"),
        (is_skewed, &source, SKEWED),
        (args.follow && is_old, &source, "is older than Redis 6.2; stop its clients, and import it without --follow"),
        (args.follow && is_replica, &source, "is a replica, which may lag at the cut-over; follow its primary"),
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
    target.select(0);
    Ok((from, skew_ms))
}

/// Copies all keys, and then compares them.
async fn copy(copier: &mut Copier, report: &mut Report) -> Result<()> {
    let refused = copier.run(Pass::Copy).await?.findings;
    let mut compared = copier.compare(None).await?;
    compared.findings.retain(|place, _| !refused.contains_key(place));
    report.keys = Some(compared.keys);
    report
        .omitted
        .retain(|surveyed| surveyed.db.zip(surveyed.key.clone()).is_none_or(|place| !refused.contains_key(&place)));
    report.omitted.extend(refused.into_iter().map(Finding::from));
    report.different.extend(compared.findings.into_iter().map(Finding::from));
    Ok(())
}

async fn copy_stopped(import: &mut Copier, before: &Info, report: &mut Report) -> Result<()> {
    copy(import, report).await?;
    if inventory::was_written(before, &retry(is_temporary, async || import.source.info("default").await).await?) {
        report.different.push(Finding { db: None, key: None, what: "the source was written during the import".into() });
    }
    Ok(())
}
