//! A restore that several workers share.
//!
//! Worker 0 prepares the target. Then all workers write [slices](crate::plan::slices), and record each one that they
//! finish. Worker 0 finally counts the rows of all slices, and completes the job. If it does not, the other workers take
//! over these two steps, one after another.
//!
//! # Invariants
//!
//! - A recorded slice fences its other writers, as the end of the job does. The restore cannot end before its slices
//!   are recorded, so no worker writes a row after that.
//! - A record only says where to stop writing. The final count does not trust it, because the target may have been
//!   emptied between two attempts.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use super::in_place::LEASE;
use super::source::Source;
use super::write::Written;
use super::{RestoreOptions, Restored, Work};
use crate::error::refuse;
use crate::format::fact::Fact;
use crate::format::note::Note;
use crate::format::shared::{Milestone, SharedJob, SliceId, SliceResult};
use crate::format::text::Text;
use crate::plan::lanes::at_once;
use crate::plan::pieces::{Piece, Pieces};
use crate::plan::restore as plan;
use crate::plan::slices::{Slice, slices};
use crate::share::{Share, Stage, Wait};
use crate::{Error, Id, Keyspaces, RestoreJob, Result, Runner, State, Tally, Worker};

/// How many slices a worker writes at once. Most slices lie in one group.
const SLICES_AT_ONCE: usize = 4;
const COUNTS_AT_ONCE: usize = 16;

/// How a shared restore ended, for one worker. The restore is complete in both cases.
#[derive(Debug)]
pub enum SharedRestore {
    /// This worker completed it. The result covers the rows of all workers, but has no examples of keys.
    Completed(Box<Restored>),
    /// Another worker, or an earlier run, completed this restore.
    CompletedElsewhere {
        id: Id,
        /// The rows that this run of the worker restored. Another worker may have restored some of them too.
        rows: u64,
    },
}

impl Runner {
    /// Like [`Runner::restore`], as one of several workers. It returns when the restore is complete, and is safe to
    /// repeat, even after applications have begun to use the target.
    pub async fn restore_shared(&self, worker: Worker, options: &RestoreOptions) -> Result<SharedRestore> {
        if options.resume || self.repository.is_read_only {
            return Err(Error::Invalid("a shared restore writes to the repository, and resumes by itself".to_owned()));
        }
        let options = RestoreOptions { settings: options.settings || self.with_tokens, ..options.clone() };
        let share = self.share_of(worker, &options).await?;
        let SharedJob { id, fact, .. } =
            self.agree(&share, Stage::Restore, Box::pin(self.propose_restore(&share, &options))).await?;
        // The shared arguments leave the ranges out, because an encrypted repository must not show them.
        let Fact::RestoreBegun(mut job) = fact else { return Err(share.name_in_use(&id)) };
        job.open_bounds(&self.repository.identities);
        if !plan::agrees(&job, &options) {
            return Err(share.name_in_use(&id));
        }
        match self.repository.catalog().await?.state(&id) {
            Some(State::Complete) => return Ok(self.completed_elsewhere(id, 0).await),
            Some(State::Retired) => refuse!("restore {id} was abandoned; choose a new name for --share to start again"),
            _ => {}
        }
        let mut runner = self.clone();
        runner.share = Some(share);
        let resume = RestoreOptions { id: Some(id.clone()), resume: true, ..options };
        let error = match Box::pin(runner.restore(&resume)).await {
            Ok(restored) => return Ok(SharedRestore::Completed(Box::new(restored))),
            Err(error) => error,
        };
        // The end of the job stops this worker with an error, as may the settings that another worker has restored.
        if self.repository.catalog().await.is_ok_and(|catalog| catalog.state(&id) == Some(State::Complete)) {
            let rows = self.progress.status().rows;
            return Ok(self.completed_elsewhere(id, rows).await);
        }
        Err(error)
    }

    async fn completed_elsewhere(&self, id: Id, rows: u64) -> SharedRestore {
        self.set_resumable(None);
        // The worker that recorded the end may have died before it could do this.
        self.end_claims(&id).await;
        SharedRestore::CompletedElsewhere { id, rows }
    }

    async fn share_of(&self, worker: Worker, options: &RestoreOptions) -> Result<Share> {
        let own = self.cluster.history().await?;
        let source = own.id.map_or_else(|| own.cluster.to_string(), |id| id.to_string());
        let arguments = json!([
            options.id,
            options.source,
            options.keyspace,
            options.to_keyspace,
            options.range.is_some(),
            options.to_prefix.is_some(),
            options.at.to_json(),
            options.settings,
            self.with_tokens,
            self.existing,
        ]);
        Ok(Share { worker, source, arguments: arguments.to_string() })
    }

    /// Defines a job, and runs all checks of a new restore. The other workers skip them, because the target is no longer
    /// empty when they join.
    async fn propose_restore(&self, share: &Share, options: &RestoreOptions) -> Result<SharedJob> {
        let (job, pieces) = self.define_restore(options).await?;
        let id = job.id.clone();
        let fact = Fact::RestoreBegun(self.stored_restore(&job));
        let note = job.in_place.clone().map(|how| Note::InPlace { id: id.clone(), how });
        if let Some(how) = &job.in_place {
            self.cluster.set_hold(&[], &id.restore_hold(), Some(how.began), LEASE).await?;
        }
        let checked = self.check_backup_fits(job, pieces).await;
        if checked.is_err() && note.is_some() {
            // If this fails, the lease ends the hold.
            let _ = self.cluster.release_hold(&id.restore_hold()).await;
        }
        checked.map(|()| SharedJob { id, arguments: share.arguments.clone(), fact, note })
    }

    async fn check_backup_fits(&self, job: RestoreJob, pieces: Pieces) -> Result<()> {
        let files = self.find_files(&job, &pieces.pieces, true).await?;
        let work = self.survey_work(job, pieces, files).await?;
        let fit = self.read_fit(|name| !work.replaced_quotas.contains(name), work.job.in_place.is_none()).await?;
        self.check_fit(&work.job, &work.sources, fit, false).await
    }

    /// Does this worker's part of a restore. Fails if another worker completes it.
    pub(super) async fn run_shared(&self, worker: &Worker, mut work: Work) -> Result<Restored> {
        let id = work.job.id.clone();
        let delay = self.takeover_delay * worker.index;
        let wait = Wait::new(delay);
        while !self.repository.milestones(&id, true).await?.is_prepared {
            self.check_open(&id).await?;
            if !wait.tick().await {
                let open = self.open_targets(&work, true).await?;
                // Two placements at once would create too many groups.
                if worker.index == 0 {
                    self.place_targets(&mut work, &open).await?;
                }
                self.repository.record_milestone(Milestone::Prepared(id.clone())).await?;
                break;
            }
        }

        let pieces: Vec<_> = work.sources.iter().map(|source| (&source.piece, source.samples.as_slice())).collect();
        let slices = slices(&work.job, &pieces, self.span_bytes as u64);
        self.write_slices(worker, &work, &slices).await?;

        self.wait_for_end(&id, delay).await?;
        let found = self.cluster.keyspaces().await?;
        if !work.pieces.iter().all(|piece| is_writable(piece, &found)) {
            // Another worker has opened a served keyspace, so it is about to complete the job, unless it has died.
            self.wait_for_end(&id, self.takeover_delay).await?;
        }
        let mut open = self.open_targets(&work, true).await?;
        let tally = loop {
            let counted = self.count_slices(&work, &open, &slices).await;
            match counted {
                Ok(tally) => break tally,
                Err(error) => open = self.still_open(&work, &open, error).await?,
            }
        };
        self.finish_restore(work, &open, tally).await
    }

    /// Fails as soon as the job has ended, and otherwise returns after `timeout`.
    async fn wait_for_end(&self, id: &Id, timeout: Duration) -> Result<()> {
        let wait = Wait::new(timeout);
        self.check_open(id).await?;
        while wait.tick().await {
            self.check_open(id).await?;
        }
        Ok(())
    }

    /// Returns when all slices are recorded, except those of served keyspaces that are open to clients.
    async fn write_slices(&self, worker: &Worker, work: &Work, slices: &[Slice]) -> Result<()> {
        self.start_progress(&work.sources);
        let found = self.cluster.keyspaces().await?;
        let lane_bytes = work.sources.iter().map(|source| source.lane_bytes).max().unwrap_or(0);
        let count = at_once(SLICES_AT_ONCE, lane_bytes, self.merge_bytes, self.parallel);
        let mut runner = self.clone();
        runner.merge_bytes /= count;
        runner.file_sizes.memory_bytes /= count;
        runner.parallel = self.parallel.map(|parallel| parallel / count);
        let mut writes = Vec::new();
        for index in worker.order(slices.len()) {
            let slice = &slices[index];
            let source = &work.sources[slice.id.piece];
            if is_writable(&source.piece, &found) {
                writes.push(Box::pin(runner.write_slice(&work.job, source, slice)));
            }
        }
        stream::iter(writes).buffer_unordered(count).try_collect().await
    }

    async fn write_slice(&self, job: &RestoreJob, source: &Source, slice: &Slice) -> Result<()> {
        if self.is_recorded(&job.id, slice.id, false).await? {
            return Ok(());
        }
        let mut runner = self.clone();
        runner.slice = Some(slice.id);
        match runner.write_lanes(job, vec![source.within(slice)]).await {
            Ok(lanes) => {
                let result = Written::sum(lanes);
                self.repository.record_milestone(Milestone::Slice { id: job.id.clone(), slice: slice.id, result }).await
            }
            // Another worker has finished the slice, which fences this one.
            Err(error) => self.is_recorded(&job.id, slice.id, true).await?.then_some(()).ok_or(error),
        }
    }

    /// Whether some worker has finished a slice. Unless `fresh`, the answer is as old as the last read of the catalog.
    pub(super) async fn is_recorded(&self, id: &Id, slice: SliceId, fresh: bool) -> Result<bool> {
        Ok(self.repository.milestones(id, fresh).await?.slices.contains_key(&slice))
    }

    /// Checks that the `open` pieces have the rows that the workers recorded, and adds up the records of all pieces.
    async fn count_slices(&self, work: &Work, open: &[usize], slices: &[Slice]) -> Result<Tally> {
        let id = &work.job.id;
        let recorded = self.repository.milestones(id, true).await?.slices;
        let mut tally = Tally::default();
        for result in slices.iter().filter_map(|slice| recorded.get(&slice.id)) {
            tally.merge(Tally::of_counts(&result.outcomes));
        }
        let mut counts = Vec::new();
        for slice in slices.iter().filter(|slice| open.contains(&slice.id.piece)) {
            let Some(result) = recorded.get(&slice.id) else {
                refuse!("a served keyspace was dropped or attached during restore {id}, so it lacks rows");
            };
            if work.job.in_place.is_none() {
                counts.push(self.count_slice(work, slice, result));
            }
        }
        stream::iter(counts).buffer_unordered(self.parallel.unwrap_or(COUNTS_AT_ONCE)).try_collect::<()>().await?;
        Ok(tally)
    }

    async fn count_slice(&self, work: &Work, slice: &Slice, result: &SliceResult) -> Result<()> {
        let runner = self.in_keyspace(work.sources[slice.id.piece].piece.to_keyspace.as_deref()).await?;
        runner.check_count(&work.job.id, &slice.target, result.count).await
    }
}

/// A served keyspace takes restored rows only while it is importing.
fn is_writable(piece: &Piece, found: &Keyspaces) -> bool {
    let Some(served) = &piece.served else { return true };
    found.get(&served.target.name).and_then(|one| one.served.as_ref()).is_some_and(|served| served.importing)
}
