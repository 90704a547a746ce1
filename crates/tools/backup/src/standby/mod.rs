//! Keeps a cluster at the state of the newest backup in a repository, and promotes it
//! (`docs/internals/design/0052-standby.md`).
//!
//! `claim` makes this process the only writer, and stores its position. `apply` brings the standby to one backup, using
//! `keyspaces` and `settings`. `promote` turns the standby into an ordinary cluster. `plan::standby` plans each round.
//! `renumber` replaces the keyspace ids of a standby that release 0.8 has filled.
//!
//! # Invariants
//!
//! - The repository is only read.
//! - The stored position always covers every write that may have happened.
//! - After a failure, the next write needs a new claim, because a transaction may still be in flight.

mod apply;
mod claim;
mod keyspaces;
mod promote;
mod renumber;
mod settings;

use std::time::Duration;

use drover_client::{Standby, StandbyProgress, StandbyState};
pub use promote::Promoted;
pub use renumber::ReusedIds;

use self::claim::Claim;
use crate::cluster::retry;
use crate::error::refuse;
use crate::plan::cadence::{Period, Poll};
use crate::plan::lineage::follow;
use crate::plan::standby::Position;
use crate::{Backup, BackupJob, Catalog, Cluster, Connection, Result, Runner};

/// How often a follower asks whether a promotion has ended.
const PROMOTION_POLL: Duration = Duration::from_millis(500);

/// Applies the backups of one cluster to a standby.
pub struct Follower {
    runner: Runner,
    connection: Connection,
    /// The lineage or cluster that the operator has chosen to follow.
    source: Option<String>,
    claim: Option<Claim>,
    poll: Poll,
}

/// The result of [`Follower::step`].
#[derive(Debug)]
pub enum Step {
    Applied(Box<Applied>),
    /// There is no newer backup, or a promotion is running.
    Idle {
        warning: Option<String>,
        /// How long to wait before the next step.
        pause: Duration,
    },
    /// Another follower has taken over.
    Replaced,
    Promoted,
}

/// A backup that the standby has reached.
#[derive(Debug)]
pub struct Applied {
    pub backup: BackupJob,
    /// The rows that were read and put.
    pub rows: u64,
    /// Whether any keyspace was compared, instead of getting only changes.
    pub compared: bool,
    pub warnings: Vec<String>,
}

impl Follower {
    /// `runner` has the repository and the limits, and `connection` leads to its cluster.
    pub fn new(mut runner: Runner, connection: Connection, source: Option<String>) -> Self {
        runner.repository.is_read_only = true;
        Self { runner, connection, source, claim: None, poll: Poll::default() }
    }

    /// Switches to a reopened repository and cluster connection. The follower keeps its epoch, so that it still notices
    /// if another follower has taken over.
    pub async fn reopen(&mut self, runner: Runner, connection: Connection) -> Result<()> {
        if let Some(claim) = &mut self.claim {
            claim.reconnect(&connection).await?;
        }
        *self = Self { claim: self.claim.take(), ..Self::new(runner, connection, self.source.take()) };
        Ok(())
    }

    /// Reports `failure` in the standby's status, where it stays until a step succeeds. The repository's location is
    /// redacted from the message.
    ///
    /// It does nothing if the cluster is down or is no standby. The lag then shows the failure.
    pub async fn report(&self, failure: &str) {
        let _ = self.connection.report(&failure.replace(&self.runner.repository.canonical_name(), "REPO")).await;
    }

    /// Checks the repository, and makes an empty cluster a standby or takes one over.
    pub async fn start(&mut self) -> Result<()> {
        let status = self.connection.standby().await?;
        if !matches!(status.state(), StandbyState::Promoting | StandbyState::Promoted) {
            self.target(&self.runner.repository.catalog().await?, status.progress.as_ref())?;
            self.claim = Some(Claim::take(&self.connection, &status, false).await?);
        }
        Ok(())
    }

    /// Applies the newest backup, if the standby lacks it. It may be called again after any error.
    pub async fn step(&mut self) -> Result<Step> {
        let status = self.claim.as_ref().map_or(&self.connection, |claim| &claim.connection).standby().await?;
        match status.state() {
            StandbyState::Promoted => return Ok(Step::Promoted),
            StandbyState::Promoting => {
                self.claim = None;
                return Ok(Step::Idle { warning: None, pause: PROMOTION_POLL });
            }
            StandbyState::Unspecified => return Ok(Step::Replaced),
            _ if status.is_replaced => return Ok(Step::Replaced),
            _ => {}
        }
        let step = self.follow(&status).await?;
        if !status.failure.is_empty() {
            self.connection.report("").await?;
        }
        Ok(step)
    }

    async fn follow(&mut self, status: &Standby) -> Result<Step> {
        let catalog = self.runner.repository.catalog().await?;
        let claim =
            match self.claim.take().filter(|claim| !claim.may_have_writes_in_flight && claim.version == status.version)
            {
                Some(claim) => claim,
                None => Claim::take(&self.connection, status, false).await?,
            };
        let target = self.target(&catalog, Some(&claim.progress));
        let claim = self.claim.insert(claim);
        let (target, warning) = target?;
        let now = claim.connection.now().await?;
        self.poll.see(target.job.at, Period::of(&catalog, &target.job), now);
        let step = match claim.position.has(&target.job) && !claim.position.is_unfinished() {
            true => Step::Idle { warning, pause: self.poll.pause(now) },
            false => Step::Applied(Box::new(claim.apply(&self.runner, &catalog, target).await?)),
        };
        // Do this last, so that its failure does not stop a backup from being applied. Only a promotion needs it.
        claim.renumber().await?;
        Ok(step)
    }

    /// Chooses the backup to apply. Also returns a warning if the operator might have meant another source cluster.
    ///
    /// A standby keeps following the same source. Otherwise the first backup of a site that was rebuilt empty would
    /// erase the standby.
    fn target<'a>(
        &self,
        catalog: &'a Catalog,
        progress: Option<&StandbyProgress>,
    ) -> Result<(&'a Backup, Option<String>)> {
        let progress = progress.cloned().unwrap_or_default();
        // The position is available only after a claim. Before that, look the applied backup up in the catalog, which
        // fails if it was pruned.
        let listed = || Some(catalog.backup(&progress.backup.as_ref()?.parse().ok()?).ok()?.job.clone());
        let applied = Position::as_stored(&progress.position)?.applied.or_else(listed);
        let begun = Some(&*progress.source).filter(|id| !id.is_empty());
        let (target, warning) = follow(catalog, self.source.as_deref(), applied.as_ref(), begun)?;
        self.runner.repository.identities.check(&target.job)?;
        Ok((target, warning))
    }
}

impl Runner {
    /// Refuses to back up a standby. Its snapshot may hold a half-applied backup, and the keyspaces of its protocol
    /// ports could not be restored. Returns whether the cluster's writes are stopped.
    pub(crate) async fn check_not_standby(&self) -> Result<bool> {
        let Some(connection) = self.cluster.connection() else { return Ok(false) };
        let found = retry!(connection.client.keyspaces(false))?;
        if !matches!(found.standby.unwrap_or_default().state(), StandbyState::Unspecified | StandbyState::Promoted) {
            refuse!("the cluster is a standby; nothing was changed; back it up after its promotion");
        }
        Ok(found.writes_stopped)
    }

    /// Refuses a restore up front if the cluster accepts no writes. Otherwise the restore would fail at its first
    /// write, and leave an unfinished job in the repository.
    pub(crate) async fn check_takes_writes(&self) -> Result<()> {
        let Some(connection) = self.cluster.connection() else { return Ok(()) };
        let found = retry!(connection.client.keyspaces(false))?;
        if !matches!(found.standby.unwrap_or_default().state(), StandbyState::Unspecified | StandbyState::Promoted) {
            refuse!("the cluster is a standby; nothing was changed; check --endpoints, or restore after its promotion");
        }
        if found.writes_stopped {
            refuse!(
                "writes are stopped; nothing was changed; check --endpoints, or run `drover standby resume-writes`"
            );
        }
        Ok(())
    }
}
