//! Proposes the chunks of a range copy in cursor order, regardless of arrival order.
//!
//! A copy has one chunk in flight per stream, so chunks can overtake each other. Apply accepts only the chunk that
//! starts at the target's cursor. An early chunk therefore waits here until its predecessor is *proposed*, and the two
//! then replicate concurrently. This is only an optimization: apply refuses a chunk that reaches the log out of order,
//! and the sender resends it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::moving::{ChunkRows, ImportJob};
use drover_mvcc::RowKind;
use drover_types::JobId;
use tokio::sync::watch;

/// How long a chunk waits for its predecessor, which may have been lost.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// A position in a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Cursor {
    /// After this row of the base copy.
    Copied(RowKind, Bytes),
    /// Before this entry of the source's write tracker.
    Tracked(u64),
}

impl Cursor {
    /// Returns the start and end of a chunk.
    fn bounds(rows: &ChunkRows) -> (Self, Self) {
        match rows {
            ChunkRows::Copied { kind, from, to, .. } => {
                (Self::Copied(*kind, from.clone()), Self::Copied(*kind, to.clone()))
            }
            ChunkRows::Tracked { from, to, .. } => (Self::Tracked(*from), Self::Tracked(*to)),
        }
    }

    /// Whether `import` has not reached this position yet.
    fn is_ahead_of(&self, import: &ImportJob) -> bool {
        match self {
            Self::Copied(RowKind::Version, row) => *row > import.versions.cursor,
            Self::Copied(RowKind::Record, row) => *row > import.records.cursor,
            Self::Tracked(entry) => *entry > import.tracked,
        }
    }
}

/// The end cursors of the chunks that the leader has proposed but not yet responded to.
#[derive(Debug, Default)]
pub(crate) struct ChunkOrder(watch::Sender<Vec<(JobId, Cursor)>>);

impl ChunkOrder {
    /// Waits until a chunk of `job` is next in order, for at most half the time left until `deadline`. `applied`
    /// returns the progress of the import, if one exists. `applies` signals that the progress may have changed, which
    /// is needed because a new leader applies chunks that it did not propose.
    pub(crate) async fn turn<T>(
        &self,
        job: JobId,
        rows: &ChunkRows,
        applied: impl Fn() -> Option<ImportJob>,
        mut applies: watch::Receiver<T>,
        deadline: Instant,
    ) -> Turn<'_> {
        let (from, to) = Cursor::bounds(rows);
        let from = (job, from);
        let mut proposed = self.0.subscribe();
        let is_due = async {
            // The order of the checks matters: a chunk is applied before it is removed from `proposed`.
            while !proposed.borrow_and_update().contains(&from)
                && applied().is_some_and(|import| from.1.is_ahead_of(&import))
            {
                tokio::select! {
                    biased;
                    _ = proposed.changed() => {}
                    Ok(()) = applies.changed() => {}
                }
            }
        };
        let max_wait = MAX_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 2);
        // If the chunk is still early after the timeout, apply refuses it.
        let _ = tokio::time::timeout(max_wait, is_due).await;
        Turn { order: self, end: (job, to) }
    }
}

/// Permission to propose a chunk. Keep it until the proposal completes.
pub(crate) struct Turn<'a> {
    order: &'a ChunkOrder,
    end: (JobId, Cursor),
}

impl Turn<'_> {
    /// Records that Raft has received the chunk, which releases the next one.
    pub(crate) fn proposed(&self) {
        self.order.0.send_modify(|ends| ends.push(self.end.clone()));
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.order.0.send_modify(|ends| ends.retain(|end| *end != self.end));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use drover_fsm::moving::Stream;
    use drover_types::{GroupId, Interval, JobEpoch, ShardId};
    use futures::FutureExt;

    use super::*;

    const JOB: JobId = JobId(1);

    fn applied() -> Option<ImportJob> {
        let at = |cursor: &'static str| Stream { cursor: cursor.into(), done: false };
        let begun = ImportJob::begun(JOB, JobEpoch(1), Interval::all(), ShardId(9), GroupId(3));
        Some(ImportJob { versions: at("d"), records: at("k"), tracked: 5, ..begun })
    }

    fn copied(kind: RowKind, from: &'static str) -> ChunkRows {
        ChunkRows::Copied { kind, from: from.into(), to: "z".into(), done: false, rows: Vec::new() }
    }

    fn tracked(from: u64, to: u64) -> ChunkRows {
        ChunkRows::Tracked { from, to, rows: Vec::new() }
    }

    /// The apply notifications of a replica that applies nothing.
    fn idle() -> watch::Receiver<()> {
        watch::channel(()).1
    }

    fn late() -> Instant {
        Instant::now() + Duration::from_secs(3_600)
    }

    #[tokio::test]
    async fn only_an_early_chunk_waits_and_the_wait_is_bounded() {
        let table = [
            (copied(RowKind::Version, ""), false),
            (copied(RowKind::Version, "d"), false),
            (copied(RowKind::Version, "e"), true),
            (copied(RowKind::Record, "k"), false),
            (copied(RowKind::Record, "l"), true),
            (tracked(4, 9), false),
            (tracked(5, 9), false),
            (tracked(6, 9), true),
        ];
        let order = ChunkOrder::default();
        for (rows, waits) in table {
            assert_eq!(order.turn(JOB, &rows, applied, idle(), late()).now_or_never().is_none(), waits, "{rows:?}");
            assert!(
                order.turn(JOB, &rows, || None, idle(), late()).now_or_never().is_some(),
                "without an import: {rows:?}"
            );
            order.turn(JOB, &rows, applied, idle(), Instant::now()).await;
        }
    }

    #[tokio::test]
    async fn a_chunk_proceeds_once_its_predecessor_is_proposed() {
        let order = ChunkOrder::default();
        let first = tracked(5, 7);
        let second = tracked(7, 9);
        let mut second = pin!(order.turn(JOB, &second, applied, idle(), late()));
        let other = order.turn(JobId(2), &first, applied, idle(), late()).await;
        other.proposed();
        let first = order.turn(JOB, &first, applied, idle(), late()).await;
        assert!(second.as_mut().now_or_never().is_none());
        first.proposed();
        assert!(second.now_or_never().is_some());
        drop((first, other));
        assert_eq!(*order.0.borrow(), []);
    }

    #[tokio::test]
    async fn a_chunk_proceeds_once_a_previous_leaders_chunk_is_applied() {
        let order = ChunkOrder::default();
        let rows = tracked(7, 9);
        let (applies, seen) = watch::channel(5);
        let applied = || applied().map(|import| ImportJob { tracked: *applies.borrow(), ..import });
        let mut turn = pin!(order.turn(JOB, &rows, applied, seen, late()));
        assert!(turn.as_mut().now_or_never().is_none());
        applies.send_replace(7);
        assert!(turn.now_or_never().is_some());
    }
}
