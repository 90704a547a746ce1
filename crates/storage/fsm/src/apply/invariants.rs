//! Asserts what no sequence of log entries may do to a group's state.
//!
//! The gates refuse an entry that would break one of these rules, so a failure here is a bug in apply. It stops the
//! replica before the batch is written.

use crate::moving::{Fence, SourceJob};
use crate::state::GroupState;

/// Checks the state `after` a batch against the state `before` it.
pub(super) fn assert_transition(before: &GroupState, after: &GroupState) {
    assert!(after.bootstrapped || !before.bootstrapped, "a group forgot its initial grant");
    assert!(after.max_commit_ts >= before.max_commit_ts, "the highest commit timestamp fell");
    assert!(after.read_floor >= before.read_floor, "the read floor fell");
    assert!(after.record_horizon >= before.record_horizon, "the horizon of idempotency records fell");
    for source in &after.moves.sources {
        match before.moves.source(source.job) {
            Some(earlier) => assert_source_transition(earlier, source),
            None => assert!(!before.moves.is_retired(source.job), "retired job {} armed a range", source.job),
        }
    }
    for import in &after.moves.imports {
        let job = import.job;
        match before.moves.import(job) {
            Some(earlier) => assert!(import.epoch >= earlier.epoch, "the epoch of job {job} fell"),
            None => assert!(!before.moves.is_retired(job), "retired job {job} began an import"),
        }
    }
}

fn assert_source_transition(before: &SourceJob, after: &SourceJob) {
    let job = after.job;
    assert!(after.epoch >= before.epoch, "the epoch of job {job} fell");
    assert!((&after.interval, after.shard) == (&before.interval, before.shard), "job {job} changed its range");
    assert!(after.tracked_rows >= before.tracked_rows, "job {job} lost tracked writes");
    if after.fence < before.fence {
        assert!(after.epoch > before.fenced_in, "job {job} lifted a fence in the epoch that set it");
    }
    if before.fence >= Fence::Sealed && after.sealed_at == before.sealed_at {
        let is_unchanged = after.tracked_rows == before.tracked_rows && after.change == before.change;
        assert!(is_unchanged, "the sealed range of job {job} was written");
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{GroupId, Interval, JobEpoch, JobId};

    use super::*;

    fn sealed() -> GroupState {
        let mut source = SourceJob::armed(JobId(1), JobEpoch(1), Interval::all(), GroupId(3), 5);
        source.fence_writes(6, false).unwrap();
        let mut state = GroupState::default();
        state.moves.sources.push(source);
        state
    }

    #[test]
    #[should_panic(expected = "was written")]
    fn a_write_to_a_sealed_range_stops_the_replica() {
        let mut after = sealed();
        after.moves.sources[0].tracked_rows += 1;
        assert_transition(&sealed(), &after);
    }

    #[test]
    #[should_panic(expected = "in the epoch that set it")]
    fn lifting_a_fence_without_a_new_epoch_stops_the_replica() {
        let mut after = sealed();
        after.moves.sources[0].fence = Fence::Open;
        assert_transition(&sealed(), &after);
    }
}
