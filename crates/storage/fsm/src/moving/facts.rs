//! The state of a job in one group, as reported to the job's driver.

use drover_catalog::job::{Closed, ImportView, SourceView};
use drover_types::{JobId, Timestamp};

use super::{Fence, ImportJob, ImportPhase, Moves, SourceJob};

/// The state of a job in one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MoveFacts {
    /// True if the job has ended in this group.
    pub retired: bool,
    /// Set if this group is the source.
    pub source: Option<SourceFacts>,
    /// Set if this group is the target.
    pub import: Option<ImportJob>,
    /// True if the reporting replica's store is flushing or compacting, or its node's Raft log is releasing files. This
    /// is a local hint: it is not replicated, and safety does not depend on it.
    pub store_is_busy: bool,
}

/// The source's report on an outgoing range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFacts {
    /// The job's progress at the source.
    pub job: SourceJob,
    /// The lowest start timestamp of any transaction with a lock in the range, or `None` if there are no locks.
    pub oldest_lock: Option<Timestamp>,
    /// The next owner refuses snapshots below this timestamp.
    pub history_start: Timestamp,
    /// The next owner refuses transactions that started at or below this timestamp.
    pub txn_horizon: Timestamp,
    /// Idempotency records with `not_after` at or below this timestamp may have been removed.
    pub record_horizon: Timestamp,
}

impl MoveFacts {
    /// Returns the source state that determines the job's next step.
    pub fn source_view(&self) -> SourceView {
        source_view(self.retired, self.source.as_ref().map(|source| &source.job))
    }

    /// Returns the target state that determines the job's next step.
    pub fn import_view(&self) -> ImportView {
        import_view(self.retired, self.import.as_ref())
    }
}

impl Moves {
    /// Returns the source state that determines the job's next step.
    pub fn source_view(&self, job: JobId) -> SourceView {
        source_view(self.is_retired(job), self.source(job))
    }

    /// Returns the target state that determines the job's next step.
    pub fn import_view(&self, job: JobId) -> ImportView {
        import_view(self.is_retired(job), self.import(job))
    }
}

fn source_view(retired: bool, source: Option<&SourceJob>) -> SourceView {
    match source {
        _ if retired => SourceView::Retired,
        None => SourceView::Unknown,
        Some(source) => SourceView::Armed {
            epoch: source.epoch,
            closed: match source.fence {
                Fence::Open => Closed::Open,
                Fence::Written => Closed::New,
                Fence::Sealed => Closed::Writes,
                Fence::Read => Closed::Reads,
            },
            closed_in: source.fenced_in,
            tracked: source.tracked_rows,
        },
    }
}

fn import_view(retired: bool, import: Option<&ImportJob>) -> ImportView {
    match import {
        _ if retired => ImportView::Retired,
        None => ImportView::Unknown,
        Some(import) => match import.phase {
            ImportPhase::Open => ImportView::Open {
                shard: import.shard,
                versions: import.versions.done,
                records: import.records.done,
                tracked: import.tracked,
                linked: import.linked_safe_point.is_some(),
            },
            ImportPhase::Closed => ImportView::Closed { shard: import.shard, closed_in: import.closed_in },
            ImportPhase::Differs => ImportView::Differs { shard: import.shard },
        },
    }
}
