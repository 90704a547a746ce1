//! The steps of an import: check both servers, survey the source, and then copy or follow it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use drover_client::ClusterId;

use super::endpoint::Endpoint;
use super::follow::Follower;
use super::inventory::{self, DATABASES, Inventory};
use super::listener::Listener;
use super::pass::{Copier, Pass};
use super::reply::{self, Result, refusal};
use super::report::{Finding, Report};
use super::server::{Info, MAX_SKEW_MS, SKEWED, Server, warn_of_notifications};
use crate::error::Context;
use crate::retry::{is_temporary, retry};
use crate::{Monitor, Operator, Phase};

const UNCHANGED: &str = "the import did not start, and nothing was changed";

/// What an import may do.
pub struct ImportOptions {
    /// Whether to first delete all keys in Drover's Redis databases.
    pub replace: bool,
    /// Whether to leave out what Drover cannot store. An import that follows never leaves out a key for that reason.
    pub allow_partial: bool,
    /// The keys to leave out, in every database.
    pub skip: BTreeSet<Bytes>,
    /// Whether to copy while the clients run, and follow their writes until the cut-over.
    pub follow: bool,
    /// The least time for which the cut-over checks that Redis gets no writes.
    pub quiet_for: Duration,
    /// The cluster that the target must belong to.
    pub expect_cluster: Option<ClusterId>,
    /// The timeout of each request.
    pub timeout: Duration,
}

impl ImportOptions {
    /// Whether the import may succeed although `omitted` is not copied.
    pub fn allows(&self, omitted: &Finding) -> bool {
        self.allow_partial && !(self.follow && omitted.concerns_keys())
    }
}

/// An import that has checked both servers, and has not changed anything yet.
pub struct Import<'a> {
    copier: Copier<'a>,
    options: &'a ImportOptions,
    report: Report,
    next: Next,
}

/// What the survey has decided.
enum Next {
    /// The source has data that Drover cannot store.
    Refuse,
    /// Copy a stopped source, which had this `INFO` before the survey.
    Copy(Info),
    Follow(Listener),
}

impl<'a> Import<'a> {
    /// Checks both servers, and finds what Drover cannot store.
    pub async fn prepare(
        source: Endpoint,
        target: Endpoint,
        options: &'a ImportOptions,
        monitor: &'a dyn Monitor,
    ) -> crate::Result<Self> {
        let mut source = Server::connect(source, options.timeout).await.context(UNCHANGED)?;
        let advice = format!("{UNCHANGED}; check that --to is a node's --redis-listen address");
        let mut target = Server::connect(target, options.timeout).await.context(&advice)?;
        let (info, skew_ms) = check_servers(options, &mut source, &mut target).await.context(UNCHANGED)?;
        warn_of_notifications(&mut source, &mut target, monitor).await;
        let limit = target.call(["CONFIG", "GET", "proto-max-bulk-len"]).await.context(UNCHANGED)?;
        let value_bytes = reply::number(&reply::pair(&limit)?[1])?;

        let Inventory { databases, keys, omitted } = Inventory::of(&info);
        let passes = if options.follow { 3 } else { 5 };
        monitor.begin(Phase::RedisPasses, keys.saturating_mul(passes));
        let mut copier = Copier::new(source, target, databases, value_bytes, skew_ms, monitor);
        copier.skip.clone_from(&options.skip);
        let mut report = Report { omitted, ..Report::default() };
        let may_start = Box::pin(survey(&mut copier, options, &mut report)).await.context(UNCHANGED)?;
        let next = if !may_start {
            Next::Refuse
        } else if options.follow {
            Next::Follow(Listener::start(&copier.source).await.context(UNCHANGED)?)
        } else {
            Next::Copy(info)
        };
        Ok(Self { copier, options, report, next })
    }

    /// Copies and verifies the keys. If the source has data that the options do not allow to leave out, this changes
    /// nothing and returns a report without [`Report::keys`].
    ///
    /// # Errors
    /// After any error, Drover may have a part of the keys.
    pub async fn run(self, operator: &mut dyn Operator) -> crate::Result<Report> {
        let Self { mut copier, options, mut report, next } = self;
        if options.replace && !matches!(next, Next::Refuse) {
            retry(is_temporary, async || copier.target.delete_all().await).await?;
        }
        match next {
            Next::Refuse => {}
            Next::Copy(before) => copy_stopped(&mut copier, &before, &mut report).await?,
            Next::Follow(listener) => Follower::new(&mut copier, options, listener).run(operator, &mut report).await?,
        }
        let skipped = copier.skipped.into_iter().map(|place| Finding::from((place, "--skip-key names it".to_owned())));
        report.skipped.extend(skipped);
        Ok(report)
    }
}

/// Returns whether the copy may start.
async fn survey(copier: &mut Copier<'_>, options: &ImportOptions, report: &mut Report) -> Result<bool> {
    report.omitted.extend(copier.run(Pass::Survey).await?.findings.into_iter().map(Finding::from));
    let large = copier.run(Pass::Measure).await?.findings;
    let may_start =
        report.omitted.iter().all(|finding| options.allows(finding)) && (large.is_empty() || !options.follow);
    for finding in large.into_iter().map(Finding::from) {
        // The copy lists exactly those that the target refuses.
        if may_start { copier.warn(&format!("cannot copy: {finding}")) } else { report.omitted.push(finding) }
    }
    Ok(may_start)
}

/// Returns the source's `INFO`, and the difference between the clocks.
async fn check_servers(options: &ImportOptions, source: &mut Server, target: &mut Server) -> Result<(Info, i64)> {
    let from = source.info("default").await?;
    let to = target.info("server").await?;
    let is_other_cluster = options.expect_cluster.is_some_and(|id| to.get("drover_cluster") != Some(&id.to_string()));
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
        (
            options.follow && is_old,
            &source,
            "is older than Redis 6.2; stop its clients, and import it without --follow",
        ),
        (options.follow && is_replica, &source, "is a replica, which may lag at the cut-over; follow its primary"),
    ];
    if let Some((_, server, why)) = faults.into_iter().find(|(is_fault, ..)| *is_fault) {
        return Err(refusal(format!("{} {why}", server.endpoint)));
    }
    for db in DATABASES.filter(|_| !options.replace) {
        target.select(db);
        if reply::integer(&target.call(["DBSIZE"]).await?)? > 0 {
            let advice = "pass --replace with --to URL to delete the keys of all its databases";
            return Err(refusal(format!("database {db} of {} is not empty; {advice}", target.endpoint)));
        }
    }
    target.select(0);
    Ok((from, skew_ms))
}

async fn copy_stopped(copier: &mut Copier<'_>, before: &Info, report: &mut Report) -> Result<()> {
    copier.copy_and_compare(report).await?;
    if inventory::was_written(before, &retry(is_temporary, async || copier.source.info("default").await).await?) {
        report.different.push(Finding { db: None, key: None, what: "the source was written during the import".into() });
    }
    Ok(())
}
