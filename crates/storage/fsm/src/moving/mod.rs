//! A group's state for incoming and outgoing range moves, and the pure functions that apply each step to it.
//!
//! Guards and grants belong to a job and a shard, never to an interval. Only the target's prepare step and
//! [`MoveStep::ArmMigration`] create a job's state. Every step that ends a job marks it as retired, and a retired job
//! refuses all further steps. Each step carries the job's epoch, and the group refuses steps from older epochs. A
//! deposed driver or a delayed message therefore cannot lift a guard that the current driver relies on, or set one
//! again.

mod apply;
mod export;
mod facts;
mod import;
mod link;
mod source;
mod step;

use std::collections::BTreeSet;

pub use apply::{MovedRows, Stop, apply_step, note_tracked, tracked_ranges};
use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, GroupId, Interval, JobEpoch, JobId};
pub use export::{ExportRequest, ExportRows, Exported};
pub use facts::{MoveFacts, SourceFacts};
pub use import::{ChunkRefusal, ImportJob, ImportPhase, Stream};
pub use link::{Link, LinkId, LinkMark};
pub use source::{Fence, SourceJob};
pub use step::{Activation, Chunk, ChunkRows, MoveStep, TableChunk};

/// The number of released intervals to remember for routing hints.
const MAX_RELEASED: usize = 256;

/// A released interval and its new owner.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Released {
    /// The interval of route keys.
    pub interval: Interval,
    /// The new owner.
    pub group: GroupId,
    /// The catalog version from which the new owner owns the interval.
    pub version: CatalogVersion,
}

/// The move state of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Moves {
    /// Outgoing ranges. Their intervals are disjoint.
    pub sources: Vec<SourceJob>,
    /// Incoming ranges. Their intervals are disjoint and not owned. Only merges share a shard.
    pub imports: Vec<ImportJob>,
    /// Retired jobs at or above the horizon.
    pub retired: BTreeSet<JobId>,
    /// Every job below this id is retired.
    pub horizon: JobId,
    /// Recently released intervals, oldest first.
    pub released: Vec<Released>,
}

/// The reason a step was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveRefusal {
    /// The job has ended in this group.
    #[error("job {job} has ended in this group")]
    Retired { job: JobId },
    /// The step belongs to an older epoch.
    #[error("job {job} is at epoch {current}, but the step is from epoch {epoch}")]
    OldEpoch { job: JobId, epoch: JobEpoch, current: JobEpoch },
    /// The job has not started in this group.
    #[error("job {job} has not started in this group")]
    NotBegun { job: JobId },
    /// The job started with different parameters.
    #[error("job {job} started with a different interval, shard or group")]
    Differs { job: JobId },
    /// The interval is not contained in a single owned interval.
    #[error("{interval} is not contained in a single interval that this group owns")]
    NotOwned { interval: String },
    /// Another job is moving part of the interval.
    #[error("{interval} overlaps the interval of job {other}")]
    Overlap { interval: String, other: JobId },
    /// The shard is already in use.
    #[error("shard {shard} is in use in this group")]
    ShardInUse { shard: u64 },
    /// The shard of a merge is not that of an adjacent owned interval.
    #[error("this group owns no interval of shard {shard} next to {interval}")]
    NoNeighbour { interval: String, shard: u64 },
    /// The group already owns all or part of the interval to import.
    #[error("all or part of {interval} is already owned by this group")]
    Owned { interval: String },
    /// A link would replace rows that the group needs.
    #[error("job {job} cannot link files into this group, which has other ranges")]
    NotEmpty { job: JobId },
    /// The group has not applied its initial grant yet.
    #[error("this group has not applied its initial grant yet")]
    NotFounded,
    /// The catalog version is zero, which means "no version".
    #[error("job {job} has no catalog version for its range")]
    NoVersion { job: JobId },
    /// The step is not valid in the job's current phase.
    #[error("job {job} is {phase}, so it cannot be {wanted}")]
    OutOfOrder { job: JobId, phase: &'static str, wanted: &'static str },
    /// Prepared transactions still hold locks in the interval.
    #[error("job {job} cannot be sealed: transactions hold locks in its interval")]
    LocksStand { job: JobId },
    /// The import refused the chunk.
    #[error(transparent)]
    Chunk(#[from] ChunkRefusal),
}

/// Advances a job's `current` epoch to `epoch`, or refuses `epoch` if it is stale.
///
/// # Errors
/// [`MoveRefusal::OldEpoch`].
fn advance_epoch(job: JobId, current: &mut JobEpoch, epoch: JobEpoch) -> Result<(), MoveRefusal> {
    if epoch < *current && guards::on(Guard::MoveEpochs) {
        return Err(MoveRefusal::OldEpoch { job, epoch, current: *current });
    }
    *current = (*current).max(epoch);
    Ok(())
}

impl Moves {
    /// Whether the job has ended in this group.
    pub fn is_retired(&self, job: JobId) -> bool {
        job < self.horizon || self.retired.contains(&job)
    }

    /// Returns the job's state if this group is its source.
    pub fn source(&self, job: JobId) -> Option<&SourceJob> {
        self.sources.iter().find(|source| source.job == job)
    }

    /// Returns the job's state if this group is its target.
    pub fn import(&self, job: JobId) -> Option<&ImportJob> {
        self.imports.iter().find(|import| import.job == job)
    }

    /// Returns the outgoing ranges that overlap `interval`.
    pub fn leaving<'a>(&'a self, interval: &Interval) -> impl Iterator<Item = &'a SourceJob> {
        self.sources.iter().filter(move |source| source.interval.overlaps(interval))
    }

    /// Whether an outgoing move pins any part of `interval` against garbage collection.
    pub fn is_pinned(&self, interval: &Interval) -> bool {
        self.leaving(interval).next().is_some()
    }

    /// Returns the incoming ranges that overlap `interval`.
    pub fn arriving<'a>(&'a self, interval: &Interval) -> impl Iterator<Item = &'a ImportJob> {
        self.imports.iter().filter(move |import| import.interval.overlaps(interval))
    }

    /// Returns the most recent release that overlaps `interval`.
    pub fn last_release(&self, interval: &Interval) -> Option<&Released> {
        self.released.iter().rev().find(|released| released.interval.overlaps(interval))
    }

    /// Marks a job as retired and drops the rest of its state.
    pub(crate) fn retire(&mut self, job: JobId) {
        self.sources.retain(|source| source.job != job);
        self.imports.retain(|import| import.job != job);
        if job >= self.horizon {
            self.retired.insert(job);
        }
    }

    /// Records a release for routing hints.
    pub(crate) fn release(&mut self, released: Released) {
        self.released.push(released);
        if self.released.len() > MAX_RELEASED {
            self.released.remove(0);
        }
    }

    /// Drops the obsolete routing hints for an interval that this group has just acquired.
    pub(crate) fn arrive(&mut self, interval: &Interval) {
        self.released.retain(|released| !released.interval.overlaps(interval));
    }

    /// Drops the retirement markers of jobs below `horizon`, all of which have ended. Returns whether anything changed.
    pub fn advance_horizon(&mut self, horizon: JobId) -> bool {
        // The catalog assumes that no job below the horizon is still live here. Enforce that instead of trusting it.
        let live = self.sources.iter().map(|s| s.job).chain(self.imports.iter().map(|i| i.job)).min();
        let horizon = live.map_or(horizon, |live| horizon.min(live));
        if horizon <= self.horizon {
            return false;
        }
        self.horizon = horizon;
        self.retired = self.retired.split_off(&horizon);
        true
    }
}

#[cfg(test)]
pub(crate) mod tests_support {
    pub(crate) use super::import::tests::import;
    pub(crate) use super::source::tests::source;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::interval;

    fn released(start: &str, end: &str, group: u64) -> Released {
        Released { interval: interval(start, end), group: GroupId(group), version: CatalogVersion(2) }
    }

    #[test]
    fn the_job_horizon_drops_markers_but_never_passes_a_live_job() {
        let mut moves = Moves::default();
        for job in [3, 5, 9] {
            moves.retire(JobId(job));
        }
        assert!(moves.advance_horizon(JobId(5)));
        assert_eq!(moves.retired, BTreeSet::from([JobId(5), JobId(9)]));
        assert!(moves.is_retired(JobId(3)) && moves.is_retired(JobId(5)) && !moves.is_retired(JobId(6)));
        assert!(!moves.advance_horizon(JobId(4)), "the horizon only rises");
        moves.imports.push(import::tests::import(7));
        assert!(moves.advance_horizon(JobId(100)));
        assert_eq!((moves.horizon, moves.is_retired(JobId(7)), moves.is_retired(JobId(9))), (JobId(7), false, true));
        moves.retire(JobId(6));
        assert!(!moves.retired.contains(&JobId(6)), "a job below the horizon needs no marker");
    }

    #[test]
    fn the_latest_release_is_the_hint_until_the_interval_comes_back() {
        let mut moves = Moves::default();
        moves.release(released("a", "f", 3));
        moves.release(released("c", "d", 4));
        let hint = |moves: &Moves, start, end| moves.last_release(&interval(start, end)).map(|gone| gone.group.0);
        assert_eq!(hint(&moves, "a", "b"), Some(3));
        assert_eq!(hint(&moves, "c", "c\0"), Some(4));
        assert_eq!(hint(&moves, "f", "g"), None);
        moves.arrive(&interval("c", "d"));
        assert_eq!(hint(&moves, "c", "c\0"), None);
        for _ in 0..MAX_RELEASED + 10 {
            moves.release(released("x", "y", 5));
        }
        assert_eq!(moves.released.len(), MAX_RELEASED);
    }
}
