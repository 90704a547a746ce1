//! A data group with one key in the moving range. Production code applies the steps of a move and the join.

use bytes::Bytes;
use drover_fsm::moving::{Chunk, ChunkRows, MoveStep, MovedRows, apply_step};
use drover_fsm::{GroupState, MoveCommand, OwnedInterval, check_keyspace_step, join_intervals};
use drover_mvcc::{RawRow, RowChecksum, RowKind, Tracking};
use drover_types::{CatalogVersion, Interval, JobEpoch, JobId, KeyspaceStep, RouteId, ShardId, Timestamp};

pub const EPOCH: JobEpoch = JobEpoch(1);
pub const FIRST_SHARD: ShardId = ShardId(1);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Group {
    pub state: GroupState,
    /// The timestamp of the key's newest version.
    pub value: Option<Timestamp>,
}

impl Group {
    pub fn new(interval: Option<Interval>) -> Self {
        let owned = interval.map(|interval| OwnedInterval {
            interval,
            route: RouteId(1),
            shard: FIRST_SHARD,
            acquired_version: CatalogVersion::FIRST,
            floor_ts: Timestamp::ZERO,
            history_start: Timestamp::ZERO,
            safe_point: Timestamp::ZERO,
            txn_horizon: Timestamp::ZERO,
        });
        let state = GroupState { bootstrapped: true, owned: Vec::from_iter(owned), ..GroupState::default() };
        Self { state, value: None }
    }

    pub fn apply(&mut self, job: JobId, step: MoveStep) {
        let command = MoveCommand { job, epoch: EPOCH, step };
        apply_step(&mut self.state, &mut Row(&mut self.value), 1, &command).expect("the steps are in order");
    }

    /// Stores the whole copy and closes the import.
    pub fn import(&mut self, job: JobId, value: Option<Timestamp>) {
        self.value = value;
        for (kind, close) in [(RowKind::Version, None), (RowKind::Record, Some(RowChecksum::default()))] {
            let rows = ChunkRows::Copied { kind, from: Bytes::new(), to: Bytes::new(), done: true, rows: Vec::new() };
            self.apply(job, MoveStep::ImportChunk(Chunk { armed_at: 1, rows, close }));
        }
    }

    /// Joins all keys. Returns whether anything changed.
    pub fn join(&mut self) -> bool {
        let Ok(joined) = join_intervals(&mut self.state, &Interval::all(), |_, _| Ok::<_, !>(None));
        matches!(joined, Ok(Some(_)))
    }

    /// Requires `version` on the first owned interval, and so on the piece that a move has cut from it. Returns whether
    /// the group accepted the step.
    pub fn require(&mut self, version: CatalogVersion) -> bool {
        let Some(first) = self.state.owned.first().cloned() else { return false };
        if check_keyspace_step(&self.state, &KeyspaceStep::RequireVersion(first.interval.clone()), version).is_err() {
            return false;
        }
        for piece in self.state.owned.iter_mut().filter(|piece| **piece == first || first.continues_in(piece)) {
            piece.acquired_version = version;
        }
        true
    }
}

/// The key's storage. It has no locks, and no write reaches it during a copy.
struct Row<'a>(&'a mut Option<Timestamp>);

impl MovedRows for Row<'_> {
    type Error = !;

    fn empty(&mut self, _: ShardId, _: &Interval) {
        *self.0 = None;
    }

    fn empty_tracker(&mut self, _: ShardId, _: JobId) {}

    fn import(&mut self, _: ShardId, _: &RawRow, _: bool) -> Result<RowChecksum, !> {
        unreachable!("the chunks have no rows")
    }

    fn is_locked(&self, _: ShardId, _: &Interval) -> Result<bool, !> {
        Ok(false)
    }

    fn set_tracking(&mut self, _: Vec<Tracking>) {}
}
