//! Drives one job.

mod injected_bugs;
mod memory;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{
    Handover, HandoverTerms, JobEvent, JobPhase, JobProgress, JobStep, SplitJob, WaitingFor, next_step,
};
use drover_catalog::{Catalog, MOVES_RANGES};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Activation, Chunk, ChunkRows, ImportJob, MoveStep, SourceFacts};
use drover_keys::{GroupId, JobId, NodeId};
use drover_kv::{Error, Reason};
use drover_mvcc::{RowKind, RowSum};
use drover_raftgroup::{Group, Leadership};
use drover_transport::RateLimit;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::memory::Memory;
use crate::brake::{Brake, Slowdown};
use crate::calm::{PutOff, Unrest};
use crate::cluster::{Cluster, Lag, Prefer};
use crate::convergence::writers_limit;
use crate::copy::{Came, Round, RoundEnd, rows_behind};
use crate::look::{Listed, Look};
use crate::measure::Measures;
use crate::options::MigratorOptions;
use crate::patience::commits_are_slow;
use crate::portion::PortionSize;
use crate::projection::{Obstacle, fence_limit};
use crate::report::Report;
use crate::turn::may_begin;

/// How long a look may take, and a step of the logs.
const LOOK: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_secs(5);
/// How long the sum of a range may take. A node that is lost meanwhile is noticed by its connection; this is for one that hangs.
const SUM: Duration = Duration::from_secs(24 * 3_600);
/// A sum that took so long was getting somewhere, also if it did not come to its end.
const LONG: Duration = Duration::from_secs(15);
/// Pause after something that did not work, and while something is waited for.
const PAUSE: Duration = Duration::from_millis(100);
/// The same while requests are held back.
const SHORT_PAUSE: Duration = Duration::from_millis(2);
/// How long rows of the source's list are copied before it is looked whether that gains on the writers.
const ROUND: Duration = Duration::from_secs(2);
/// How often it is looked, during a round of a copy, what the source has listed meanwhile.
const FOLLOW: Duration = Duration::from_secs(1);
/// How long it is known from a rehearsal how long commits take, and that the target takes rows.
const REHEARSED: Duration = Duration::from_secs(1);
/// How long a replica that had less than the leader of the source is read only if there is no other one. If its link to the leader is
/// broken, it has no more later, either.
const LAGS: Duration = Duration::from_secs(30);
/// How long it is waited for people before it is looked again. The catalog's changes are noticed at once.
const IDLE: Duration = Duration::from_secs(5);

/// Drives one job while this node leads the default group.
pub(crate) struct Driver {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) options: MigratorOptions,
    /// The replica of the default group here.
    pub(crate) group: Arc<Group>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) job: JobId,
}

/// What a step has come to.
enum Taken {
    /// The next one can be taken.
    Next,
    /// Something is waited for.
    Waits(Duration),
}

impl Driver {
    /// Runs until the job has ended. To be dropped when the leadership is over.
    pub(crate) async fn run(self) {
        let brake = Brake::default();
        tokio::select! {
            () = self.steps(&brake) => self.cluster.directory().jobs().remove(self.job),
            () = brake.hold(&self.cluster, self.job) => {}
        }
    }

    async fn steps(&self, brake: &Brake) {
        let mut memory = Memory::default();
        let mut catalog = self.group.fsm().catalog();
        loop {
            // Before the look: what changes while it is taken ends the pause behind it.
            catalog.mark_unchanged();
            let pause = match self.advance(&mut memory, brake, &catalog).await {
                Ok(None) => return,
                Ok(Some(Taken::Next)) => {
                    memory.failing = None;
                    continue;
                }
                Ok(Some(Taken::Waits(pause))) => pause,
                Err(error) => {
                    tracing::debug!(job = %self.job, %error, "a step of a job is tried again");
                    // A round that was broken off tells nothing of the writers.
                    memory.round = None;
                    memory.failing = Some(error.to_string());
                    self.waits(error.to_string());
                    if memory.measures.holds() { SHORT_PAUSE } else { PAUSE }
                }
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                changed = catalog.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Looks and takes one step; `None` if the job has ended.
    async fn advance(
        &self,
        memory: &mut Memory,
        brake: &Brake,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<Option<Taken>, Error> {
        // Boxed: what it borrows is too deep for the type of a task.
        let proven: BoxFuture<'_, _> = Box::pin(self.group.prove_leadership(&self.leadership, Instant::now() + LOOK));
        proven.await?;
        let known = Arc::clone(&catalog.borrow());
        let job = match known.job(self.job) {
            Some(job) if !job.phase.has_ended() => &**job,
            Some(_) | None => return Ok(None),
        };
        let look: BoxFuture<'_, Look> = Box::pin(self.look(job, &known, memory.measures.holds()));
        let look = look.await;
        let now = Instant::now();
        if let Some(held) = look.writes_held(job) {
            memory.measures.seen(held, held && look.reads_held(), look.held_before(job), now.into());
        }
        if job.phase == JobPhase::Failed {
            memory.measures.forget_lifted();
        }
        if let Some(locks) = look.locks() {
            memory.measures.locks.seen(locks, self.options.old_lock, now.into());
        }
        if self.record_pause(job, &mut memory.measures).await? {
            return Ok(Some(Taken::Next));
        }
        if job.phase != JobPhase::Backfill || job.paused {
            (memory.left_before, memory.put_off) = (None, PutOff::default());
        }
        let observed = look.observed(job, &memory.measures, memory.left_before, &self.options, now.into());
        let step = next_step(job, &observed);
        tracing::debug!(job = %job.id, epoch = %job.epoch, phase = %job.phase, ?step, "a step of a job");
        self.judge_writers(job, &look, memory, brake, now);
        let import = look.target.as_ref().and_then(|facts| facts.import.as_ref());
        let is_growing = matches!(job.phase, JobPhase::Backfill | JobPhase::Failed);
        if is_growing && memory.size.is_none() && import.is_some_and(|import| !import.versions.done) {
            // Only for what people are told, and for what other moves have to leave free.
            memory.size = self.cluster.size(job.source, &job.interval, Instant::now() + LOOK).await.ok();
        }
        self.cluster.directory().jobs().set(memory.report(job, &self.options).before(&look, &step, now.into()));
        if let Some(why) = memory.gives_up(job, &look, &step, &observed, &self.options, now) {
            self.event(job, JobEvent::fail(&why)).await?;
            return Ok(Some(Taken::Next));
        }
        let meets_stores = step == JobStep::Fence && look.stores_are_busy() && memory.affords_waiting();
        if meets_stores && memory.put_off.waits(Unrest::Stores, now) {
            return Ok(Some(self.put_fence_off(Unrest::Stores, memory)));
        }
        // With writers at work there is always something to copy, and so no other step that would tell how long a commit takes. And
        // writers are not held back for a target that takes nothing.
        let is_due = step == JobStep::Fence || commits_are_slow(&step, look.obstacle(job, &memory.measures));
        if is_due && memory.rehearsed.is_none_or(|at| now.saturating_duration_since(at) >= REHEARSED) {
            return self.rehearse_for(job, &look, &step, memory, now).await.map(Some);
        }
        if step == (JobStep::CopyTracked { close: false }) {
            memory.left_before = Some(look.behind().1);
            memory.round = look.lists().map(|lists| (lists, now));
        }
        if drover_guards::crashes_are_possible() {
            let injected: BoxFuture<'_, _> = Box::pin(self.inject_bug(job, &look, &step, &known));
            if let Err(error) = injected.await {
                tracing::debug!(job = %job.id, %error, "a mistake was refused");
            }
        }
        let taken: BoxFuture<'_, _> = Box::pin(self.take(job, &look, step, memory, catalog));
        taken.await.map(Some)
    }

    /// Rehearses in the place of `step`. A fence is put off for a while if that shows the disks to be busy.
    async fn rehearse_for(
        &self,
        job: &SplitJob,
        look: &Look,
        step: &JobStep,
        memory: &mut Memory,
        began: Instant,
    ) -> Result<Taken, Error> {
        self.rehearse(job, look, &mut memory.measures).await?;
        let (rehearsed, max_pause) = (Instant::now(), Duration::from_millis(job.options.max_pause_ms.into()));
        let meets_commits = *step == JobStep::Fence && !memory.is_calm(rehearsed - began, max_pause);
        if meets_commits && memory.put_off.waits(Unrest::Commits, rehearsed) {
            return Ok(self.put_fence_off(Unrest::Commits, memory));
        }
        memory.rehearsed = Some(rehearsed);
        Ok(Taken::Next)
    }

    fn put_fence_off(&self, unrest: Unrest, memory: &mut Memory) -> Taken {
        memory.fence_is_put_off();
        self.waits(unrest.explain().to_owned());
        Taken::Waits(PAUSE)
    }

    /// Puts what a fence has cost into the record of the job, once it is no more; whether there was anything to be put there.
    async fn record_pause(&self, job: &SplitJob, measures: &mut Measures) -> Result<bool, Error> {
        use JobPhase::{Abandoning, Backfill, Cleanup, Failed, Planned};
        let fence_is_over =
            matches!(job.phase, Planned | Backfill | Cleanup | Abandoning | Failed) && !measures.holds();
        let Some(pause) = measures.unrecorded().filter(|_| fence_is_over) else { return Ok(false) };
        match self.event(job, JobEvent::Held(pause)).await {
            // A fence that was proposed and never stood is not known to the catalog.
            Err(error) if error.reason == Reason::FailedPrecondition && !error.is_unknown() => {
                tracing::debug!(job = %job.id, %error, "a pause is not recorded");
            }
            told => told?,
        }
        measures.recorded();
        Ok(true)
    }

    /// Has the writers of the range slowed down if the copy does not gain on them, until the range is fenced.
    fn judge_writers(&self, job: &SplitJob, look: &Look, memory: &mut Memory, brake: &Brake, now: Instant) {
        if job.phase != JobPhase::Backfill || job.paused || job.base.is_none() {
            (memory.limit, memory.round, memory.falls_behind) = (None, None, false);
        }
        if let (Some((before, began)), Some(lists)) = (memory.round.take(), look.lists()) {
            let round = lists.since(&before, now.saturating_duration_since(began));
            memory.measures.written(round.written_per_second());
            if round.tells() {
                memory.falls_behind = !round.converges();
            }
            if look.obstacle(job, &memory.measures) == Some(Obstacle::Commits) {
                memory.limit = None;
            } else if round.tells() {
                let limit = writers_limit(memory.limit, &round, self.options.slowest_writers);
                if let Some(limit) = limit.filter(|_| limit != memory.limit) {
                    tracing::info!(
                        job = %job.id,
                        written_bytes_per_second = round.written_per_second(),
                        limit_bytes_per_second = limit,
                        "the copy does not catch up with the writers of the range; they are slowed down"
                    );
                }
                memory.limit = limit;
            }
        }
        brake.set(memory.limit.map(|bytes_per_second| Slowdown {
            source: job.source,
            epoch: job.epoch,
            bytes_per_second,
        }));
    }

    /// `is_seen`: this driver knows since when writes are held back, if they are.
    async fn look(&self, job: &SplitJob, catalog: &Catalog, is_seen: bool) -> Look {
        let deadline = Instant::now() + LOOK;
        let (source, target) = tokio::join!(
            self.cluster.observe(job.source, job.id, deadline),
            self.cluster.observe(job.target, job.id, deadline)
        );
        let source = source.inspect_err(|error| tracing::debug!(job = %job.id, %error, "the source says nothing")).ok();
        let target = target.inspect_err(|error| tracing::debug!(job = %job.id, %error, "the target says nothing")).ok();
        let has_turn = may_begin(job, catalog.jobs().map(|job| &**job), self.options.jobs_at_once);
        let look = Look { source, target, now: None, incapable: !are_capable(job, catalog), has_turn };
        let needs_time = match job.phase {
            JobPhase::Planned | JobPhase::Backfill => look.is_locked(),
            JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover => !is_seen,
            JobPhase::Failed => true,
            JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoning | JobPhase::Abandoned => false,
        };
        match needs_time {
            true => Look { now: self.cluster.fresh(deadline).await.ok(), ..look },
            false => look,
        }
    }

    async fn take(
        &self,
        job: &SplitJob,
        look: &Look,
        step: JobStep,
        memory: &mut Memory,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<Taken, Error> {
        let measures = &mut memory.measures;
        match step {
            JobStep::Event(event) => self.timed(measures, self.event(job, event)).await?,
            JobStep::PrepareImport => {
                let (interval, shard, source) = (job.interval.clone(), job.shard, job.source);
                self.step(job, job.target, MoveStep::PrepareImport { interval, shard, source }).await?;
            }
            JobStep::Arm => {
                let (interval, target) = (job.interval.clone(), job.target);
                self.step(job, job.source, MoveStep::ArmMigration { interval, target }).await?;
            }
            JobStep::CopyVersions => {
                self.copy(job, look, Some(RowKind::Version), false, memory, catalog).await?;
            }
            JobStep::CopyRecords => self.copy(job, look, Some(RowKind::Record), false, memory, catalog).await?,
            JobStep::CopyTracked { close } => self.copy(job, look, None, close, memory, catalog).await?,
            JobStep::Scan => {
                let (armed_at, began) = (source(job, look)?.job.armed_at, Instant::now());
                let summed: BoxFuture<'_, _> =
                    Box::pin(self.cluster.sum(job.source, job.id, armed_at, Instant::now() + SUM));
                let sum = tokio::select! {
                    biased;
                    sum = summed => sum.inspect_err(|_| {
                        if began.elapsed() > LONG {
                            memory.measures.catching_up(false, Instant::now().into());
                        }
                    })?,
                    // What was read so far is worth more than another rate, which a sum has no use for.
                    () = until(catalog.clone(), |known| is_off_course(job, known)) => return Ok(Taken::Next),
                };
                self.event(job, JobEvent::Scanned(sum)).await?;
            }
            JobStep::ResolveLocks => {
                let left = self.cluster.resolve_locks(&job.interval, Instant::now() + LOOK).await?;
                if left > 0 {
                    // It is the locks that are waited for, whatever went wrong before.
                    memory.failing = None;
                    return Ok(Taken::Waits(SHORT_PAUSE));
                }
            }
            JobStep::Fence => {
                measures.fence_proposed(job.fences + 1, Instant::now().into());
                let fence = JobEvent::Fence { copied: measures.copy_time() };
                // The log of the source is what counts; the catalog lets coordinators know early.
                let (fenced, told) =
                    tokio::join!(self.step(job, job.source, MoveStep::ApplyWriteFence), self.event(job, fence));
                fenced.and(told)?;
            }
            JobStep::FenceSource => self.step(job, job.source, MoveStep::ApplyWriteFence).await?,
            JobStep::Seal => self.step(job, job.source, MoveStep::Seal).await?,
            JobStep::CopyRest => {
                let copied: BoxFuture<'_, _> = Box::pin(self.copy(job, look, None, true, memory, catalog));
                let (copied, told) = tokio::join!(copied, self.event(job, JobEvent::Sealed));
                copied.and(told)?;
            }
            JobStep::CutOver => {
                measures.read_fence_proposed(Instant::now().into());
                let fenced = async {
                    let fenced = self.step(job, job.source, MoveStep::ArmReadFence);
                    let (fenced, told) = tokio::join!(fenced, self.event(job, JobEvent::CutOver));
                    fenced.and(told)
                };
                self.timed(measures, fenced).await?;
            }
            JobStep::FenceReads => {
                measures.read_fence_proposed(Instant::now().into());
                self.timed(measures, self.step(job, job.source, MoveStep::ArmReadFence)).await?;
            }
            JobStep::HandOver => self.hand_over(job, look).await?,
            JobStep::ClearSource => {
                self.step(job, job.source, MoveStep::Clear).await?;
                measures.released(Instant::now().into());
            }
            JobStep::ClearTarget => self.step(job, job.target, MoveStep::Clear).await?,
            JobStep::Activate => {
                self.activate(job).await?;
                measures.released(Instant::now().into());
            }
            JobStep::Release => {
                let version = handover(job)?.version;
                self.step(job, job.source, MoveStep::Release { version }).await?;
            }
            JobStep::RetireSource => {
                self.step(job, job.source, MoveStep::Retire).await?;
                measures.released(Instant::now().into());
            }
            JobStep::RetireTarget => self.step(job, job.target, MoveStep::Retire).await?,
            JobStep::Wait(WaitingFor::Resume | WaitingFor::Retry | WaitingFor::Turn | WaitingFor::Nothing) => {
                return Ok(Taken::Waits(IDLE));
            }
            JobStep::Wait(WaitingFor::Writers) => {
                // What was measured may be of the past.
                self.rehearse(job, look, measures).await?;
                return Ok(Taken::Waits(PAUSE));
            }
            // Nobody waits for it.
            JobStep::Wait(WaitingFor::Target) if job.range_is_free => return Ok(Taken::Waits(IDLE)),
            JobStep::Wait(WaitingFor::Source | WaitingFor::Target) => {
                return Ok(Taken::Waits(if measures.holds() { SHORT_PAUSE } else { PAUSE }));
            }
        }
        Ok(Taken::Next)
    }

    /// Copies rows of one kind, or of the source's list, until none is left or the job changes its course.
    async fn copy(
        &self,
        job: &SplitJob,
        look: &Look,
        kind: Option<RowKind>,
        close: bool,
        memory: &mut Memory,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<(), Error> {
        let source = source(job, look)?;
        let import = look.target.as_ref().and_then(|facts| facts.import.as_ref()).ok_or_else(|| gone(job))?;
        let copy = Some((source.job.armed_at, import.shard));
        if memory.marks.0 != copy {
            memory.marks = (copy, Arc::default());
        }
        let rows = rows_behind(import, kind, close.then_some(source.job.sealed_at), &memory.marks.1);
        let base = job.base.ok_or_else(|| gone(job));
        let close = match close {
            true => Some(base.map(|base| RowSum { hash: base.hash, rows: base.rows })?),
            false => None,
        };
        let size = memory.size.unwrap_or(0);
        // Where nothing may change any more, the leader knows first; and where a follower lags, it knows more.
        memory.lag.retain(|_, found| found.elapsed() < LAGS);
        // Who has no seal does not answer, and whoever lagged may lead by now.
        let lag = &if close.is_some() { Lag::new() } else { memory.lag.clone() };
        let prefer = if close.is_some() || !memory.lag.is_empty() { Prefer::Leader } else { Prefer::Followers };
        let Memory { measures, rate, limit: writers, rest, portion, marks: (_, marks), .. } = memory;
        let portion = portion.get_or_insert_with(|| PortionSize::new(self.options.chunk_bytes));
        let limit = Some(job.options.max_bytes_per_second).filter(|rate| *rate > 0);
        // People may have adjusted it.
        rate.take_if(|rate| rate.bytes_per_second() != limit);
        let rate: &RateLimit = rate.get_or_insert_with(|| RateLimit::new(limit));
        let end = match kind {
            None if close.is_none() => {
                RoundEnd { tracked: Some(source.job.tracked_rows), at: Some(Instant::now() + ROUND) }
            }
            Some(_) | None => RoundEnd::default(),
        };
        let armed_at = source.job.armed_at;
        let limit_of_fence = close.map(|_| {
            let max_pause = Duration::from_millis(job.options.max_pause_ms.into());
            fence_limit(max_pause).saturating_sub(measures.fenced_for(Instant::now().into()))
        });
        let (cluster, options) = (&self.cluster, &self.options);
        let round = Round { cluster, options, job, armed_at, rows, close, rate, end, prefer, lag };
        let off = off_course(job, catalog.clone());
        let (listed, board) = (Mutex::new(Listed::of(&source.job)), self.cluster.directory().jobs());
        let note = |measures: &Measures, import: &ImportJob| {
            let report = Report { job, options: &self.options, measures, size, limit: *writers };
            if let Some(known) = board.get(&[self.job]).pop() {
                board.set(report.during(known, import, *listed.lock()));
            }
        };
        let copied: BoxFuture<'_, _> = Box::pin(round.run(measures, rest, portion, marks, off, note));
        let followed: BoxFuture<'_, Infallible> = Box::pin(self.follow(job, &listed));
        // A portion that comes late does no harm, but writers wait: for no longer than they may, and for no job that is called off.
        let is_late = async {
            match limit_of_fence {
                Some(left) => tokio::select! {
                    () = tokio::time::sleep(left) => true,
                    () = off_course(job, catalog.clone()) => false,
                },
                None => std::future::pending().await,
            }
        };
        let came = tokio::select! {
            biased;
            copied = copied => copied?,
            never = followed => match never {},
            is_late = is_late => {
                let message = "the rest of the copy was not there in time, while writes were held back";
                return if is_late { Err(Error::unknown(Reason::TimeoutIndefinite, message)) } else { Ok(()) };
            }
        };
        if let Came::ToWhereTheReplicaIs(node) = came {
            memory.lag.insert(node, Instant::now());
            // That it stood still is not the writers' doing.
            memory.round = None;
        }
        Ok(())
    }

    /// Keeps up with what the source lists: a round of a copy may take hours, and writers do not rest meanwhile.
    async fn follow(&self, job: &SplitJob, listed: &Mutex<Listed>) -> Infallible {
        loop {
            tokio::time::sleep(FOLLOW).await;
            let facts = self.cluster.observe(job.source, job.id, Instant::now() + LOOK).await;
            if let Some(source) = facts.ok().and_then(|facts| facts.source) {
                *listed.lock() = Listed::of(&source.job);
            }
        }
    }

    /// Names the target in the catalog, above everything that the source has served: it serves nothing any more.
    async fn hand_over(&self, job: &SplitJob, look: &Look) -> Result<(), Error> {
        let SourceFacts { history_start, txn_horizon, record_horizon, .. } = *source(job, look)?;
        let highest = look.target.as_ref().and_then(|facts| Some(facts.import.as_ref()?.highest));
        let fresh = self.cluster.fresh(Instant::now() + STEP).await?;
        let floor_ts = fresh.max(highest.ok_or_else(|| gone(job))?);
        self.event(job, JobEvent::HandOver(HandoverTerms { floor_ts, history_start, txn_horizon, record_horizon }))
            .await
    }

    async fn activate(&self, job: &SplitJob) -> Result<(), Error> {
        let Handover { version, terms } = *handover(job)?;
        let activation = Activation {
            route: job.own_route.ok_or_else(|| gone(job))?,
            acquired_version: version,
            floor_ts: terms.floor_ts,
            history_start: terms.history_start,
            txn_horizon: terms.txn_horizon,
            record_horizon: terms.record_horizon,
        };
        self.step(job, job.target, MoveStep::Activate(activation)).await
    }

    async fn step(&self, job: &SplitJob, group: GroupId, step: MoveStep) -> Result<(), Error> {
        let command = MoveCommand { job: job.id, epoch: job.epoch, step };
        self.cluster.step(group, &command, Instant::now() + STEP).await.map(drop)
    }

    async fn event(&self, job: &SplitJob, event: JobEvent) -> Result<(), Error> {
        self.cluster.event(job.id, job.epoch, event, Instant::now() + STEP).await
    }

    /// Measures how long the commits of a fence are likely to take, by steps that change nothing: one of the source, and a portion
    /// without rows of the target, which refuses it if it takes none.
    async fn rehearse(&self, job: &SplitJob, look: &Look, measures: &mut Measures) -> Result<(), Error> {
        let import = look.target.as_ref().and_then(|facts| facts.import.as_ref()).ok_or_else(|| gone(job))?;
        let rows = ChunkRows::Tracked { from: import.tracked, to: import.tracked, rows: Vec::new() };
        let chunk = Chunk { armed_at: source(job, look)?.job.armed_at, rows, close: None };
        let command = MoveCommand { job: job.id, epoch: job.epoch, step: MoveStep::ImportChunk(chunk) };
        let began = Instant::now();
        self.cluster.import(job.target, &command, began + STEP).await?;
        measures.target_committed(began.elapsed());
        // There is no job of that number to be forgotten.
        self.timed(measures, self.cluster.forget(job.source, JobId(0), Instant::now() + STEP)).await
    }

    async fn timed(
        &self,
        measures: &mut Measures,
        commit: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        commit.await?;
        measures.committed(began.elapsed());
        Ok(())
    }

    /// Says what is in the way.
    fn waits(&self, waits_for: String) {
        let board = self.cluster.directory().jobs();
        let known = board.get(&[self.job]).pop();
        board.set(JobProgress { job: self.job, waits_for, ..known.unwrap_or_default() });
    }
}

/// Waits until the job takes another course than it is known to take, goes on in another way, or cannot go on.
async fn off_course(job: &SplitJob, catalog: watch::Receiver<Arc<Catalog>>) {
    let has_other_options = |known: &Catalog| known.job(job.id).is_some_and(|now| now.options != job.options);
    until(catalog, |known| has_other_options(known) || is_off_course(job, known)).await;
}

async fn until(mut catalog: watch::Receiver<Arc<Catalog>>, is_so: impl Fn(&Catalog) -> bool) {
    // Without a catalog there is no replica here, and the driver ends.
    let _ = catalog.wait_for(|known| is_so(known)).await;
}

/// Whether the job takes another course than it is known to take, or cannot go on.
fn is_off_course(job: &SplitJob, known: &Catalog) -> bool {
    known.job(job.id).is_none_or(|now| (now.epoch, now.paused) != (job.epoch, job.paused)) || !are_capable(job, known)
}

/// Whether all nodes that hold a replica of a group concerned can move ranges.
fn are_capable(job: &SplitJob, catalog: &Catalog) -> bool {
    catalog.all_have(MOVES_RANGES, &holders(job, catalog)).is_ok()
}

/// The nodes that hold a replica of a group concerned.
fn holders(job: &SplitJob, catalog: &Catalog) -> BTreeSet<NodeId> {
    let groups = job.groups();
    let replicas = groups.iter().filter_map(|group| catalog.group(*group)).flat_map(|group| group.replicas.keys());
    replicas.copied().collect()
}

fn source<'a>(job: &SplitJob, look: &'a Look) -> Result<&'a SourceFacts, Error> {
    look.source.as_ref().and_then(|facts| facts.source.as_ref()).ok_or_else(|| gone(job))
}

fn handover(job: &SplitJob) -> Result<&Handover, Error> {
    job.handover.as_ref().ok_or_else(|| gone(job))
}

/// What a step rests on was there when the step was decided; whoever sees this looks again.
fn gone(job: &SplitJob) -> Error {
    Error::definite(Reason::FailedPrecondition, format!("job {} has changed; nothing was changed", job.id))
}
