//! Puts chunks of a copy into the log in the order of their cursors, in whichever order they come.
//!
//! A copy in several streams has as many chunks under way, and one may overtake another. Apply takes only the one that continues what the
//! target has, so a chunk that is early waits here until the one in front of it is *proposed*: both are then replicated at the same time.
//! Nothing but speed depends on this. What comes into the log out of order all the same is refused there, and sent again.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::moving::{ChunkRows, ImportJob};
use drover_keys::JobId;
use drover_mvcc::RowKind;
use tokio::sync::watch;

/// How long a chunk waits for the one in front of it, which may have been lost.
const PATIENCE: Duration = Duration::from_secs(2);

/// A place in a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Cursor {
    /// Behind this row of those that the range held.
    Copied(RowKind, Bytes),
    /// In front of this entry of the source's list.
    Tracked(u64),
}

impl Cursor {
    /// Where a chunk begins, and where it ends.
    fn around(rows: &ChunkRows) -> (Self, Self) {
        match rows {
            ChunkRows::Copied { kind, from, to, .. } => {
                (Self::Copied(*kind, from.clone()), Self::Copied(*kind, to.clone()))
            }
            ChunkRows::Tracked { from, to, .. } => (Self::Tracked(*from), Self::Tracked(*to)),
        }
    }

    /// Whether an import has yet to come here.
    fn is_ahead_of(&self, import: &ImportJob) -> bool {
        match self {
            Self::Copied(RowKind::Version, row) => *row > import.versions.cursor,
            Self::Copied(RowKind::Record, row) => *row > import.records.cursor,
            Self::Tracked(entry) => *entry > import.tracked,
        }
    }
}

/// Where the chunks end that a leader has proposed and not answered.
#[derive(Debug, Default)]
pub(crate) struct ChunkOrder(watch::Sender<Vec<(JobId, Cursor)>>);

impl ChunkOrder {
    /// Waits until a chunk of `job` is not early any more, for half of the time until `deadline` at most. `applied` tells how far the
    /// import is, if there is one, and `applies` when that may have changed: a new leader applies what it has not proposed.
    pub(crate) async fn turn<T>(
        &self,
        job: JobId,
        rows: &ChunkRows,
        applied: impl Fn() -> Option<ImportJob>,
        mut applies: watch::Receiver<T>,
        deadline: Instant,
    ) -> Turn<'_> {
        let (from, to) = Cursor::around(rows);
        let (from, mut proposed) = ((job, from), self.0.subscribe());
        let is_due = async {
            // In this order: a chunk is applied before it leaves those that are proposed.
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
        let patience = PATIENCE.min(deadline.saturating_duration_since(Instant::now()) / 2);
        // If it is still early, apply says so.
        let _ = tokio::time::timeout(patience, is_due).await;
        Turn { order: self, end: (job, to) }
    }
}

/// A chunk that may be proposed. To be kept until it is answered.
pub(crate) struct Turn<'a> {
    order: &'a ChunkOrder,
    end: (JobId, Cursor),
}

impl Turn<'_> {
    /// Raft has it: the next one may follow.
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
    use drover_keys::{GroupId, Interval, JobEpoch, ShardId};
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

    /// Of a replica that applies nothing.
    fn idle() -> watch::Receiver<()> {
        watch::channel(()).1
    }

    fn late() -> Instant {
        Instant::now() + Duration::from_secs(3_600)
    }

    #[tokio::test]
    async fn only_a_chunk_that_is_early_waits_and_not_for_ever() {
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
    async fn a_chunk_follows_the_one_in_front_of_it_as_soon_as_that_is_proposed() {
        let (order, first, second) = (ChunkOrder::default(), tracked(5, 7), tracked(7, 9));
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
    async fn a_chunk_follows_one_that_the_leader_before_has_proposed_as_soon_as_that_is_applied() {
        let (order, rows, (applies, seen)) = (ChunkOrder::default(), tracked(7, 9), watch::channel(5));
        let applied = || applied().map(|import| ImportJob { tracked: *applies.borrow(), ..import });
        let mut turn = pin!(order.turn(JOB, &rows, applied, seen, late()));
        assert!(turn.as_mut().now_or_never().is_none());
        applies.send_replace(7);
        assert!(turn.now_or_never().is_some());
    }
}
