//! The checksum of an outgoing range.

use std::time::{Duration, Instant};

use drover_fsm::MoveCommand;
use drover_fsm::moving::MoveStep;
use drover_types::{GroupId, Interval, JobEpoch, JobId, Reason};
use futures::FutureExt;

use crate::support::{Fixture, soon};

const JOB: JobId = JobId(1);

#[tokio::test(flavor = "multi_thread")]
async fn a_checksum_outlives_its_callers_but_not_its_epoch() {
    let fixture = Fixture::new().await;
    for key in ["k", "l"] {
        fixture.put(key, &"v".repeat(5 << 20)).await.unwrap();
    }
    let arm = MoveStep::ArmMigration { interval: Interval::all(), target: GroupId(9) };
    fixture.group.propose_move_step(MoveCommand { job: JOB, epoch: JobEpoch(1), step: arm }, soon()).await.unwrap();
    let armed_at = fixture.group.fsm().state().moves.source(JOB).unwrap().armed_at;
    // Each caller gives up at once, like a driver whose node stops leading the default group.
    let deadline = soon();
    let sum = loop {
        assert!(Instant::now() < deadline, "every caller has started the scan again");
        match fixture.group.base_checksum(JOB, armed_at).now_or_never() {
            Some(sum) => break sum.unwrap(),
            None => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    };
    assert_eq!(sum.rows, 2);
    assert_eq!(fixture.group.base_checksum(JOB, armed_at + 1).await.unwrap_err().reason, Reason::FailedPrecondition);

    let clear = MoveCommand { job: JOB, epoch: JobEpoch(2), step: MoveStep::Clear };
    fixture.group.propose_move_step(clear, soon()).await.unwrap();
    fixture.group.shutdown().await;
    let again = fixture.group.base_checksum(JOB, armed_at).await;
    assert_eq!(again.unwrap_err().reason, Reason::ReplicaStopped, "a new epoch needs a new scan");
}
