//! The source side of a move: the write tracker and fence of an outgoing range.

use drover_guards::{self as guards, Guard};
use drover_mvcc::{RowChecksum, Tracking};
use drover_types::{GroupId, Interval, JobEpoch, JobId, ShardId, Timestamp};

use super::{LinkMark, MoveRefusal, advance_epoch};

/// The fence level of a range. Each level includes the restrictions of the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fence {
    /// The range is not fenced.
    Open,
    /// New writes and prepares are refused. Prepared transactions can still finish.
    Written,
    /// All writes are refused, so the range no longer changes.
    Sealed,
    /// Reads are refused as well.
    Read,
}

impl Fence {
    /// Returns the display name.
    pub fn name(self) -> &'static str {
        match self {
            Fence::Open => "open",
            Fence::Written => "write-fenced",
            Fence::Sealed => "sealed",
            Fence::Read => "read-fenced",
        }
    }
}

/// The source's state for an outgoing range.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SourceJob {
    /// The job that moves the range.
    pub job: JobId,
    /// The highest job epoch accepted so far.
    pub epoch: JobEpoch,
    /// The interval of route keys. It matches one owned interval exactly.
    pub interval: Interval,
    /// The physical keyspace of the rows.
    pub shard: ShardId,
    /// The target group.
    pub target: GroupId,
    /// The log index from which every written row is tracked.
    pub armed_at: u64,
    /// The interval's safe point when it was pinned. The copy skips versions that are invisible at or above it.
    pub safe_point: Timestamp,
    /// The number of rows tracked so far.
    pub tracked_rows: u64,
    /// The total size of the tracked rows, as written.
    pub tracked_bytes: u64,
    /// The checksum of the rows written since arming, minus that of the rows they replaced.
    pub change: RowChecksum,
    /// The current fence level.
    pub fence: Fence,
    /// The epoch that set the fence.
    pub fenced_in: JobEpoch,
    /// The log index after which new writes are refused. Zero while the range is open.
    pub fenced_at: u64,
    /// The log index after which the range no longer changes. Zero until it is sealed.
    pub sealed_at: u64,
    /// Set once the range has been marked for a link.
    pub link_mark: Option<LinkMark>,
}

impl SourceJob {
    /// Creates the state of a range whose writes are tracked from `armed_at`. The caller fills in the shard and safe
    /// point after splitting the range out of its owned interval.
    pub fn armed(job: JobId, epoch: JobEpoch, interval: Interval, target: GroupId, armed_at: u64) -> Self {
        Self {
            job,
            epoch,
            interval,
            shard: ShardId(0),
            target,
            armed_at,
            safe_point: Timestamp::ZERO,
            tracked_rows: 0,
            tracked_bytes: 0,
            change: RowChecksum::default(),
            fence: Fence::Open,
            fenced_in: JobEpoch(0),
            fenced_at: 0,
            sealed_at: 0,
            link_mark: None,
        }
    }

    /// Marks the range for a link at log index `index`, unless it has a mark. Returns whether anything changed.
    pub(crate) fn mark_link(&mut self, index: u64, highest: Timestamp) -> bool {
        let is_first = self.link_mark.is_none();
        self.link_mark.get_or_insert(LinkMark { index, tracked_rows: self.tracked_rows, change: self.change, highest });
        is_first
    }

    /// Returns the tracker state to pass to the store.
    pub(crate) fn tracking(&self) -> Tracking {
        Tracking {
            job: self.job,
            shard: self.shard,
            interval: self.interval.clone(),
            rows: self.tracked_rows,
            bytes: self.tracked_bytes,
            change: self.change,
        }
    }

    /// Copies the tracker counters back from the store.
    pub(crate) fn tracked(&mut self, tracking: &Tracking) {
        self.tracked_rows = tracking.rows;
        self.tracked_bytes = tracking.bytes;
        self.change = tracking.change;
    }

    /// Whether the range has stayed sealed since log index `at`. The index distinguishes the seals of different epochs.
    pub fn is_sealed_at(&self, at: u64) -> bool {
        self.fence >= Fence::Sealed && (self.sealed_at == at || !guards::on(Guard::SealOfThisEpoch))
    }

    /// Advances to `epoch`, or refuses it if it is stale.
    ///
    /// # Errors
    /// [`MoveRefusal::OldEpoch`].
    pub(crate) fn advance_epoch(&mut self, epoch: JobEpoch) -> Result<(), MoveRefusal> {
        advance_epoch(self.job, &mut self.epoch, epoch)
    }

    /// Fences new writes from log index `index`, and also seals the range unless it is `locked`. Returns whether
    /// anything changed.
    pub(crate) fn fence_writes(&mut self, index: u64, locked: bool) -> Result<bool, MoveRefusal> {
        if self.fence != Fence::Open {
            return self.check_fence_epoch("fenced");
        }
        self.fence = Fence::Written;
        self.fenced_in = self.epoch;
        self.fenced_at = index;
        if !locked {
            self.fence = Fence::Sealed;
            self.sealed_at = index;
        }
        Ok(true)
    }

    /// Seals the range against all writes. Refuses while it is `locked`. Returns whether anything changed.
    pub(crate) fn seal(&mut self, index: u64, locked: bool) -> Result<bool, MoveRefusal> {
        match self.fence {
            Fence::Open => Err(self.out_of_order("sealed")),
            Fence::Sealed | Fence::Read => self.check_fence_epoch("sealed"),
            Fence::Written if locked && guards::on(Guard::SealAfterDrain) => {
                Err(MoveRefusal::LocksStand { job: self.job })
            }
            Fence::Written => {
                self.check_fence_epoch("sealed")?;
                self.fence = Fence::Sealed;
                self.sealed_at = index;
                Ok(true)
            }
        }
    }

    /// Fences reads. Returns whether anything changed.
    pub(crate) fn fence_reads(&mut self) -> Result<bool, MoveRefusal> {
        match self.fence {
            Fence::Open | Fence::Written => Err(self.out_of_order("read-fenced")),
            Fence::Read => self.check_fence_epoch("read-fenced"),
            Fence::Sealed => {
                self.check_fence_epoch("read-fenced")?;
                self.fence = Fence::Read;
                Ok(true)
            }
        }
    }

    /// Lifts a fence that an older epoch set. Returns whether anything changed.
    pub(crate) fn clear(&mut self) -> bool {
        if self.fence == Fence::Open || (self.fenced_in >= self.epoch && guards::on(Guard::MoveEpochs)) {
            return false;
        }
        self.fence = Fence::Open;
        self.fenced_at = 0;
        self.sealed_at = 0;
        true
    }

    /// Checks that the current epoch set the fence. A fence from an older epoch must be cleared before another is set,
    /// because the driver may rely on it having been lifted.
    fn check_fence_epoch(&self, wanted: &'static str) -> Result<bool, MoveRefusal> {
        if self.fenced_in == self.epoch { Ok(false) } else { Err(self.out_of_order(wanted)) }
    }

    fn out_of_order(&self, wanted: &'static str) -> MoveRefusal {
        MoveRefusal::OutOfOrder { job: self.job, phase: self.fence.name(), wanted }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::state::tests::interval;

    pub(crate) fn source(job: u64) -> SourceJob {
        let armed = SourceJob::armed(JobId(job), JobEpoch(1), interval("c", "f"), GroupId(4), 10);
        SourceJob { shard: ShardId(1), ..armed }
    }

    type Step = fn(&mut SourceJob) -> Result<bool, MoveRefusal>;

    const FENCE: Step = |job| job.fence_writes(20, true);
    const FENCE_FREE: Step = |job| job.fence_writes(20, false);
    const SEAL: Step = |job| job.seal(21, false);
    const SEAL_LOCKED: Step = |job| job.seal(21, true);
    const READ: Step = |job| job.fence_reads();
    const CLEAR: Step = |job| Ok(job.clear());
    const RAISE: Step = |job| job.advance_epoch(JobEpoch(2)).map(|()| true);

    #[test]
    fn fence_steps_are_ordered_and_idempotent() {
        use Fence::{Open, Read, Sealed, Written};
        // Columns: the steps, the result of the last one (`None` if refused), and the resulting fence.
        let table: [(&[Step], Option<bool>, Fence); 19] = [
            (&[FENCE], Some(true), Written),
            (&[FENCE, FENCE], Some(false), Written),
            (&[FENCE_FREE], Some(true), Sealed),
            (&[SEAL], None, Open),
            (&[READ], None, Open),
            (&[FENCE, READ], None, Written),
            (&[FENCE, SEAL_LOCKED], None, Written),
            (&[FENCE, SEAL], Some(true), Sealed),
            (&[FENCE, SEAL, SEAL_LOCKED], Some(false), Sealed),
            (&[FENCE, SEAL, READ], Some(true), Read),
            (&[FENCE, SEAL, READ, READ], Some(false), Read),
            (&[FENCE, SEAL, READ, FENCE], Some(false), Read),
            (&[FENCE, CLEAR], Some(false), Written),
            (&[FENCE, RAISE, CLEAR], Some(true), Open),
            (&[FENCE, SEAL, READ, RAISE, CLEAR], Some(true), Open),
            (&[FENCE, RAISE, FENCE], None, Written),
            (&[FENCE, RAISE, SEAL], None, Written),
            (&[FENCE_FREE, RAISE, READ], None, Sealed),
            (&[FENCE, RAISE, CLEAR, FENCE, CLEAR], Some(false), Written),
        ];
        for (n, (steps, accepted, fence)) in table.into_iter().enumerate() {
            let mut job = source(1);
            let last = steps.iter().map(|step| step(&mut job).ok()).last().unwrap();
            assert_eq!((last, job.fence), (accepted, fence), "case {n}");
            assert_eq!(job.sealed_at > 0, fence >= Sealed, "case {n}");
        }
    }

    #[test]
    fn a_step_from_an_older_epoch_is_refused() {
        let mut job = source(1);
        job.advance_epoch(JobEpoch(3)).unwrap();
        job.advance_epoch(JobEpoch(3)).unwrap();
        let refused = MoveRefusal::OldEpoch { job: JobId(1), epoch: JobEpoch(2), current: JobEpoch(3) };
        assert_eq!(job.advance_epoch(JobEpoch(2)), Err(refused));
    }
}
