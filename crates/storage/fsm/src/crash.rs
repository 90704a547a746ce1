//! Crash points, at which a test can kill the process before or after each entry of a transaction or a move.

use drover_catalog::CatalogCommandKind;
use drover_catalog::job::JobEvent;
use drover_guards::{CrashPoint, JobMark, Moment, MoveEntry, TxnEntry, crash_point, crashes_are_possible};
use drover_mvcc::RowKind;
use drover_types::{TxnWrite, Verdict, WriteKind};

use crate::moving::{Chunk, ChunkRows, MoveStep};

/// The crash points of a transaction step.
#[derive(Debug, Clone, Copy)]
pub struct TxnCrash(Option<TxnEntry>);

impl TxnCrash {
    /// Returns the crash points of `step`.
    #[inline]
    pub fn of_step(step: &TxnWrite) -> Self {
        Self(crashes_are_possible().then(|| entry_of(step)))
    }

    /// Returns the crash point at `moment`, or `None` if crash injection is disabled.
    #[inline]
    pub fn point(self, moment: Moment) -> Option<CrashPoint> {
        self.0.map(|entry| CrashPoint::Txn(entry, moment))
    }

    /// Crashes the process if `kind` is a transaction step and a test has armed its crash point at `moment`.
    #[inline]
    pub fn trigger(kind: &WriteKind, moment: Moment) {
        if let WriteKind::Txn(step) = kind
            && let Some(point) = Self::of_step(step).point(moment)
        {
            crash_point(point);
        }
    }
}

fn entry_of(step: &TxnWrite) -> TxnEntry {
    match step {
        TxnWrite::Commit(_) => TxnEntry::Commit,
        TxnWrite::Prepare(prepare) if prepare.mutations.iter().any(|mutation| mutation.key == prepare.primary) => {
            TxnEntry::PreparePrimary
        }
        TxnWrite::Prepare(_) => TxnEntry::PrepareSecondary,
        TxnWrite::Decide(_) => TxnEntry::Decide,
        TxnWrite::Resolve(resolve) => match resolve.verdict {
            Verdict::Committed { .. } => TxnEntry::ResolveCommitted,
            Verdict::RolledBack => TxnEntry::ResolveRolledBack,
        },
        TxnWrite::Rollback(_) => TxnEntry::Rollback,
        TxnWrite::Heartbeat(_) => TxnEntry::Heartbeat,
        TxnWrite::Finish(_) => TxnEntry::Finish,
    }
}

#[derive(Debug, Clone, Copy)]
enum MoveCrashSite {
    Entry(MoveEntry),
    Mark(JobMark),
}

/// The crash points of a move entry.
#[derive(Debug, Clone, Copy)]
pub struct MoveCrash(Option<MoveCrashSite>);

impl MoveCrash {
    /// Returns the crash points of a step in the source's or the target's log.
    #[inline]
    pub fn of(step: &MoveStep) -> Self {
        Self(if crashes_are_possible() { move_entry_of(step).map(MoveCrashSite::Entry) } else { None })
    }

    /// Returns the crash points of a job event in the catalog.
    #[inline]
    pub fn of_event(event: &JobEvent) -> Self {
        Self(if crashes_are_possible() { mark_of(event).map(MoveCrashSite::Mark) } else { None })
    }

    /// Returns the crash points of a catalog command. Only job events have any.
    #[inline]
    pub fn in_catalog(kind: &CatalogCommandKind) -> Self {
        match kind {
            CatalogCommandKind::JobEvent { event, .. } => Self::of_event(event),
            _ => Self(None),
        }
    }

    /// Returns the crash point at `moment`, or `None` if the entry has none or crash injection is disabled.
    pub fn point(self, moment: Moment) -> Option<CrashPoint> {
        self.0.map(|end| match end {
            MoveCrashSite::Entry(entry) => CrashPoint::Move(entry, moment),
            MoveCrashSite::Mark(mark) => CrashPoint::Job(mark, moment),
        })
    }

    /// Crashes the process if a test has armed the crash point at `moment`.
    #[inline]
    pub fn at(self, moment: Moment) {
        if let Some(point) = self.point(moment) {
            crash_point(point);
        }
    }
}

/// The steps of a link have crash points of their own, which most moves do not reach.
fn move_entry_of(step: &MoveStep) -> Option<MoveEntry> {
    Some(match step {
        MoveStep::PrepareImport { .. } | MoveStep::PrepareMerge { .. } => MoveEntry::PrepareImport,
        MoveStep::ArmMigration { .. } => MoveEntry::Arm,
        MoveStep::ImportChunk(Chunk { close: Some(_), .. }) => MoveEntry::LastChunk,
        MoveStep::ImportChunk(Chunk { rows: ChunkRows::Copied { kind: RowKind::Version, from, .. }, .. })
            if from.is_empty() =>
        {
            MoveEntry::FirstChunk
        }
        MoveStep::ImportChunk(Chunk { rows: ChunkRows::Copied { .. }, .. }) => MoveEntry::LaterChunk,
        MoveStep::ImportChunk(Chunk { rows: ChunkRows::Tracked { .. }, .. }) => MoveEntry::ListedChunk,
        MoveStep::ImportTable(table) => return move_entry_of(&MoveStep::ImportChunk(table.span())),
        MoveStep::MarkLink | MoveStep::ImportLink(_) => return None,
        MoveStep::ApplyWriteFence => MoveEntry::FenceWrites,
        MoveStep::Seal => MoveEntry::Seal,
        MoveStep::ArmReadFence => MoveEntry::FenceReads,
        MoveStep::Clear => MoveEntry::Clear,
        MoveStep::Activate(_) => MoveEntry::Activate,
        MoveStep::Release { .. } => MoveEntry::Release,
        MoveStep::Retire => MoveEntry::Retire,
    })
}

/// Maps an event to its crash mark. Pausing, resuming, adjusting options and recording a pause duration can happen at
/// any step and do not advance the job, so they have no mark.
fn mark_of(event: &JobEvent) -> Option<JobMark> {
    match event {
        JobEvent::Begin => Some(JobMark::Begin),
        JobEvent::Scanned(_) => Some(JobMark::Scanned),
        JobEvent::Carve => Some(JobMark::Carve),
        JobEvent::Fence { .. } => Some(JobMark::Fence),
        JobEvent::Sealed => Some(JobMark::Sealed),
        JobEvent::CutOver => Some(JobMark::CutOver),
        JobEvent::HandOver(_) => Some(JobMark::HandOver),
        JobEvent::Activated => Some(JobMark::Activated),
        JobEvent::Finish => Some(JobMark::Finish),
        JobEvent::Unfence => Some(JobMark::Unfence),
        JobEvent::Abandon => Some(JobMark::Abandon),
        JobEvent::Freed => Some(JobMark::Freed),
        JobEvent::Abandoned => Some(JobMark::Abandoned),
        JobEvent::StartOver => Some(JobMark::StartOver),
        JobEvent::Fail { .. } => Some(JobMark::Fail),
        JobEvent::Retry => Some(JobMark::Retry),
        // The crash points of a link surround this event.
        JobEvent::Linked => None,
        JobEvent::Held(_) | JobEvent::Pause | JobEvent::Resume | JobEvent::Adjust(_) => None,
    }
}
