//! The phases of an import from a running Redis: copy, follow, and cut over.
//!
//! Following only shortens the cut-over, and may leave any key wrong. The result rests on the comparison of all keys
//! with a source that has no writers.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_resp::Reply;
use tokio::time::Instant;

use super::import::ImportOptions;
use super::inventory::Inventory;
use super::listener::{Changes, Listener};
use super::pass::{Copier, Outcome, Pass, Place, Places};
use super::reply::{Result, refusal};
use super::report::{Finding, Report};
use super::server::command;
use crate::operator::{Following, Operator, POLL_INTERVAL};
use crate::retry::{is_temporary, retry};

/// The import has caught up if a round is this short, or no shorter than the last.
const SHORT_ROUND: Duration = Duration::from_secs(1);
/// How many of a writer's keys are reported.
const SHOWN_KEYS: usize = 10;

pub struct Follower<'a, 'm> {
    copier: &'a mut Copier<'m>,
    options: &'a ImportOptions,
    listener: Listener,
    /// The keys to copy again.
    dirty: Places,
    /// Why `dirty` is incomplete.
    gap: Option<&'static str>,
    /// The last `XINFO GROUPS` of the patched streams.
    groups: BTreeMap<Place, Reply>,
    omitted: Vec<Finding>,
}

impl<'a, 'm> Follower<'a, 'm> {
    pub fn new(copier: &'a mut Copier<'m>, options: &'a ImportOptions, listener: Listener) -> Self {
        Self {
            copier,
            options,
            listener,
            dirty: Places::new(),
            gap: None,
            groups: BTreeMap::new(),
            omitted: Vec::new(),
        }
    }

    pub async fn run(mut self, operator: &mut dyn Operator, report: &mut Report) -> crate::Result<()> {
        // The survey's list of databases is older than the listener.
        self.list_databases().await?;
        complete(self.copier.run(Pass::Patch).await?)?;
        self.copier.monitor.end();
        loop {
            self.catch_up().await?;
            operator.announce(Following::Redis);
            let mut confirmation = operator.confirmation();
            loop {
                match tokio::time::timeout(POLL_INTERVAL, &mut confirmation).await {
                    Ok(result) => break result?,
                    Err(_) => self.round().await?,
                }
            }
            let (keys, different) = self.cut_over().await?;
            if different.is_empty() || !operator.can_confirm_again() {
                report.keys = Some(keys);
                report.omitted = self.omitted;
                report.different = different;
                return Ok(());
            }
            different.iter().for_each(|finding| self.copier.warn(&format!("cannot cut over: {finding}")));
        }
    }

    async fn catch_up(&mut self) -> Result<()> {
        let mut last = Duration::MAX;
        loop {
            let start = Instant::now();
            self.round().await?;
            if !(SHORT_ROUND..last).contains(&start.elapsed()) {
                return Ok(());
            }
            last = start.elapsed();
        }
    }

    /// Copies what has changed so far.
    async fn round(&mut self) -> Result<()> {
        self.take_changes().await?;
        retry(is_temporary, async || self.poll_groups().await).await?;
        if let Some(why) = self.gap.take() {
            self.copier.warn(&format!("{why}; comparing all keys again"));
            self.dirty.extend(self.copier.compare(None).await?.findings.into_keys());
        }
        complete(self.copier.run_on(Pass::Patch, &std::mem::take(&mut self.dirty)).await?)
    }

    /// Returns the number of keys, and what differs.
    async fn cut_over(&mut self) -> Result<(usize, Vec<Finding>)> {
        let start = Instant::now();
        self.round().await?;
        let mut outcome = self.copier.compare(None).await?;
        let needs_repair = !outcome.findings.is_empty();
        // The first repair finds what tracking did not report, and the second what a patch cannot see.
        for repair in [Some(Pass::Patch), Some(Pass::Copy), None] {
            if repair.is_none() {
                tokio::time::sleep(self.options.quiet_for.saturating_sub(start.elapsed())).await;
            }
            let writes = writes_in(self.take_changes().await?);
            if !writes.is_empty() {
                return Ok((outcome.keys, writes));
            }
            let mut places: Places = outcome.findings.into_keys().collect();
            if let Some(pass) = repair.filter(|_| !places.is_empty()) {
                if pass == Pass::Copy {
                    self.copier.warn(&format!("copying {} keys again from their start", places.len()));
                }
                complete(self.copier.run_on(pass, &places).await?)?;
            }
            // Without a writer, these have expired or were evicted.
            places.append(&mut self.dirty);
            outcome.findings = self.copier.compare(Some(&places)).await?.findings;
        }
        let keys = if needs_repair { self.copier.run(Pass::Count).await?.keys } else { outcome.keys };
        Ok((keys, outcome.findings.into_iter().map(Finding::from).collect()))
    }

    /// Also notes them for the next round.
    async fn take_changes(&mut self) -> Result<Changes> {
        let changes = retry(is_temporary, async || self.listener.take(&self.copier.source).await).await?;
        // In this order, the list has the database of every change.
        self.list_databases().await?;
        for db in &self.copier.databases {
            self.dirty.extend(changes.names.iter().map(|name| (*db, name.clone())));
        }
        self.gap = self.gap.or(changes.gap);
        Ok(changes)
    }

    async fn list_databases(&mut self) -> Result<()> {
        let inventory = Inventory::of(&retry(is_temporary, async || self.copier.source.info("default").await).await?);
        if let Some(finding) = inventory.omitted.iter().find(|finding| !self.options.allows(finding)) {
            return Err(refusal(format!("cannot copy: {finding}; remove that from the source")));
        }
        self.copier.databases.extend(inventory.databases);
        self.omitted = inventory.omitted;
        Ok(())
    }

    /// Tracking does not report deliveries and acknowledgements.
    async fn poll_groups(&mut self) -> Result<()> {
        let Copier { source, databases, patched, .. } = &mut *self.copier;
        self.groups.retain(|place, _| patched.contains_key(place));
        for db in databases.iter() {
            let streams = patched.iter().filter(|(place, kind)| place.0 == *db && *kind == "stream");
            let commands: Vec<_> =
                streams.clone().map(|(place, _)| command("XINFO GROUPS", &place.1, Vec::new())).collect();
            source.select(*db);
            for ((place, _), groups) in streams.zip(source.send(&commands).await?) {
                if self.groups.insert(place.clone(), groups.clone()) != Some(groups) {
                    self.dirty.insert(place.clone());
                }
            }
        }
        Ok(())
    }
}

/// Fails if a copy left a key out.
fn complete(mut copied: Outcome) -> Result<()> {
    let Some(finding) = copied.findings.pop_first().map(Finding::from) else { return Ok(()) };
    Err(refusal(format!("cannot copy: {finding}; remove that key, or name it in --skip-key")))
}

/// Empty if the source certainly had no writer.
fn writes_in(changes: Changes) -> Vec<Finding> {
    let Some(what) = changes.gap.or(changes.was_written.then_some("the source was written")) else { return Vec::new() };
    let keys = changes.names.into_iter().take(SHOWN_KEYS).map(|name| (Some(name), "it changed or expired"));
    let finding = |(key, what)| Finding { db: None, key, what: format!("{what} during the cut-over") };
    [(None, what)].into_iter().chain(keys).map(finding).collect()
}
