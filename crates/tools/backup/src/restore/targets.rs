//! The steps of a restore before and after its rows. Each runs under a [claim](super::claim).
//!
//! The first steps detach served keyspaces and lift quotas, and the last ones undo that. A runner may stall just before
//! it records the end, while another repeats the first steps, which the end would then leave in force. So a runner
//! records [`Milestone::Counted`] before the last steps, and the first ones then leave their results alone.

use futures::FutureExt;

use super::claim::Claim;
use super::{Restored, Work};
use crate::format::fact::Fact;
use crate::format::shared::Milestone;
use crate::limits::{lift_quotas, set_limits};
use crate::plan::descent::{self, Record};
use crate::plan::pieces::Piece;
use crate::plan::staging::{REUSED_IDS_WARNING, misnumbered};
use crate::settings::write_settings;
use crate::{Error, RestoreJob, Result, Runner, Tally};

impl Work {
    fn needs_setup(&self) -> bool {
        let has_served = self.pieces.iter().any(|piece| piece.served.is_some());
        has_served || !self.keyspaces.is_empty() || !self.replaced_quotas.is_empty()
    }
}

impl Runner {
    /// Sets up the keyspaces, detaches the served ones, and lifts the quotas that the settings will replace. Returns the
    /// indexes of the pieces that take rows, which excludes the served keyspaces that another run has completed.
    pub(super) async fn open_targets(&self, work: &Work, is_resumed: bool) -> Result<Vec<usize>> {
        if !work.needs_setup() {
            return Ok((0..work.pieces.len()).collect());
        }
        let steps = |runner: Runner| async move { runner.first_steps(work, is_resumed).await }.boxed();
        self.with_claim(&work.job.id, Claim::Setup, steps).await
    }

    async fn first_steps(&self, work: &Work, is_resumed: bool) -> Result<Vec<usize>> {
        let id = &work.job.id;
        // The catalog was read after the claim was taken.
        let is_counted = self.repository.milestones(id, false).await?.is_counted;
        for keyspace in &work.keyspaces {
            self.check_open(id).await?;
            self.cluster.set_up_keyspace(keyspace).await?;
        }
        let mut open = Vec::new();
        for (index, piece) in work.pieces.iter().enumerate() {
            if let Some(served) = &piece.served {
                self.check_open(id).await?;
                if !self.begin_served(&work.job, served, is_resumed || is_counted, is_counted).await? {
                    continue;
                }
            }
            open.push(index);
        }
        if !is_counted && !work.replaced_quotas.is_empty() {
            self.check_open(id).await?;
            lift_quotas(&*self.cluster, |name| work.replaced_quotas.contains(name)).await?;
        }
        Ok(open)
    }

    /// Spreads the `open` pieces over groups, unless the restore is in place.
    pub(super) async fn place_targets(&self, work: &mut Work, open: &[usize]) -> Result<()> {
        if work.job.in_place.is_none() {
            let warning = self.place(&work.job.id, &work.sources_of(open)).await?;
            work.warnings.extend(warning);
        }
        Ok(())
    }

    /// Handles an `error` from writing or counting the `open` pieces. Another runner may have completed a served
    /// keyspace among them, whose rows then change. If so, this returns the pieces that are left, and otherwise `error`.
    pub(super) async fn still_open(&self, work: &Work, open: &[usize], error: Error) -> Result<Vec<usize>> {
        let has_served = open.iter().any(|index| work.pieces[*index].served.is_some());
        if !has_served || !self.repository.milestones(&work.job.id, true).await.is_ok_and(|found| found.is_counted) {
            return Err(error);
        }
        let left = self.open_targets(work, true).await?;
        if left.len() < open.len() { Ok(left) } else { Err(error) }
    }

    /// Completes a restore whose `open` pieces have been counted.
    pub(super) async fn finish_restore(&self, mut work: Work, open: &[usize], tally: Tally) -> Result<Restored> {
        // The tally of a shared restore includes these keyspaces.
        if self.share.is_none() {
            let skipped = work.pieces.iter().enumerate().filter(|(index, _)| !open.contains(index));
            for served in skipped.filter_map(|(_, piece)| piece.served.as_ref()) {
                let name = &served.target.name;
                work.warnings
                    .push(format!("an earlier restore has already opened keyspace {name}, so it stays as it is"));
            }
        }
        let warnings = self.complete_restore(&work, open).await?;
        work.warnings.extend(warnings);
        Ok(Restored::new(work.job, work.pieces, tally, work.warnings))
    }

    async fn complete_restore(&self, work: &Work, open: &[usize]) -> Result<Vec<String>> {
        let id = &work.job.id;
        if work.needs_setup() && !self.repository.is_read_only {
            self.repository.record_milestone(Milestone::Counted(id.clone())).await?;
        }
        let steps = |runner: Runner| async move { runner.last_steps(work, open).await }.boxed();
        let warnings = self.with_claim(id, Claim::Setup, steps).await?;
        self.end_claims(id).await;
        Ok(warnings)
    }

    /// Records the descent, attaches the served keyspaces among the `open` pieces, restores the settings, and records
    /// the end. Returns warnings.
    async fn last_steps(&self, work: &Work, open: &[usize]) -> Result<Vec<String>> {
        let Work { job, pieces, settings, .. } = work;
        let mut warnings = Vec::from_iter(self.record_descent(job, pieces).await?);
        // Attach before restoring the settings, which may revoke the caller's right to attach.
        for index in open {
            if let Some(served) = &pieces[*index].served {
                self.end_served(job, served).await?;
            }
        }
        if let Some(settings) = settings {
            let filled = pieces.iter().filter_map(|piece| Some((piece.to_keyspace.clone()?, piece.served.is_some())));
            let filled = filled.collect();
            warnings.extend(set_limits(&*self.cluster, settings, &filled).await?);
            warnings.extend(write_settings(&*self.cluster, job.tokens, settings).await?);
        }
        self.report(Fact::RestoreComplete(job.id.clone())).await?;
        self.set_resumable(None);
        Ok(warnings)
    }

    /// Refuses the source's timestamps from now on. Only after the last row does the cluster descend from it. Returns
    /// a warning if it replaces the source, but has keyspaces from before cluster version 0.9 that reuse the source's ids.
    async fn record_descent(&self, job: &RestoreJob, pieces: &[Piece]) -> Result<Option<String>> {
        let Some(connection) = self.cluster.connection() else { return Ok(None) };
        let own = self.cluster.history().await?;
        let found = self.cluster.keyspaces().await?;
        let catalog = self.repository.catalog().await?;
        let Record { ancestors, ranges } =
            descent::of_restore(&own, &found, &catalog.backup(&job.backup)?.job, job, pieces)?;
        if !ancestors.is_empty() {
            let manifest = self.repository.manifest(catalog.backup(&job.backup)?).await?;
            if let Some(settings) = manifest.read_settings(&self.repository.identities)? {
                connection.inherit_feeds(&settings).await?;
            }
        }
        if !ranges.is_empty() {
            connection.record_descent(&ancestors, &ranges).await?;
        }
        let reuses_ids =
            !ancestors.is_empty() && !misnumbered(&found.named, &catalog.backup(&job.backup)?.job).is_empty();
        Ok(reuses_ids.then(|| REUSED_IDS_WARNING.to_owned()))
    }
}
