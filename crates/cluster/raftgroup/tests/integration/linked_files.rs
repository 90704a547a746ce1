//! The leader logs a link only if its members can append the entry.

use std::time::Instant;

use drover_fsm::moving::{Link, LinkMark, MoveStep};
use drover_fsm::{Command, MoveCommand};
use drover_types::{JobEpoch, JobId, Reason, ReplicaId, ShardId, Timestamp};

use crate::support::{Fixture, soon};

fn of_job(step: MoveStep) -> MoveCommand {
    MoveCommand { job: JobId(1), epoch: JobEpoch(1), step }
}

/// Proposes a link that the replicas below `next_replica` have staged. Returns the refusal, and whether the link is logged.
async fn refusal(fixture: &Fixture, next_replica: ReplicaId) -> (String, bool) {
    let mark = LinkMark { index: 2, tracked_rows: 0, change: Default::default(), highest: Timestamp::ZERO };
    let safe_point = Timestamp::ZERO;
    let link = Link { reserved: ShardId(9), shard: ShardId(1), armed_at: 1, safe_point, mark, next_replica };
    let command = of_job(MoveStep::ImportLink(link));
    let deadline = soon();
    let error = loop {
        let error = fixture.group.propose_move_step(command.clone(), deadline).await.unwrap_err();
        // An entry of the leader's housekeeping may come in between. The coordinator then retries too.
        if error.reason != Reason::NotLeader || Instant::now() >= deadline {
            break error;
        }
    };
    assert_eq!(error.reason, Reason::FailedPrecondition, "{error}");
    let is_link = |logged: &Command| matches!(logged, Command::Move(logged) if **logged == command);
    (error.message, fixture.logged_from(0).await.iter().any(is_link))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_is_not_logged_if_the_leader_or_a_new_member_lacks_its_files() {
    // The only member is replica 1.
    let fixture = Fixture::new().await;
    let (why, is_logged) = refusal(&fixture, ReplicaId(2)).await;
    assert!(why.starts_with("the leader") && !is_logged, "{why}");

    // The entry of a retired job needs no files, so only the members decide. Apply refuses it.
    fixture.group.propose_move_step(of_job(MoveStep::Retire), soon()).await.unwrap();
    let (why, is_logged) = refusal(&fixture, ReplicaId(1)).await;
    assert!(why.starts_with("a new replica") && !is_logged, "{why}");
    let (why, is_logged) = refusal(&fixture, ReplicaId(2)).await;
    assert!(is_logged, "{why}");
}
