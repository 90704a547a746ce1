//! The checksum of an outgoing range.

use drover_fsm::MoveCommand;
use drover_fsm::moving::MoveStep;
use drover_types::{GroupId, Interval, JobEpoch, JobId, Reason};
use futures::FutureExt;

use crate::support::{Fixture, soon};

const JOB: JobId = JobId(1);

#[tokio::test(flavor = "multi_thread")]
async fn a_checksum_stops_when_superseded_or_on_shutdown() {
    let fixture = Fixture::new().await;
    // Write more than one checksum step reads, so that the checksum cannot finish unless the test polls it.
    for key in ["k", "l"] {
        fixture.put(key, &"v".repeat(5 << 20)).await.unwrap();
    }
    let arm = MoveStep::ArmMigration { interval: Interval::all(), target: GroupId(9) };
    fixture.group.propose_move_step(MoveCommand { job: JOB, epoch: JobEpoch(1), step: arm }, soon()).await.unwrap();
    let armed_at = fixture.group.fsm().state().moves.source(JOB).unwrap().armed_at;
    let mut first = Box::pin(fixture.group.base_checksum(JOB, armed_at));
    assert!(first.as_mut().now_or_never().is_none());
    let sum = fixture.group.base_checksum(JOB, armed_at).await.unwrap();
    assert_eq!(sum.rows, 2);
    assert_eq!(first.await.unwrap_err().reason, Reason::FailedPrecondition);

    let mut last = Box::pin(fixture.group.base_checksum(JOB, armed_at));
    assert!(last.as_mut().now_or_never().is_none());
    fixture.group.shutdown().await;
    assert_eq!(last.await.unwrap_err().reason, Reason::ReplicaStopped);
}
