//! Makes a standby an ordinary cluster, with the rows of exactly one backup.

use std::time::Duration;

use drover_client::{DEFAULT_KEYSPACE, Descent, Interval, Standby, StandbyProgress, StandbyState, Timestamp};
use drover_wire::proto::v1::change_standby_request::Step;
use futures::TryStreamExt;
use futures::future::try_join_all;

use super::Follower;
use super::claim::Claim;
use super::renumber::ReusedIds;
use crate::error::refuse;
use crate::patch::get_some;
use crate::plan::pieces::outside_prefixes;
use crate::plan::served::{last_revision, mark};
use crate::plan::standby::restore_job;
use crate::restore::mirror::overwrite;
use crate::{Cluster, Connection, Error, Keyspace, Read, Result, ServedChange};

/// How often a promotion tries to take over from a follower that keeps recording its progress.
const CLAIM_ATTEMPTS: u32 = 10;
/// Added to the observed lead of the source's clock. Backups are seconds old when the follower reads them, so they
/// understate the lead.
const LEAD_MARGIN_MS: u64 = 10_000;
/// The longest that a promotion waits for a source's clock.
const MAX_LEAD_MS: u64 = 60_000;

/// A complete promotion.
#[derive(Debug)]
pub struct Promoted {
    /// The backup whose rows the cluster has, with its cluster and its snapshot.
    pub source: String,
    pub backup: String,
    pub at: Timestamp,
    pub warnings: Vec<String>,
}

impl Follower {
    /// Applies the newest backup, and opens the cluster. Repeating it completes an interrupted promotion.
    pub async fn promote(&self, ids: ReusedIds) -> Result<Promoted> {
        let read = async |progress: Option<&StandbyProgress>| {
            let catalog = self.runner.repository.catalog().await?;
            let (target, warning) = self.target(&catalog, progress)?;
            if let Some(warning) = warning {
                refuse!("{warning}; nothing was changed");
            }
            if target.job.precedes_stop {
                refuse!(
                    "the repository lacks the source's last writes, because `drover standby stop-writes REPO` has not \
                     finished; nothing was changed; repeat that command on the source, or if the source is lost, pass \
                     --last-applied in place of the repository"
                );
            }
            Ok(catalog)
        };
        let check = async |status: &Standby| read(status.progress.as_ref()).await.map(drop);
        promote(&self.connection, ids, check, async |claim: &mut Claim| {
            // Read the catalog again. The follower may have begun a backup that the first read lacked.
            let catalog = read(Some(&claim.progress)).await?;
            let (target, _) = self.target(&catalog, Some(&claim.progress))?;
            claim.position.learn_revisions(&catalog);
            Ok(claim.apply(&self.runner, &catalog, target).await?.warnings)
        })
        .await
    }

    /// Opens the cluster at the last backup that it has applied whole, without the repository.
    pub async fn promote_last_applied(connection: &Connection, ids: ReusedIds) -> Result<Promoted> {
        let check = async |status: &Standby| {
            status.progress.as_ref().and_then(|it| it.backup.as_ref()).map(drop).ok_or_else(no_whole_backup)
        };
        promote(connection, ids, check, async |claim: &mut Claim| {
            if claim.position.partial.is_some() {
                claim.roll_back().await?;
            }
            claim.finish().await
        })
        .await
    }
}

/// Promotes the standby. Runs `check` before fencing the follower, and `complete` after.
async fn promote(
    connection: &Connection,
    ids: ReusedIds,
    check: impl AsyncFn(&Standby) -> Result<()>,
    complete: impl AsyncFnOnce(&mut Claim) -> Result<Vec<String>>,
) -> Result<Promoted> {
    let status = connection.standby().await?;
    match status.state() {
        StandbyState::Unspecified => refuse!("the cluster is not a standby; nothing was changed; check --endpoints"),
        StandbyState::Promoted => return Ok(promoted(status, vec!["it was already promoted".to_owned()])),
        _ => check(&status).await?,
    }
    let mut claim = take_over(connection).await?;
    let finished = async {
        let began = claim.connection.now().await?;
        let mut warnings = complete(&mut claim).await?;
        if let Some(obstacle) = claim.renumber().await? {
            warnings.push(ids.check(obstacle)?);
        }
        warnings.extend(claim.record_descent(began).await?);
        claim.open_keyspaces().await?;
        Ok(promoted(claim.send(Step::Finish).await?, warnings))
    };
    let finished = finished.await;
    if finished.is_err() {
        // If this fails too, the follower waits until the promotion is repeated.
        let _ = claim.send(Step::Resume).await;
    }
    finished
}

async fn take_over(connection: &Connection) -> Result<Claim> {
    let mut status = connection.standby().await?;
    let mut attempts = 1;
    loop {
        let error = match Claim::take(connection, &status, true).await {
            Err(Error::Cluster(error)) if !error.is_unknown() && attempts < CLAIM_ATTEMPTS => error,
            taken => return taken,
        };
        let before = std::mem::replace(&mut status, connection.standby().await?);
        if status.version == before.version {
            return Err(error.into());
        }
        attempts += 1;
    }
}

fn promoted(status: Standby, warnings: Vec<String>) -> Promoted {
    let progress = status.progress.unwrap_or_default();
    let backup = progress.backup.unwrap_or_default();
    let at = Timestamp::from_raw(progress.backup_at);
    Promoted { source: progress.source, backup, at, warnings }
}

fn no_whole_backup() -> Error {
    let why = "the standby has no whole backup to return to; nothing was changed; promote it with the repository";
    Error::Refused(why.to_owned())
}

impl Claim {
    /// Rolls back an uncommitted round, by restoring each changed key to its value at the held snapshot.
    async fn roll_back(&mut self) -> Result<()> {
        let since = Timestamp::from_raw(self.progress.consistent_at.ok_or_else(no_whole_backup)?);
        let connection = &self.connection;
        let mut found = connection.keyspaces().await?.named;
        let at = connection.now().await?;
        // A forwarded key may be too long for `default`, so each prefix is undone through its keyspace.
        let named = found.iter().filter(|one| !one.prefix.is_empty() || self.position.has_keyspace(&one.name));
        let mut ranges: Vec<_> = named.map(|one| (one.name.clone(), Interval::all())).collect();
        ranges.extend(outside_prefixes(&found).into_iter().map(|keys| (DEFAULT_KEYSPACE.to_owned(), keys)));
        for (name, range) in ranges {
            let cluster = connection.keyspace(&name).await?;
            let mut pages = cluster.read(Read::new(range, at, Some(since)));
            while let Some(page) = pages.try_next().await? {
                let mut keys: Vec<_> = page.into_iter().map(|version| version.key).collect();
                keys.dedup();
                let mut done = 0;
                let mut limit = keys.len();
                while done < keys.len() {
                    let rows = get_some(&*cluster, &keys[done..], since, &mut limit).await?;
                    overwrite(&*cluster, &rows).await?;
                    done += rows.len();
                }
            }
        }
        // Drop the keyspaces that the round created. Keep a prefix that a 0.7 follower adopted, because its keyspace
        // now owns keys that were in `default`.
        found.retain(|one| !one.is_adopted() && !self.position.has_keyspace(&one.name));
        connection.drop_keyspaces(&found).await?;
        self.position.partial = None;
        Ok(())
    }

    /// Records the source as an ancestor, and waits until the cluster's clock has passed every timestamp that the
    /// source had issued when the promotion `began`. Once promoted, the cluster can then reject all those timestamps.
    /// Returns a warning if it cannot guarantee that.
    async fn record_descent(&self, began: Timestamp) -> Result<Option<String>> {
        let applied = self.applied()?;
        let connection = &self.connection;
        let lead_ms = self.position.lead.0;
        connection.record_descent(&applied.history()?.bequeath(Descent::Promotion, applied.at), &[]).await?;
        let passed = began.physical().saturating_add_ms(lead_ms.min(MAX_LEAD_MS) + LEAD_MARGIN_MS);
        while lead_ms > 0 && connection.now().await?.physical() <= passed {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok((lead_ms > MAX_LEAD_MS).then(|| {
            format!(
                "the source's clock was {} s ahead, so its last timestamps may seem valid: start watches afresh",
                lead_ms / 1_000
            )
        }))
    }

    /// Ends the import of each served keyspace as a restore does. The ports stay closed until the promotion ends.
    async fn open_keyspaces(&self) -> Result<()> {
        let applied = self.applied()?;
        let connection = &self.connection;
        let served: Vec<_> = applied.keyspaces.iter().filter(|one| one.served.is_some()).cloned().collect();
        // Restart the imports. A failed promotion may have attached some keyspaces, at revisions that the source has
        // since passed.
        connection.set_up_keyspaces(&served).await?;
        let now = connection.now().await?;
        let mark = [mark(&restore_job(applied, &self.position.cluster))];
        let open = async |keyspace: &Keyspace| {
            if keyspace.revisions().is_none() {
                overwrite(&*connection.keyspace(&keyspace.name).await?, &mark).await?;
            }
            let last_revision = last_revision(self.position.revisions.get(&keyspace.name).into_iter().flatten(), now);
            connection.change_served(keyspace, ServedChange::EndImport { last_revision }).await
        };
        try_join_all(served.iter().map(open)).await?;
        Ok(())
    }
}
