//! Applies a move step to a group's state and rows. The product and the model checker share this code; [`MovedRows`]
//! abstracts the row storage.

use drover_guards::{self as guards, Guard};
use drover_mvcc::{RawRow, RowChecksum, Tracking};
use drover_types::{CatalogVersion, Interval, JobEpoch, JobId, ShardId};

use super::{
    Activation, Chunk, ChunkRefusal, Fence, ImportJob, ImportPhase, Link, MoveRefusal, MoveStep, Released, SourceJob,
    TableChunk,
};
use crate::codec::entry::MoveCommand;
use crate::state::{GroupState, OwnedInterval};

/// The storage operations that move steps need.
pub trait MovedRows {
    /// A storage failure, which stops the replica.
    type Error;

    /// Deletes all rows and locks in an interval of a shard.
    fn empty(&mut self, shard: ShardId, interval: &Interval);

    /// Deletes a job's write tracker.
    fn empty_tracker(&mut self, shard: ShardId, job: JobId);

    /// Writes a row verbatim and returns the change to the row checksum. If `is_new` is set, the row does not exist
    /// yet, so the lookup of its old value can be skipped.
    ///
    /// # Errors
    /// If the storage fails.
    fn import(&mut self, shard: ShardId, row: &RawRow, is_new: bool) -> Result<RowChecksum, Self::Error>;

    /// Whether a transaction holds a lock in an interval of a shard.
    ///
    /// # Errors
    /// If the storage fails.
    fn is_locked(&self, shard: ShardId, interval: &Interval) -> Result<bool, Self::Error>;

    /// Sets the ranges whose writes are tracked from now on.
    fn set_tracking(&mut self, ranges: Vec<Tracking>);
}

/// The reason a step ends without an effect.
#[derive(Debug)]
pub enum Stop<E> {
    /// The step was refused. Nothing was changed.
    Refused(MoveRefusal),
    /// The replica must stop.
    Fatal(E),
}

impl<E> From<MoveRefusal> for Stop<E> {
    fn from(refusal: MoveRefusal) -> Self {
        Stop::Refused(refusal)
    }
}

impl<E> From<ChunkRefusal> for Stop<E> {
    fn from(refusal: ChunkRefusal) -> Self {
        Stop::Refused(refusal.into())
    }
}

/// Whether a step changed something.
type Changed<E> = Result<bool, Stop<E>>;

/// Applies the step at log index `index`. Returns whether it changed anything besides the epoch. If it accepts a
/// [`MoveStep::ImportTable`], the caller must ingest the file. After a [`MoveStep::ImportLink`], it must replace
/// the rows.
///
/// # Errors
/// If the step is refused, which changes nothing, or the storage fails.
pub fn apply_step<R: MovedRows>(
    state: &mut GroupState,
    rows: &mut R,
    index: u64,
    command: &MoveCommand,
) -> Result<bool, Stop<R::Error>> {
    Work { state, rows }.apply(index, command)
}

/// Returns the ranges whose writes must be tracked.
pub fn tracked_ranges(state: &GroupState) -> Vec<Tracking> {
    match guards::on(Guard::TrackWrites) {
        true => state.moves.sources.iter().map(SourceJob::tracking).collect(),
        false => Vec::new(),
    }
}

/// Copies the tracker counters into the group state.
pub fn note_tracked(state: &mut GroupState, tracked: &[Tracking]) {
    for source in &mut state.moves.sources {
        if let Some(tracking) = tracked.iter().find(|tracking| tracking.job == source.job) {
            source.tracked(tracking);
        }
    }
}

struct Work<'a, R> {
    state: &'a mut GroupState,
    rows: &'a mut R,
}

impl<R: MovedRows> Work<'_, R> {
    fn apply(&mut self, index: u64, command: &MoveCommand) -> Changed<R::Error> {
        let MoveCommand { job, epoch, step } = command;
        let job = *job;
        let epoch = *epoch;
        // Check this before any step. A retired job has no epoch left to compare, so a delayed step would otherwise
        // start it again, and no driver would clean up.
        if self.state.moves.is_retired(job) && guards::on(Guard::RetiredJobs) {
            return match step {
                MoveStep::Retire => Ok(false),
                _ => Err(MoveRefusal::Retired { job }.into()),
            };
        }
        match step {
            MoveStep::PrepareImport { interval, shard, source } => {
                self.prepare_import(ImportJob::begun(job, epoch, interval.clone(), *shard, *source), check_fresh_shard)
            }
            MoveStep::PrepareMerge { interval, shard, source } => {
                self.prepare_import(ImportJob::begun(job, epoch, interval.clone(), *shard, *source), check_neighbour)
            }
            MoveStep::ArmMigration { interval, target } => {
                self.arm(SourceJob::armed(job, epoch, interval.clone(), *target, index))
            }
            MoveStep::ImportChunk(chunk) => self.import_chunk(job, epoch, chunk),
            MoveStep::ImportTable(table) => self.import_table(job, epoch, table),
            MoveStep::MarkLink => {
                self.update_source(job, epoch, |work, source| Ok(source.mark_link(index, work.state.max_commit_ts)))
            }
            MoveStep::ImportLink(link) => self.import_link(job, epoch, link),
            // Check for locks in the entry that fences, so that no prepare can come in between. A range with locks
            // cannot be sealed yet, because their transactions may still write to it.
            MoveStep::ApplyWriteFence => {
                self.update_source(job, epoch, |work, source| Ok(source.fence_writes(index, work.is_locked(source)?)?))
            }
            MoveStep::Seal => {
                self.update_source(job, epoch, |work, source| Ok(source.seal(index, work.is_locked(source)?)?))
            }
            MoveStep::ArmReadFence => self.update_source(job, epoch, |_, source| Ok(source.fence_reads()?)),
            MoveStep::Clear if self.state.moves.import(job).is_some() => {
                let mut import = self.import(job, epoch)?;
                let changed = import.clear();
                Ok(self.save_import(import, changed))
            }
            MoveStep::Clear => self.update_source(job, epoch, |_, source| Ok(source.clear())),
            MoveStep::Activate(activation) => self.activate(job, epoch, activation),
            MoveStep::Release { version } => self.release(job, epoch, *version),
            MoveStep::Retire => self.retire(job, epoch),
        }
    }

    /// Returns a clone of the job's source state, advanced to `epoch`. A step modifies the clone and saves it at the
    /// end, so a refused step changes nothing, not even the epoch.
    fn source(&self, job: JobId, epoch: JobEpoch) -> Result<SourceJob, Stop<R::Error>> {
        let mut source = self.state.moves.source(job).ok_or(MoveRefusal::NotBegun { job })?.clone();
        source.advance_epoch(epoch)?;
        Ok(source)
    }

    /// Like [`Self::source`], for the job's target state.
    fn import(&self, job: JobId, epoch: JobEpoch) -> Result<ImportJob, Stop<R::Error>> {
        let mut import = self.state.moves.import(job).ok_or(MoveRefusal::NotBegun { job })?.clone();
        import.advance_epoch(epoch)?;
        Ok(import)
    }

    /// Runs `step` on the job's source state, and saves that unless the step is refused.
    fn update_source(
        &mut self,
        job: JobId,
        epoch: JobEpoch,
        step: impl FnOnce(&Self, &mut SourceJob) -> Changed<R::Error>,
    ) -> Changed<R::Error> {
        let mut source = self.source(job, epoch)?;
        let changed = step(self, &mut source)?;
        let known = self.state.moves.sources.iter_mut().find(|known| known.job == source.job);
        *known.expect("the job was cloned from this list") = source;
        Ok(changed)
    }

    fn save_import(&mut self, import: ImportJob, changed: bool) -> bool {
        let known = self.state.moves.imports.iter_mut().find(|known| known.job == import.job);
        *known.expect("the job was cloned from this list") = import;
        changed
    }

    fn prepare_import(
        &mut self,
        import: ImportJob,
        check_shard: fn(&GroupState, &ImportJob) -> Result<(), MoveRefusal>,
    ) -> Changed<R::Error> {
        let ImportJob { job, epoch, .. } = import;
        if let Some(known) = self.state.moves.import(job) {
            let same_range = (&known.interval, known.source) == (&import.interval, import.source);
            return match same_range {
                true if known.shard == import.shard => {
                    let known = self.import(job, epoch)?;
                    Ok(self.save_import(known, false))
                }
                // A later epoch restarts the copy in a new shard, so discard the old copy.
                true if epoch > known.epoch => {
                    check_shard(self.state, &import)?;
                    drop_copy(self.rows, known);
                    Ok(self.save_import(import, true))
                }
                true => self.import(job, epoch).and(Err(MoveRefusal::Differs { job }.into())),
                false => Err(MoveRefusal::Differs { job }.into()),
            };
        }
        let state = &self.state;
        let interval = || import.interval.to_string();
        if !state.bootstrapped {
            return Err(MoveRefusal::NotFounded.into());
        }
        if state.owned.iter().any(|owned| owned.interval.overlaps(&import.interval)) {
            return Err(MoveRefusal::Owned { interval: interval() }.into());
        }
        if let Some(other) = state.moves.arriving(&import.interval).next() {
            return Err(MoveRefusal::Overlap { interval: interval(), other: other.job }.into());
        }
        check_shard(state, &import)?;
        self.state.moves.imports.push(import);
        Ok(true)
    }

    fn arm(&mut self, armed: SourceJob) -> Changed<R::Error> {
        let SourceJob { job, epoch, .. } = armed;
        if let Some(known) = self.state.moves.source(job) {
            return match (&known.interval, known.target) == (&armed.interval, armed.target) {
                true => self.update_source(job, epoch, |_, _| Ok(false)),
                false => Err(MoveRefusal::Differs { job }.into()),
            };
        }
        let interval = || armed.interval.to_string();
        if let Some(other) = self.state.moves.leaving(&armed.interval).next() {
            return Err(MoveRefusal::Overlap { interval: interval(), other: other.job }.into());
        }
        let Some(position) = self.state.carve(&armed.interval) else {
            return Err(MoveRefusal::NotOwned { interval: interval() }.into());
        };
        let OwnedInterval { shard, safe_point, .. } = self.state.owned[position];
        self.state.moves.sources.push(SourceJob { shard, safe_point, ..armed });
        // Start tracking within this batch. A write in the very next entry could otherwise be missing from both the
        // backfill and the tracker.
        self.track();
        Ok(true)
    }

    fn import_chunk(&mut self, job: JobId, epoch: JobEpoch, chunk: &Chunk) -> Changed<R::Error> {
        let mut import = self.import(job, epoch)?;
        let mut frontier = import.frontier(&chunk.rows);
        import.accept(chunk)?;
        // Validate every row before importing any. A refusal discards the cloned job, but cannot undo rows that are
        // already in the batch.
        for row in chunk.rows.rows() {
            let commit_ts = row.check(&import.interval).map_err(|why| ChunkRefusal::BadRow { job, why })?;
            import.highest = import.highest.max(commit_ts.unwrap_or_default());
        }
        for row in chunk.rows.rows() {
            let is_new = frontier.as_mut().is_some_and(|frontier| frontier.advance(row));
            import.sum = import.sum.plus(self.rows.import(import.shard, row, is_new).map_err(Stop::Fatal)?);
            import.bytes += row.bytes() as u64;
        }
        if let Some(expected) = chunk.close {
            import.close(expected);
        }
        // `max_commit_ts` must cover imported rows, because a blind write above it does not look for newer versions.
        self.state.max_commit_ts = self.state.max_commit_ts.max(import.highest);
        Ok(self.save_import(import, true))
    }

    /// The rows lie above the cursor, so they replace none.
    fn import_table(&mut self, job: JobId, epoch: JobEpoch, table: &TableChunk) -> Changed<R::Error> {
        let mut import = self.import(job, epoch)?;
        if table.rows.shard != import.shard && guards::on(Guard::TableOfThisShard) {
            return Err(MoveRefusal::Differs { job }.into());
        }
        import.accept(&table.span())?;
        import.sum = import.sum.plus(table.rows.checksum);
        import.bytes = import.bytes.saturating_add(table.rows.row_bytes);
        import.highest = import.highest.max(table.rows.highest);
        self.state.max_commit_ts = self.state.max_commit_ts.max(import.highest);
        Ok(self.save_import(import, true))
    }

    /// The linked files replace the whole store, so the group must have no rows. That also makes their shard unused.
    fn import_link(&mut self, job: JobId, epoch: JobEpoch, link: &Link) -> Changed<R::Error> {
        let mut import = self.import(job, epoch)?;
        if import.linked_safe_point.is_some() {
            return Ok(self.save_import(import, false));
        }
        if !import.is_unused(link.reserved) {
            return Err(MoveRefusal::OutOfOrder { job, phase: "being copied", wanted: "linked" }.into());
        }
        let is_empty = self.state.owned.is_empty() && self.state.moves.imports.len() == 1;
        if !is_empty && guards::on(Guard::LinkIntoEmptyGroup) {
            return Err(MoveRefusal::NotEmpty { job }.into());
        }
        import.take_link(link);
        self.state.max_commit_ts = self.state.max_commit_ts.max(import.highest);
        Ok(self.save_import(import, true))
    }

    fn activate(&mut self, job: JobId, epoch: JobEpoch, activation: &Activation) -> Changed<R::Error> {
        let import = self.import(job, epoch)?;
        // The import must have closed in this epoch. After an older one, the source lifted its fence and may have
        // accepted writes that the copy lacks.
        let closed = import.phase == ImportPhase::Closed && import.closed_in == import.epoch;
        if !closed && guards::on(Guard::ActivateClosed) {
            return Err(MoveRefusal::OutOfOrder { job, phase: import.phase.name(), wanted: "activated" }.into());
        }
        if activation.acquired_version < CatalogVersion::FIRST {
            return Err(MoveRefusal::NoVersion { job }.into());
        }
        let owned = OwnedInterval {
            interval: import.interval.clone(),
            route: activation.route,
            shard: import.shard,
            acquired_version: activation.acquired_version,
            floor_ts: activation.floor_ts.max(import.highest),
            history_start: activation.history_start,
            safe_point: activation.history_start,
            txn_horizon: activation.txn_horizon,
        };
        if self.state.owned.iter().any(|other| other.interval.overlaps(&owned.interval)) {
            return Err(MoveRefusal::Owned { interval: owned.interval.to_string() }.into());
        }
        // The source has removed idempotency records up to its horizon. With a lower one, this group would report a
        // removed key as never used.
        if guards::on(Guard::RecordHorizonMoves) {
            self.state.record_horizon = self.state.record_horizon.max(activation.record_horizon);
        }
        let position = self.state.owned.partition_point(|other| other.interval.start() < owned.interval.start());
        self.state.owned.insert(position, owned);
        self.state.moves.arrive(&import.interval);
        self.state.moves.retire(job);
        Ok(true)
    }

    fn release(&mut self, job: JobId, epoch: JobEpoch, version: CatalogVersion) -> Changed<R::Error> {
        let source = self.source(job, epoch)?;
        // The catalog hands a range over only after reads are fenced. Without that fence, this may be the only complete
        // copy of the rows.
        if source.fence != Fence::Read && guards::on(Guard::ReleaseFenced) {
            return Err(MoveRefusal::OutOfOrder { job, phase: source.fence.name(), wanted: "released" }.into());
        }
        self.state.owned.retain(|owned| owned.interval != source.interval);
        self.rows.empty(source.shard, &source.interval);
        self.end_source(&source);
        self.state.moves.release(Released { interval: source.interval, group: source.target, version });
        Ok(true)
    }

    fn retire(&mut self, job: JobId, epoch: JobEpoch) -> Changed<R::Error> {
        if self.state.moves.source(job).is_some() {
            let source = self.source(job, epoch)?;
            self.end_source(&source);
        } else if self.state.moves.import(job).is_some() {
            let import = self.import(job, epoch)?;
            drop_copy(self.rows, &import);
            self.state.moves.retire(job);
        } else {
            self.state.moves.retire(job);
        }
        Ok(true)
    }

    fn end_source(&mut self, source: &SourceJob) {
        self.rows.empty_tracker(source.shard, source.job);
        self.state.moves.retire(source.job);
        self.track();
    }

    fn is_locked(&self, source: &SourceJob) -> Result<bool, Stop<R::Error>> {
        match self.state.locks {
            0 => Ok(false),
            _ => self.rows.is_locked(source.shard, &source.interval).map_err(Stop::Fatal),
        }
    }

    fn track(&mut self) {
        self.rows.set_tracking(tracked_ranges(self.state));
    }
}

fn check_fresh_shard(state: &GroupState, import: &ImportJob) -> Result<(), MoveRefusal> {
    let owned = state.owned.iter().map(|owned| owned.shard);
    let mut used = owned.chain(state.moves.imports.iter().map(|other| other.shard));
    let is_used = used.any(|used| used == import.shard) && guards::on(Guard::FreshShard);
    if is_used { Err(MoveRefusal::ShardInUse { shard: import.shard.0 }) } else { Ok(()) }
}

fn check_neighbour(state: &GroupState, import: &ImportJob) -> Result<(), MoveRefusal> {
    let ImportJob { interval, shard, .. } = import;
    let precedes = |left: &Interval, right: &Interval| left.end().as_key() == Some(right.start());
    let mut of_shard = state.owned.iter().filter(|owned| owned.shard == *shard);
    match of_shard.any(|owned| precedes(&owned.interval, interval) || precedes(interval, &owned.interval)) {
        true => Ok(()),
        false => Err(MoveRefusal::NoNeighbour { interval: interval.to_string(), shard: shard.0 }),
    }
}

/// Deletes the rows of a copy. The rest of its shard may hold owned intervals and other copies.
fn drop_copy(rows: &mut impl MovedRows, import: &ImportJob) {
    match guards::on(Guard::DropByInterval) {
        true => rows.empty(import.shard, &import.interval),
        false => rows.empty(import.shard, &Interval::all()),
    }
}
