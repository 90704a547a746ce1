//! The migrator observes the job, the source and the target, calls the production `next_step`, and sends the resulting
//! messages. It is stateless, so a crash loses nothing and any number of migrators can run concurrently.

use drover_catalog::RouteMap;
use drover_catalog::job::{BaseChecksum, Handover, HandoverTerms, JobEvent, JobStep, Observed, SplitJob, next_step};
use drover_fsm::MoveCommand;
use drover_fsm::moving::{Activation, Chunk, ChunkRows, MoveStep, SourceJob};
use drover_mvcc::{RowChecksum, RowKind};
use drover_types::{GroupId, Timestamp};

use crate::group::Group;
use crate::network::Message;

/// The timing and load conditions that a migrator observes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Conditions {
    /// Fencing now would keep the write pause within its limit.
    pub pause_fits: bool,
    /// The fence has been held for too long.
    pub overrun: bool,
    /// The job has been failed for too long.
    pub failed_for_long: bool,
}

/// Conditions under which a job always makes progress.
pub const FAIR: Conditions = Conditions { pause_fits: true, overrun: false, failed_for_long: true };

/// The state that a migrator observes.
pub struct View<'a> {
    /// The job as last observed, which may be stale.
    pub job: &'a SplitJob,
    /// The current routes.
    pub routes: &'a RouteMap,
    /// The leader of the source.
    pub source: &'a Group,
    /// The replica of the source that the copy is read from.
    pub replica: &'a Group,
    /// The leader of the target.
    pub target: &'a Group,
    /// The next timestamp that the oracle would issue.
    pub next_ts: Timestamp,
    /// Number of tracked rows per chunk.
    pub chunk: usize,
}

/// A migrator's decision after one observation.
#[derive(Debug, Default)]
pub struct Decision {
    /// The messages to send.
    pub messages: Vec<Message>,
    /// The next step.
    pub step: Option<JobStep>,
    /// Whether the migrator requested a timestamp.
    pub timestamped: bool,
}

impl View<'_> {
    /// Decides the next step from this view.
    pub fn decide(&self, conditions: Conditions) -> Decision {
        let job = self.job;
        let id = self.job.id;
        // Check for locks on the replica that serves the copy, which may not be the leader.
        let moves = &self.replica.state.moves;
        let rows = &self.replica.rows;
        let locked = moves.source(id).is_some_and(|source| rows.oldest_lock(source.shard, &source.interval).is_some());
        let seen = Observed {
            source: self.source.state.moves.source_view(id),
            target: self.target.state.moves.import_view(id),
            pause_fits: conditions.pause_fits,
            old_lock: false,
            locked,
            overrun: conditions.overrun,
            failed_for_long: conditions.failed_for_long,
            incapable: false,
            has_turn: true,
        };
        let step = next_step(job, &seen);
        let mut decision = Decision { timestamped: step == JobStep::HandOver, ..Decision::default() };
        decision.messages = self.messages(&step);
        decision.step = Some(step);
        decision
    }

    fn event(&self, event: JobEvent) -> Vec<Message> {
        vec![Message::Catalog { job: self.job.id, epoch: Some(self.job.epoch), event }]
    }

    fn send(&self, to: GroupId, step: MoveStep) -> Vec<Message> {
        vec![Message::Group { to, command: MoveCommand { job: self.job.id, epoch: self.job.epoch, step } }]
    }

    fn messages(&self, step: &JobStep) -> Vec<Message> {
        let job = self.job;
        let SplitJob { source, target, interval, .. } = job;
        match step {
            JobStep::Event(event) => self.event(event.clone()),
            JobStep::PrepareImport => self.send(*target, MoveStep::prepare(job, self.routes)),
            JobStep::Arm => self.send(*source, MoveStep::ArmMigration { interval: interval.clone(), target: *target }),
            JobStep::CopyVersions => self.copy(RowKind::Version),
            JobStep::CopyRecords => self.copy(RowKind::Record),
            JobStep::CopyTracked { close } => self.copy_tracked(*close),
            JobStep::Scan => self.scan(),
            JobStep::Fence => {
                let event = self.event(JobEvent::Fence { copied: None });
                [self.send(*source, MoveStep::ApplyWriteFence), event].concat()
            }
            JobStep::FenceSource => self.send(*source, MoveStep::ApplyWriteFence),
            JobStep::Seal => self.send(*source, MoveStep::Seal),
            JobStep::CopyRest => [self.copy_tracked(true), self.event(JobEvent::Sealed)].concat(),
            JobStep::CutOver => [self.send(*source, MoveStep::ArmReadFence), self.event(JobEvent::CutOver)].concat(),
            JobStep::FenceReads => self.send(*source, MoveStep::ArmReadFence),
            JobStep::HandOver => self.hand_over(),
            JobStep::ClearSource => self.send(*source, MoveStep::Clear),
            JobStep::ClearTarget => self.send(*target, MoveStep::Clear),
            JobStep::Activate => match &job.handover {
                Some(Handover { version, terms }) => self.send(
                    *target,
                    MoveStep::Activate(Activation {
                        route: job.own_route.unwrap_or_default(),
                        acquired_version: *version,
                        floor_ts: terms.floor_ts,
                        history_start: terms.history_start,
                        txn_horizon: terms.txn_horizon,
                        record_horizon: terms.record_horizon,
                    }),
                ),
                None => Vec::new(),
            },
            JobStep::Release => match &job.handover {
                Some(Handover { version, .. }) => self.send(*source, MoveStep::Release { version: *version }),
                None => Vec::new(),
            },
            JobStep::RetireSource => self.send(*source, MoveStep::Retire),
            JobStep::RetireTarget => self.send(*target, MoveStep::Retire),
            JobStep::ResolveLocks | JobStep::Wait(_) => Vec::new(),
        }
    }

    /// The leader's and the copy replica's state for the job, if both have applied the same arming entry.
    fn armed(&self) -> Option<(&SourceJob, &SourceJob)> {
        let leader = self.source.state.moves.source(self.job.id)?;
        let replica = self.replica.state.moves.source(self.job.id)?;
        (leader.armed_at == replica.armed_at).then_some((leader, replica))
    }

    fn chunk(&self, armed_at: u64, rows: ChunkRows, close: Option<RowChecksum>) -> Vec<Message> {
        self.send(self.job.target, MoveStep::ImportChunk(Chunk { armed_at, rows, close }))
    }

    fn copy(&self, kind: RowKind) -> Vec<Message> {
        let (Some((_, source)), Some(import)) = (self.armed(), self.target.state.moves.import(self.job.id)) else {
            return Vec::new();
        };
        let from = match kind {
            RowKind::Version => import.versions.cursor.clone(),
            RowKind::Record => import.records.cursor.clone(),
        };
        let rows = &self.replica.rows;
        let chunk = rows.export(kind, source.shard, &source.interval, source.safe_point, &from);
        let to = chunk.cursor;
        let done = chunk.done;
        let rows = chunk.rows;
        self.chunk(source.armed_at, ChunkRows::Copied { kind, from, to, done, rows }, None)
    }

    fn copy_tracked(&self, close: bool) -> Vec<Message> {
        let (Some((leader, source)), Some(import)) = (self.armed(), self.target.state.moves.import(self.job.id)) else {
            return Vec::new();
        };
        // To close the copy, the replica must have applied the seal observed on the leader.
        if close && !source.is_sealed_at(leader.sealed_at) {
            return Vec::new();
        }
        let from = import.tracked;
        let (rows, to, done) = self.replica.rows.export_tracked(source.shard, self.job.id, from, self.chunk);
        let base = self.job.base.map(|base| RowChecksum { hash: base.hash, rows: base.rows });
        let close = base.filter(|_| close && done).map(|base| base.plus(source.change));
        self.chunk(source.armed_at, ChunkRows::Tracked { from, to, rows }, close)
    }

    fn scan(&self) -> Vec<Message> {
        let Some((_, source)) = self.armed() else { return Vec::new() };
        let checksum = self.replica.rows.checksum(source.shard, &source.interval, source.safe_point);
        let RowChecksum { hash, rows } = checksum.minus(source.change);
        self.event(JobEvent::Scanned(BaseChecksum { armed_at: source.armed_at, hash, rows }))
    }

    fn hand_over(&self) -> Vec<Message> {
        let state = &self.source.state;
        let Some(owned) = state.owned.iter().find(|owned| owned.interval == self.job.interval) else {
            return Vec::new();
        };
        self.event(JobEvent::HandOver(HandoverTerms {
            floor_ts: self.next_ts,
            history_start: owned.history_start.max(owned.safe_point),
            txn_horizon: owned.txn_horizon,
            record_horizon: state.record_horizon,
        }))
    }
}
