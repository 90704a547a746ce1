//! The leader throttles writes to an outgoing range until the limit is lifted or expires.

use std::time::Duration;

use drover_fsm::MoveCommand;
use drover_fsm::moving::MoveStep;
use drover_types::{End, GroupId, Interval, JobEpoch, JobId, Reason};

use crate::support::{Fixture, reason, soon};

const JOB: JobId = JobId(5);
const EPOCH: JobEpoch = JobEpoch(2);
const LONG: Duration = Duration::from_secs(30);

impl Fixture {
    async fn step_in_epoch(&self, epoch: JobEpoch, step: MoveStep) {
        self.group.propose_move_step(MoveCommand { job: JOB, epoch, step }, soon()).await.unwrap();
    }

    /// Returns the number of writes throttled so far.
    fn slowed(&self) -> u64 {
        self.group.stats().snapshot().slowed_writes
    }
}

async fn moving() -> Fixture {
    let fixture = Fixture::new().await;
    let interval = Interval::new("m", End::Key("x".into())).unwrap();
    fixture.step_in_epoch(EPOCH, MoveStep::ArmMigration { interval, target: GroupId(9) }).await;
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn only_writes_to_the_range_are_throttled_and_none_is_refused() {
    let fixture = moving().await;
    // At one byte per second, the second of two writes always waits.
    assert_eq!(fixture.group.throttle_writers(JOB, EPOCH, 1, LONG), Ok(true));
    let slows_down = async |key| {
        let before = fixture.slowed();
        let (first, second) = tokio::join!(fixture.put(key, "value"), fixture.put(key, "value"));
        first.and(second).unwrap();
        fixture.slowed() > before
    };
    for (key, slowed) in [("a", false), ("n", true), ("x", false), ("m", true), ("l", false)] {
        assert_eq!(slows_down(key).await, slowed, "{key}");
    }
    assert!(fixture.group.stats().snapshot().slowed_us > 0);
    assert_eq!(fixture.group.throttle_writers(JOB, EPOCH, 0, LONG), Ok(true), "the limit is lifted");
    assert!(!slows_down("n").await);
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttle_expires_unless_renewed() {
    let fixture = moving().await;
    assert_eq!(fixture.group.throttle_writers(JOB, EPOCH, 1, Duration::from_millis(20)), Ok(true));
    loop {
        // No write waits beyond the expiry of the limit, so eventually a write finds it gone.
        let before = fixture.slowed();
        for key in ["n", "n"] {
            fixture.put(key, "value").await.unwrap();
        }
        if fixture.slowed() == before {
            break;
        }
    }
    assert_eq!(fixture.group.throttle_writers(JOB, EPOCH, 0, LONG), Ok(false), "the limit has expired");
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttle_requires_an_unfenced_range_and_a_current_epoch() {
    let fixture = moving().await;
    let refused = |job, epoch| reason(&fixture.group.throttle_writers(job, epoch, 1, LONG).unwrap_err());
    assert_eq!(refused(JobId(6), EPOCH), (Reason::FailedPrecondition, false), "an unknown job");
    assert_eq!(refused(JOB, JobEpoch(1)), (Reason::FailedPrecondition, false), "an older epoch");
    fixture.step_in_epoch(EPOCH, MoveStep::ApplyWriteFence).await;
    assert_eq!(refused(JOB, EPOCH), (Reason::FailedPrecondition, false), "the range is already fenced");
    assert_eq!(fixture.slowed(), 0);
    fixture.close().await;
}
