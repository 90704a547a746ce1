//! A fixture that moves a range from a source to a target, step by step.

use std::ops::ControlFlow;

use drover_fsm::moving::{Activation, Chunk, ChunkRows, ImportPhase, MoveStep};
use drover_fsm::{Command, MoveCommand};
use drover_mvcc::{CopyMarks, ExportBudget, RawRow, RowChecksum, RowKind, Stored};
use drover_rafttypes::ControlReply;
use drover_types::{
    CatalogVersion, GroupId, Interval, JobEpoch, JobId, LogicalKey, OpResult, Refusal, RouteId, ShardId, Timestamp,
};

use crate::support::*;

pub const JOB: JobId = JobId(5);
pub const COPY: ShardId = ShardId(90);
pub const BUDGET: ExportBudget = ExportBudget { bytes: 120, scanned_bytes: 400 };

/// The source owns all keys from "a". The range c..f moves to a target that owns nothing.
pub struct Move {
    pub source: Replica,
    pub target: Replica,
    pub job: JobId,
    /// The catalog version of the cutover.
    pub version: CatalogVersion,
    pub epoch: u64,
    /// The checksum of the source's rows when its tracker was armed.
    pub base: Option<RowChecksum>,
    pub _dirs: [tempfile::TempDir; 2],
}

pub fn moving() -> Interval {
    interval("c", "f")
}

pub fn is_done(reply: &ControlReply) -> bool {
    matches!(reply, ControlReply::Done | ControlReply::AlreadyDone)
}

impl Move {
    pub fn new() -> Self {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let source = Replica::bootstrapped(dirs[0].path());
        let mut target = Replica::open_group(&env(), &dirs[1].path().join("store"), GroupId(4));
        assert_eq!(target.control(Command::GrantRange(Vec::new())), ControlReply::Done);
        Self { source, target, job: JOB, version: CatalogVersion(8), epoch: 1, base: None, _dirs: dirs }
    }

    pub fn begun() -> Self {
        let mut this = Self::new();
        this.begin();
        this
    }

    pub fn begin(&mut self) {
        assert_eq!(self.at_target(self.prepare()), ControlReply::Done);
        assert_eq!(self.at_source(self.arm()), ControlReply::Done);
    }

    pub fn prepare(&self) -> MoveStep {
        MoveStep::PrepareImport { interval: moving(), shard: COPY, source: GROUP }
    }

    pub fn arm(&self) -> MoveStep {
        MoveStep::ArmMigration { interval: moving(), target: GroupId(4) }
    }

    pub fn move_command(&self, step: MoveStep) -> MoveCommand {
        MoveCommand { job: self.job, epoch: JobEpoch(self.epoch), step }
    }

    pub fn command(&self, step: MoveStep) -> Command {
        Command::Move(Box::new(self.move_command(step)))
    }

    pub fn at_source(&mut self, step: MoveStep) -> ControlReply {
        self.source.control(self.command(step))
    }

    pub fn at_target(&mut self, step: MoveStep) -> ControlReply {
        self.target.control(self.command(step))
    }

    pub fn armed_at(&self) -> u64 {
        self.source.state.moves.source(self.job).unwrap().armed_at
    }

    /// Copies the next chunk. Returns false if all versions and records were already copied.
    pub fn copy_chunk(&mut self) -> bool {
        let import = self.target.state.moves.import(self.job).unwrap();
        let (kind, from) = match (&import.versions, &import.records) {
            (versions, _) if !versions.done => (RowKind::Version, versions.cursor.clone()),
            (_, records) if !records.done => (RowKind::Record, records.cursor.clone()),
            _ => return false,
        };
        let source = self.source.state.moves.source(self.job).unwrap();
        let snapshot = self.source.store.snapshot();
        let exported = snapshot.export(kind, source.shard, &moving(), source.safe_point, &from, BUDGET).unwrap();
        let rows = ChunkRows::Copied { kind, from, to: exported.cursor, done: exported.done, rows: exported.rows };
        let chunk = Chunk { armed_at: self.armed_at(), rows, close: None };
        assert_eq!(self.at_target(MoveStep::ImportChunk(chunk)), ControlReply::Done);
        true
    }

    /// Copies one chunk of tracked writes. Returns whether more remain.
    pub fn copy_tracked(&mut self, close: Option<RowChecksum>) -> bool {
        let from = self.target.state.moves.import(self.job).unwrap().tracked;
        let source = self.source.state.moves.source(self.job).unwrap();
        let snapshot = self.source.store.snapshot();
        let marks = CopyMarks::default();
        let exported = snapshot.export_tracked(source.shard, self.job, from, &marks, BUDGET).unwrap();
        let rows = ChunkRows::Tracked { from, to: exported.next, rows: exported.rows };
        let close = close.filter(|_| exported.done);
        let chunk = Chunk { armed_at: self.armed_at(), rows, close };
        assert_eq!(self.at_target(MoveStep::ImportChunk(chunk)), ControlReply::Done);
        !exported.done
    }

    /// Scans the source to compute the base checksum.
    pub fn scan(&mut self) {
        let source = self.source.state.moves.source(self.job).unwrap();
        let sum = self.source.store.snapshot().checksum(source.shard, &moving(), source.safe_point).unwrap();
        self.base = Some(sum.minus(source.change));
    }

    /// Copies the remaining rows, fences and seals the source, and closes the import.
    pub fn finish_copy(&mut self) {
        while self.copy_chunk() {}
        if self.base.is_none() {
            self.scan();
        }
        assert!(is_done(&self.at_source(MoveStep::ApplyWriteFence)));
        assert!(is_done(&self.at_source(MoveStep::Seal)));
        let expected = self.base.unwrap().plus(self.source.state.moves.source(self.job).unwrap().change);
        while self.copy_tracked(Some(expected)) {}
    }

    pub fn activation(&self, floor_ts: u64) -> MoveStep {
        let owned = self.source.state.owner_of(&moving()).unwrap()[0].clone();
        MoveStep::Activate(Activation {
            route: RouteId(7),
            acquired_version: self.version,
            floor_ts: ts(floor_ts),
            history_start: owned.history_start.max(owned.safe_point),
            txn_horizon: owned.txn_horizon,
            record_horizon: self.source.state.record_horizon,
        })
    }

    pub fn cut_over(&mut self, floor_ts: u64) {
        assert_eq!(self.at_source(MoveStep::ArmReadFence), ControlReply::Done);
        assert_eq!(self.at_target(self.activation(floor_ts)), ControlReply::Done);
        assert_eq!(self.at_source(MoveStep::Release { version: self.version }), ControlReply::Done);
    }

    pub fn phase(&self) -> ImportPhase {
        self.target.state.moves.import(self.job).unwrap().phase
    }
}

/// Exports all rows in an interval of a shard.
pub fn rows(replica: &Replica, shard: ShardId, interval: &Interval) -> Vec<RawRow> {
    let all = ExportBudget { bytes: usize::MAX, scanned_bytes: usize::MAX };
    let rows = |kind| replica.store.snapshot().export(kind, shard, interval, ts(0), b"", all).unwrap().rows;
    [rows(RowKind::Version), rows(RowKind::Record)].concat()
}

pub fn locks(replica: &Replica, shard: ShardId) -> usize {
    let mut count = 0;
    let mut visit = |_, _| {
        count += 1;
        ControlFlow::Continue(())
    };
    replica.store.snapshot().scan_locks(shard, &Interval::all(), &mut visit).unwrap();
    count
}

pub fn newest(replica: &Replica, shard: ShardId, name: &str) -> Option<(Timestamp, Stored)> {
    replica.store.snapshot().newest(shard, &LogicalKey::plain(key(name))).unwrap()
}

pub fn fenced(result: &OpResult) -> bool {
    matches!(result, Err(Refusal::RouteFenced { .. }))
}

/// A write with the catalog version of the new owner.
pub fn at_v8(commit_ts: u64, name: &str, value: &str) -> drover_fsm::TimedWrite {
    let mut write = at(commit_ts, put(name, value));
    write.op.observed_version = Some(CatalogVersion(8));
    write
}
