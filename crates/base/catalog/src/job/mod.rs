//! Move jobs: the durable record of each range move, and the logic that picks its next step.
//!
//! The record holds only the catalog's progress. The source and target record theirs in their own logs, which the job's
//! driver observes before each step ([`next_step`]).
//!
//! A move goes through the phases of [`JobPhase`]: planned, backfill, fence, delta copy, cutover, cleanup and done. A
//! [`JobEvent`] in the default group's log advances it.
//!
//! # Invariants
//!
//! - Lifting the fence, restarting, failing, retrying and abandoning each start a new *epoch*. The catalog refuses a
//!   driver's event from another epoch.
//! - Every step is idempotent, so a driver may crash at any point, and two drivers may overlap.

mod lifecycle;
mod link;
mod migrator;
mod options;
mod progress;
mod step;

use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, GroupId, Interval, JobEpoch, JobId, PhysicalMs, RouteId, ShardId, Timestamp};
#[cfg(test)]
pub(crate) use lifecycle::tests::{all_events, terms};
pub use lifecycle::{JobEvent, JobRefusal};
pub use migrator::MigratorOptions;
pub use progress::JobProgress;
pub use step::{Closed, ImportView, JobStep, Observed, SourceView, WaitingFor, next_step};

use crate::{Route, RouteMap};

/// Maximum number of live jobs. Abandoning jobs that only have a copy left to drop are limited separately, to
/// [`JOB_HISTORY`].
pub const MAX_LIVE_JOBS: usize = 64;
/// Maximum number of ended jobs to retain.
pub const JOB_HISTORY: usize = 1_000;
/// Retention period for ended jobs.
pub const JOB_HISTORY_MS: u64 = 7 * 24 * 3_600 * 1_000;
/// Number of most recent pauses retained per job.
pub const JOB_PAUSES: usize = 16;
/// Maximum length of a job's failure reason, in bytes.
pub const MAX_FAILURE_REASON_BYTES: usize = 512;

/// The phase of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum JobPhase {
    /// The job exists, but copying has not started.
    Planned,
    /// The range is copied while the source serves it.
    Backfill,
    /// A fence blocks new writes while in-flight writes finish.
    Fence,
    /// The range is sealed while the remaining changes are copied.
    DeltaCopy,
    /// Ownership is passing to the target.
    Cutover,
    /// The target serves the range and the source is cleaning up.
    Cleanup,
    /// The range was moved.
    Done,
    /// The job is being abandoned.
    Abandoning,
    /// The job was abandoned and the source still serves the range.
    Abandoned,
    /// The job failed. Fences are lifted, and the copy is kept for a limited time.
    Failed,
}

impl JobPhase {
    /// Every phase.
    pub const ALL: [JobPhase; 10] = [
        JobPhase::Planned,
        JobPhase::Backfill,
        JobPhase::Fence,
        JobPhase::DeltaCopy,
        JobPhase::Cutover,
        JobPhase::Cleanup,
        JobPhase::Done,
        JobPhase::Abandoning,
        JobPhase::Abandoned,
        JobPhase::Failed,
    ];

    /// The phase's display name.
    pub fn name(self) -> &'static str {
        match self {
            JobPhase::Planned => "planned",
            JobPhase::Backfill => "backfill",
            JobPhase::Fence => "fence",
            JobPhase::DeltaCopy => "delta-copy",
            JobPhase::Cutover => "cutover",
            JobPhase::Cleanup => "cleanup",
            JobPhase::Done => "done",
            JobPhase::Abandoning => "abandoning",
            JobPhase::Abandoned => "abandoned",
            JobPhase::Failed => "failed",
        }
    }

    /// Whether the job is done or abandoned.
    pub fn has_ended(self) -> bool {
        matches!(self, JobPhase::Done | JobPhase::Abandoned)
    }
}

impl std::fmt::Display for JobPhase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The limits for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct JobOptions {
    /// Maximum write pause, in milliseconds. The job delays its fence until the projected pause fits.
    pub max_pause_ms: u32,
    /// Maximum copy rate. Zero means unlimited.
    pub max_bytes_per_second: u64,
}

/// New options for a running job. `None` leaves an option unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct JobAdjustment {
    /// See [`JobOptions::max_pause_ms`].
    pub max_pause_ms: Option<u32>,
    /// See [`JobOptions::max_bytes_per_second`].
    pub max_bytes_per_second: Option<u64>,
}

impl Default for JobOptions {
    fn default() -> Self {
        Self { max_pause_ms: 100, max_bytes_per_second: 50 << 20 }
    }
}

impl JobOptions {
    const PAUSE_MS: std::ops::RangeInclusive<u32> = 10..=60_000;
    const MIN_RATE: u64 = 64 << 10;

    /// Checks that the options are in range.
    ///
    /// # Errors
    /// A message with the invalid option and its allowed range.
    pub fn check(&self) -> Result<(), String> {
        if !Self::PAUSE_MS.contains(&self.max_pause_ms) {
            let low = Self::PAUSE_MS.start();
            let high = Self::PAUSE_MS.end();
            return Err(format!("the maximum pause is {} ms; it must be from {low} to {high}", self.max_pause_ms));
        }
        if self.max_bytes_per_second != 0 && self.max_bytes_per_second < Self::MIN_RATE {
            let rate = self.max_bytes_per_second;
            let least = Self::MIN_RATE;
            return Err(format!("the rate is {rate} bytes per second; it must be at least {least}, or 0 for no limit"));
        }
        Ok(())
    }
}

/// The checksum of a range's rows at the time its tracker was armed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct BaseChecksum {
    /// Index of the source's log entry that armed the tracker.
    pub armed_at: u64,
    /// The sum of the row hashes.
    pub hash: u128,
    /// Number of rows.
    pub rows: u64,
}

impl BaseChecksum {
    /// The base of a linked range, whose checksum covers only the tracked writes. No tracker is armed at index zero.
    pub const OF_LINK: Self = Self { armed_at: 0, hash: 0, rows: 0 };
}

/// The timestamp bounds that the new owner starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HandoverTerms {
    /// A timestamp above every timestamp the source has served.
    pub floor_ts: Timestamp,
    /// Snapshots below this timestamp are refused.
    pub history_start: Timestamp,
    /// Transactions that started at or below this timestamp are refused.
    pub txn_horizon: Timestamp,
    /// Idempotency records with a `not_after` at or below this timestamp may have been removed.
    pub record_horizon: Timestamp,
}

/// The catalog's assignment of the range to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Handover {
    /// The catalog version that made the assignment.
    pub version: CatalogVersion,
    /// The timestamp bounds that the target starts with.
    pub terms: HandoverTerms,
}

/// The catalog state needed to apply a job event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobContext {
    /// The current catalog time.
    pub now: PhysicalMs,
    /// The version that a route change would produce.
    pub next_version: CatalogVersion,
    /// The route id that the moving interval has after it is carved out.
    pub own_route: RouteId,
    /// The shard of the route that contains the moving interval.
    pub route_shard: ShardId,
    /// The next free shard id.
    pub next_shard: ShardId,
}

/// How long one of a job's fences blocked requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct JobPause {
    /// The fence's sequence number within the job, starting at 1.
    pub fence: u32,
    /// Microseconds from proposing the write fence until the target served writes or the fence was lifted.
    pub write_us: u64,
    /// Microseconds from proposing the read fence until the pause ended. Zero if reads were not blocked.
    pub read_us: u64,
    /// True if no single driver saw the whole fence. The durations are then estimates from catalog timestamps, with
    /// millisecond resolution.
    pub by_catalog: bool,
}

/// The size and duration of the backfill, as measured by the driver that reached the fence. Excludes rows that other
/// drivers copied and rows written during the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CopyTime {
    /// Row bytes transferred.
    pub bytes: u64,
    /// The duration in milliseconds. Includes throttling delays and excludes the time an operator paused the job.
    pub ms: u64,
}

/// The catalog times at which the current fences began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClosedSince {
    /// The start of the write fence.
    pub writes: PhysicalMs,
    /// The start of the read fence, if any.
    pub reads: Option<PhysicalMs>,
}

/// A job failure.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Failure {
    /// The human-readable reason.
    pub why: String,
    /// The catalog time of the failure.
    pub at: PhysicalMs,
    /// The phase in which a retry resumes.
    pub retry_phase: JobPhase,
}

/// The catalog's record of a range move.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SplitJob {
    /// The job id.
    pub id: JobId,
    /// Increases when the job unfences, restarts, fails, is retried or is abandoned.
    pub epoch: JobEpoch,
    /// The current phase.
    pub phase: JobPhase,
    /// Whether an operator has paused the job. Ignored once writes are fenced.
    pub paused: bool,
    /// The interval to move.
    pub interval: Interval,
    /// The route that contained the interval when the job started.
    pub from_route: RouteId,
    /// The group that the range moves from.
    pub source: GroupId,
    /// The group that the range moves to.
    pub target: GroupId,
    /// The target shard that receives the copy.
    pub shard: ShardId,
    /// The pause and rate limits.
    pub options: JobOptions,
    /// The actor who started the job.
    pub actor: String,
    /// The catalog time of creation.
    pub created: PhysicalMs,
    /// The catalog time of the last change.
    pub changed: PhysicalMs,
    /// The number of times the copy started from scratch.
    pub starts: u32,
    /// The number of write fences so far.
    pub fences: u32,
    /// The checksum from the source's scan, or [`BaseChecksum::OF_LINK`].
    pub base: Option<BaseChecksum>,
    /// The route that covers exactly the moving interval, once it is carved out.
    pub own_route: Option<RouteId>,
    /// Whether the source has retired this abandoned job. Only the target's copy remains to be dropped, and other jobs
    /// may move the range.
    pub range_is_free: bool,
    /// Set once the catalog has assigned the range to the target.
    pub handover: Option<Handover>,
    /// The most recent failure.
    pub failure: Option<Failure>,
    /// The start of the current fence, while requests are blocked.
    pub closed: Option<ClosedSince>,
    /// How long each fence blocked requests, in fence order.
    pub pauses: Vec<JobPause>,
    /// The copy's size and duration, if measured.
    pub copied: Option<CopyTime>,
}

/// The parameters of a new job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewJob {
    /// The job id.
    pub id: JobId,
    /// The interval to move.
    pub interval: Interval,
    /// The route that contains the interval.
    pub from_route: RouteId,
    /// The group that the range moves from.
    pub source: GroupId,
    /// The group that the range moves to.
    pub target: GroupId,
    /// The target shard that receives the copy.
    pub shard: ShardId,
    /// The pause and rate limits.
    pub options: JobOptions,
    /// The actor who started the job.
    pub actor: String,
    /// The current catalog time.
    pub now: PhysicalMs,
}

impl SplitJob {
    /// The groups involved: the default group, the source and the target.
    pub fn groups(&self) -> [GroupId; 3] {
        [GroupId::DEFAULT, self.source, self.target]
    }

    /// Whether `group` must exist for the job to end. A target that has only an abandoned copy left to drop need not:
    /// removing the group drops the copy, even if its nodes are gone.
    pub fn needs_group(&self, group: GroupId) -> bool {
        !self.phase.has_ended() && self.groups().contains(&group) && (group != self.target || self.holds_range())
    }

    /// Creates a job in the planned phase.
    pub fn new(new: NewJob) -> Self {
        let NewJob { id, interval, from_route, source, target, shard, options, actor, now } = new;
        Self {
            id,
            epoch: JobEpoch(1),
            phase: JobPhase::Planned,
            paused: false,
            interval,
            from_route,
            source,
            target,
            shard,
            options,
            actor,
            created: now,
            changed: now,
            starts: 1,
            fences: 0,
            base: None,
            own_route: None,
            range_is_free: false,
            handover: None,
            failure: None,
            closed: None,
            pauses: Vec::new(),
            copied: None,
        }
    }

    /// Whether the job has exclusive use of its range.
    pub fn holds_range(&self) -> bool {
        !self.phase.has_ended() && !self.range_is_free
    }

    /// The adjacent routes whose shard receives the copy. Only a merge has any: other moves start a shard in the target.
    pub fn neighbours<'a>(&self, routes: &'a RouteMap) -> impl Iterator<Item = &'a Route> {
        let after = self.interval.end().as_key().map(|end| routes.route_of(end));
        let adjacent = routes.route_before(self.interval.start()).into_iter().chain(after);
        adjacent.filter(|route| route.group == self.target && route.shard == self.shard)
    }

    /// Whether the target has linked the source's files instead of copying its rows.
    pub fn is_linked(&self) -> bool {
        self.base == Some(BaseChecksum::OF_LINK)
    }

    /// Whether the job keeps other commands from any key of `interval`, in its range or in its neighbours.
    pub fn holds(&self, routes: &RouteMap, interval: &Interval) -> bool {
        let in_neighbour = || self.neighbours(routes).any(|route| route.interval.overlaps(interval));
        self.holds_range() && (self.interval.overlaps(interval) || (guards::on(Guard::NeighbourHeld) && in_neighbour()))
    }

    /// Whether the catalog has assigned the range to the target. After that the job cannot roll back.
    pub fn is_handed_over(&self) -> bool {
        self.handover.is_some()
    }

    /// Returns the job after `event`, or `None` if the event is a no-op. `epoch` is the driver's epoch, or `None` for
    /// an operator request. The caller updates the routes.
    ///
    /// # Errors
    /// If the epoch does not match or the phase does not allow the event.
    pub fn after(
        &self,
        epoch: Option<JobEpoch>,
        event: &JobEvent,
        context: &JobContext,
    ) -> Result<Option<SplitJob>, JobRefusal> {
        lifecycle::apply(self, epoch, event, context)
    }

    /// Checks the job's invariants.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn validate(&self) -> Result<(), String> {
        let wrong = |why: &str| Err(why.to_owned());
        match self.phase {
            _ if self.source == self.target => wrong("source and target are the same group"),
            JobPhase::Cleanup | JobPhase::Done if self.handover.is_none() => {
                wrong("the job is past cutover but has no handover")
            }
            JobPhase::Planned | JobPhase::Backfill | JobPhase::Fence | JobPhase::DeltaCopy
                if self.handover.is_some() =>
            {
                wrong("the job has a handover before cutover")
            }
            JobPhase::Abandoning | JobPhase::Abandoned | JobPhase::Failed if self.handover.is_some() => {
                wrong("the job failed or was abandoned after its handover")
            }
            JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover | JobPhase::Cleanup
                if self.own_route.is_none() =>
            {
                wrong("the job is fenced but does not have its own route")
            }
            _ if self.range_is_free && !matches!(self.phase, JobPhase::Abandoning | JobPhase::Abandoned) => {
                wrong("the range is free but the job was not abandoned")
            }
            JobPhase::Failed if self.failure.is_none() => wrong("the job failed but has no failure reason"),
            _ if !self.pauses.is_sorted_by(|a, b| a.fence < b.fence) => wrong("the pauses are out of order"),
            _ if self.pauses.last().is_some_and(|last| last.fence > self.fences) => {
                wrong("a pause refers to a fence that never started")
            }
            _ if self.pauses.len() > JOB_PAUSES => wrong("the job has too many pauses"),
            _ => self.options.check(),
        }
    }
}
