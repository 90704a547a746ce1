//! Runs jobs to completion on real groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_catalog::job::{JobAdjustment, JobEvent, JobOptions, JobPhase, SplitJob};
use drover_catalog::{CatalogCommandKind, MOVES_RANGES, PLANNER_ACTOR};
use drover_coordinator::Replica;
use drover_fsm::MoveCommand;
use drover_fsm::moving::MoveStep;
use drover_migrator::MigratorOptions;
use drover_raftgroup::Group;
use drover_rafttypes::Vote;
use drover_types::{JobEpoch, JobId, Reason};
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::AppendEntriesRequest;
use tokio_util::sync::CancellationToken;

use crate::support::{Fixture, Held, LEFT, LocalService, RIGHT, SPARE, range, soon};

/// A pause budget that even a slow machine meets.
pub fn generous_budget() -> JobOptions {
    JobOptions { max_pause_ms: 20_000, max_bytes_per_second: 0 }
}

pub fn ended(job: &SplitJob) -> bool {
    job.phase.has_ended()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_job_record_holds_the_copy_time_and_the_pauses() {
    let fixture = Fixture::new(Duration::ZERO).await;
    for n in 0..20 {
        fixture.put(format!("x{n}"), "value").await.unwrap();
    }
    let _driven = fixture.drive(MigratorOptions::default());
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    let done = fixture.job(job, ended).await;
    assert_eq!((done.phase, done.fences), (JobPhase::Done, 1));
    let [pause] = done.pauses[..] else { panic!("{:?}", done.pauses) };
    assert_eq!((pause.fence, pause.by_catalog), (1, false));
    assert!(0 < pause.read_us && pause.read_us < pause.write_us, "{pause:?}");
    assert!(done.copied.is_some_and(|copied| copied.bytes > 0), "{:?}", done.copied);
    let catalog = Arc::clone(&fixture.default_group().fsm().catalog().borrow());
    assert_eq!(catalog.job(job).map(|kept| &kept.pauses), Some(&done.pauses), "it stays in the history");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_measures_the_pause_of_an_inherited_fence() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    // Stop after the fence and before the import closes.
    fixture.here.held.send_replace(Held::Last);
    let driven = fixture.drive(MigratorOptions::default());
    fixture.job(job, |job| job.phase == JobPhase::DeltaCopy).await;
    drop(driven);
    fixture.here.held.send_replace(Held::Nothing);
    let _driven = fixture.drive(MigratorOptions::default());
    let done = fixture.job(job, ended).await;
    let [pause] = done.pauses[..] else { panic!("{:?}", done.pauses) };
    assert_eq!((done.phase, pause.fence, pause.by_catalog), (JobPhase::Done, 1, true));
}

/// Hazard H35.
#[tokio::test(flavor = "multi_thread")]
async fn groups_drop_markers_of_finished_jobs_and_still_reject_their_late_steps() {
    let fixture = Fixture::new(Duration::ZERO).await;
    let _driven = fixture.drive(MigratorOptions::default());
    let first = fixture.start(range("x", "y"), LEFT, generous_budget()).await;
    // An unfinished job keeps the markers of later jobs alive.
    let live = fixture.start(range("y", ""), LEFT, generous_budget()).await;
    fixture.send_event(live, JobEvent::Pause).await;
    let last = fixture.start(range("n", "o"), LEFT, generous_budget()).await;
    for job in [first, last] {
        assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
    }
    let late = |job, step| MoveCommand { job, epoch: JobEpoch(9), step };
    for group in [LEFT, RIGHT] {
        fixture.state(group, |state| state.moves.horizon == live).await;
        let retired = fixture.groups[&group].fsm().state().moves.retired.clone();
        assert_eq!(retired.into_iter().collect::<Vec<_>>(), [last], "{group}");
        for job in [first, last] {
            let steps = [
                MoveStep::ArmMigration { interval: range("x", "y"), target: LEFT },
                MoveStep::PrepareImport { interval: range("x", "y"), shard: drover_types::ShardId(99), source: RIGHT },
                MoveStep::ApplyWriteFence,
            ];
            for step in steps {
                let refused = fixture.groups[&group].propose_move_step(late(job, step), soon()).await.unwrap_err();
                assert_eq!(refused.reason, Reason::FailedPrecondition);
                assert!(refused.message.contains("has ended"), "{refused}");
            }
        }
    }
    fixture.send_event(live, JobEvent::Abandon).await;
    assert_eq!(fixture.job(live, ended).await.phase, JobPhase::Abandoned);
    for group in [LEFT, RIGHT] {
        fixture.state(group, |state| state.moves.horizon == JobId(4) && state.moves.retired.is_empty()).await;
    }
    let bystander = fixture.groups[&drover_types::GroupId::DEFAULT].fsm().state();
    assert_eq!(bystander.moves.horizon, JobId(0), "a move writes nothing to other groups");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_reports_that_it_waits_for_its_turn() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let _driven = fixture.drive(MigratorOptions { jobs_at_once: 1, ..MigratorOptions::default() });
    let first = fixture.start(range("x", "y"), LEFT, generous_budget()).await;
    let second = fixture.start(range("y", ""), LEFT, generous_budget()).await;
    fixture.job(first, |job| job.phase == JobPhase::Backfill).await;
    let until = soon();
    while !fixture.waits_for(second).starts_with("its turn") {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(second));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(fixture.job(second, |_| true).await.phase, JobPhase::Planned);
    fixture.here.held.send_replace(Held::Nothing);
    for job in [first, second] {
        assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
    }
}

/// Moves 30 rows, one per chunk, in four streams, and holds the first chunk until `until` returns true. Returns the
/// finished job and the number of rejected chunks.
async fn overtaken(until: impl Fn(&LocalService) -> bool) -> (SplitJob, usize) {
    let fixture = Fixture::without_tables(Duration::ZERO).await;
    for n in 0..30 {
        fixture.put(format!("x{n}"), "value").await.unwrap();
    }
    fixture.here.held.send_replace(Held::First);
    let _driven = fixture.drive(MigratorOptions { chunk_bytes: 1, streams: 4, ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    let deadline = soon();
    while !until(&fixture.here) {
        assert!(std::time::Instant::now() < deadline, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(fixture.here.received.load(Ordering::SeqCst), 4, "one for each stream");
    fixture.here.held.send_replace(Held::Nothing);
    (fixture.job(job, ended).await, fixture.here.refused.load(Ordering::SeqCst))
}

#[tokio::test(flavor = "multi_thread")]
async fn reordered_chunks_are_imported_without_resending() {
    let (job, refused) = overtaken(|here| here.received.load(Ordering::SeqCst) >= 4).await;
    assert_eq!((job.phase, job.starts, refused), (JobPhase::Done, 1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_after_a_missing_one_are_rejected_and_the_copy_still_completes() {
    let (job, refused) = overtaken(|here| here.refused.load(Ordering::SeqCst) >= 3).await;
    assert_eq!((job.phase, job.starts, refused), (JobPhase::Done, 1, 3));
}

/// If this node leads the group, briefly simulates a different leader.
async fn simulate_other_leader(group: &Group) {
    let Ok(leadership) = group.require_leader() else { return };
    let vote = Vote { leader_id: LeaderId { term: leadership.term + 1, voted_for: 2 }, committed: true };
    for _ in 0..20 {
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        // The replica refuses the heartbeat once it has won another election.
        let _ = group.raft().append_entries(heartbeat).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_are_resent_when_an_unresponsive_leader_is_replaced() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let _driven = fixture.drive(MigratorOptions::default());
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    let until = soon();
    for received in [1, 2] {
        while fixture.here.received.load(Ordering::SeqCst) < received {
            assert!(std::time::Instant::now() < until, "{received}: {}", fixture.waits_for(job));
            if received == 2 {
                simulate_other_leader(&fixture.groups[&LEFT]).await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    fixture.here.held.send_replace(Held::Nothing);
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

/// Moves a range to a slow target, one row at a time, under three concurrent writers. Returns the finished or failed
/// job, and whether it reported throttling.
async fn outrun(fixture: &Fixture, key: fn(u64) -> String, options: MigratorOptions) -> (SplitJob, bool) {
    outrun_at(fixture, key, options, 0).await
}

/// The same with a rate limit, which also turns on the duty cycle.
async fn outrun_at(
    fixture: &Fixture,
    key: fn(u64) -> String,
    options: MigratorOptions,
    max_bytes_per_second: u64,
) -> (SplitJob, bool) {
    let options = MigratorOptions { chunk_bytes: 1, ..options };
    let value = vec![b'v'; 4 << 10];
    for n in 0..60 {
        fixture.put(format!("x{n}"), value.clone()).await.unwrap();
    }
    let stop = CancellationToken::new();
    let written = AtomicU64::new(0);
    let write = async || {
        while !stop.is_cancelled() {
            let n = written.fetch_add(1, Ordering::Relaxed);
            fixture.put(key(n), value.clone()).await.unwrap();
            // Each writer is at most as fast as the target.
            tokio::time::sleep(fixture.here.import_latency).await;
        }
    };
    let work = async {
        let _driven = fixture.drive(options);
        let budget = JobOptions { max_pause_ms: 500, max_bytes_per_second };
        let job = fixture.start(range("x", ""), LEFT, budget).await;
        let mut reported_throttle = false;
        let stopped = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed);
        tokio::pin!(stopped);
        let stopped = loop {
            tokio::select! {
                stopped = &mut stopped => break stopped,
                () = tokio::time::sleep(Duration::from_millis(5)) => {
                    reported_throttle |= fixture.waits_for(job).contains("writers are throttled to");
                }
            }
        };
        stop.cancel();
        (stopped, reported_throttle)
    };
    let (outcome, ..) = tokio::join!(work, write(), write(), write());
    outcome
}

/// The target's extra latency per row.
pub const SLOW: Duration = Duration::from_millis(10);

/// Hazard H34.
#[tokio::test(flavor = "multi_thread")]
async fn an_outrun_copy_fails_if_throttling_is_disabled() {
    let fixture = Fixture::without_tables(SLOW).await;
    let options =
        MigratorOptions { slowest_writers: 0, catch_up: Duration::from_secs(3), ..MigratorOptions::default() };
    let (job, reported_throttle) = outrun(&fixture, |n| format!("x-{n}"), options).await;
    assert_eq!((job.phase, reported_throttle), (JobPhase::Failed, false));
    assert!(job.failure.unwrap().why.starts_with("the copy does not catch up with the writers"));
    assert_eq!(fixture.groups[&RIGHT].stats().snapshot().slowed_writes, 0);
}

/// Hazard H34.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_outrun_copy_throttles_the_writers_and_catches_up() {
    let fixture = Fixture::without_tables(SLOW).await;
    // If throttling is broken, this makes the job fail before the test times out.
    let options = MigratorOptions { catch_up: Duration::from_secs(30), ..MigratorOptions::default() };
    let (job, reported_throttle) = outrun(&fixture, |n| format!("x-{n}"), options).await;
    assert_eq!((job.phase, reported_throttle), (JobPhase::Done, true), "{job:?}");
    assert!(fixture.groups[&RIGHT].stats().snapshot().slowed_writes > 0);
    assert_eq!(fixture.groups[&LEFT].stats().snapshot().slowed_writes, 0, "other groups are not throttled");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_copy_that_throttling_cannot_save_gives_up_its_duty_cycle() {
    let fixture = Fixture::without_tables(SLOW).await;
    // The target takes up to 400 KiB/s, or 80 at this duty cycle.
    let share_percent = 20;
    let slowest_writers = 96 << 10;
    let catch_up = Duration::from_secs(20);
    let options = MigratorOptions { share_percent, slowest_writers, catch_up, ..MigratorOptions::default() };
    let (job, reported_throttle) = outrun_at(&fixture, |n| format!("x-{n}"), options, 50 << 20).await;
    assert_eq!((job.phase, reported_throttle), (JobPhase::Done, true), "{job:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_backfill_catches_up_with_inserts_at_the_end_of_its_range() {
    let fixture = Fixture::without_tables(SLOW).await;
    let (job, _) = outrun(&fixture, |n| format!("y{n:06}"), MigratorOptions::default()).await;
    assert_eq!(job.phase, JobPhase::Done, "{job:?}");
    assert!(fixture.groups[&RIGHT].stats().snapshot().slowed_writes > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_stops_at_the_next_chunk_when_a_node_loses_the_move_capability() {
    let fixture = Fixture::without_tables(SLOW).await;
    const ROWS: usize = 200;
    for n in 0..ROWS {
        fixture.put(format!("x{n}"), "value").await.unwrap();
    }
    let received = || fixture.here.received.load(Ordering::SeqCst);
    let _driven = fixture.drive(MigratorOptions { chunk_bytes: 1, share_percent: 100, ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    let until = soon();
    while received() < 3 {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.register(&[]).await;
    let stopped = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed).await;
    assert_eq!(stopped.phase, JobPhase::Failed);
    assert!(stopped.failure.unwrap().why.contains("cannot move ranges any more"));
    assert!(received() < ROWS, "the copy did not stop: {} chunks", received());
    // Restore the capability and retry.
    fixture.register(&[MOVES_RANGES]).await;
    fixture.send_event(job, JobEvent::Retry).await;
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_fails_without_fencing_if_the_target_rejects_rows() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::Refused);
    let _driven = fixture.drive(MigratorOptions { catch_up: Duration::from_secs(2), ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    let failed = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed).await;
    assert_eq!((failed.phase, failed.fences), (JobPhase::Failed, 0));
    assert!(failed.failure.as_ref().unwrap().why.contains("the disk is full"), "{failed:?}");
    fixture.here.held.send_replace(Held::Nothing);
    fixture.send_event(job, JobEvent::Retry).await;
    let done = fixture.job(job, ended).await;
    assert_eq!((done.phase, done.starts, done.fences), (JobPhase::Done, 1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_job_is_abandoned_when_its_copy_retention_expires() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let kept = Duration::from_secs(60);
    let _driven = fixture.drive(MigratorOptions { failed_copy_kept: kept, ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    fixture.job(job, |job| job.phase == JobPhase::Backfill).await;
    fixture.register(&[]).await;
    fixture.here.held.send_replace(Held::Nothing);
    let until = soon();
    while !fixture.waits_for(job).starts_with("an operator to retry") {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(fixture.job(job, |_| true).await.phase, JobPhase::Failed);
    fixture.state(LEFT, |state| !state.moves.imports.is_empty()).await;
    fixture.pass(kept + Duration::from_millis(1));
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Abandoned);
    fixture.state(LEFT, |state| state.moves.imports.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_is_lifted_in_time_when_the_target_does_not_respond() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    // The target never responds to the closing chunk.
    fixture.here.held.send_replace(Held::Last);
    let _driven = fixture.drive(MigratorOptions::default());
    let job = fixture.start(range("x", ""), LEFT, JobOptions { max_pause_ms: 1_000, max_bytes_per_second: 0 }).await;
    fixture.job(job, |job| job.fences == 1 && job.phase == JobPhase::Backfill).await;
    fixture.put("x", "another").await.unwrap();
    fixture.here.held.send_replace(Held::Nothing);
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_driver_lifts_the_fence_in_time_when_the_target_is_down() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::Last);
    let driven = fixture.drive(MigratorOptions::default());
    let id = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    let SplitJob { epoch, .. } = fixture.job(id, |job| job.phase == JobPhase::DeltaCopy).await;
    drop(driven);
    fixture.directory.set(LEFT, Replica::Stopped("its disk is gone".to_owned()));
    // Simulate the previous driver's last step.
    let step = MoveCommand { job: id, epoch, step: MoveStep::ArmReadFence };
    fixture.groups[&RIGHT].propose_move_step(step, soon()).await.unwrap();
    let event = JobEvent::CutOver;
    fixture.catalog(CatalogCommandKind::JobEvent { job: id, epoch: Some(epoch), event }).await;
    // Lower the fence's time limit to one second.
    let shorter = JobAdjustment { max_pause_ms: Some(100), ..JobAdjustment::default() };
    fixture.send_event(id, JobEvent::Adjust(shorter)).await;
    let _driven = fixture.drive(MigratorOptions::default());
    fixture.put("x", "another").await.unwrap();
}

/// Hazard H17.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_range_can_move_elsewhere_while_its_target_is_down() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let _driven = fixture.drive(MigratorOptions::default());
    let first = fixture.start(range("x", ""), LEFT, generous_budget()).await;
    fixture.job(first, |job| job.phase == JobPhase::Backfill).await;
    fixture.directory.set(LEFT, Replica::Stopped("its disk is gone".to_owned()));
    fixture.here.held.send_replace(Held::Nothing);
    fixture.send_event(first, JobEvent::Abandon).await;
    fixture.job(first, |job| job.range_is_free).await;
    let second = fixture.start(range("x", "y"), SPARE, generous_budget()).await;
    assert_eq!(fixture.job(second, ended).await.phase, JobPhase::Done);
    assert_eq!(fixture.job(first, |_| true).await.phase, JobPhase::Abandoning);
    // The target drops its copy as soon as it is back.
    fixture.directory.set(LEFT, Replica::Running(Arc::clone(&fixture.groups[&LEFT])));
    assert_eq!(fixture.job(first, ended).await.phase, JobPhase::Abandoned);
    fixture.state(LEFT, |state| state.moves.imports.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_copy_adopts_a_new_rate_limit() {
    let fixture = Fixture::new(Duration::ZERO).await;
    // At the first rate it would take five minutes.
    for n in 0..80 {
        fixture.put(format!("x{n}"), vec![b'v'; 256 << 10]).await.unwrap();
    }
    let _driven = fixture.drive(MigratorOptions::default());
    let slow = JobOptions { max_bytes_per_second: 64 << 10, ..generous_budget() };
    let job = fixture.start(range("x", ""), LEFT, slow).await;
    let until = soon();
    while fixture.here.received.load(Ordering::SeqCst) == 0 {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let unlimited = JobAdjustment { max_bytes_per_second: Some(0), ..JobAdjustment::default() };
    fixture.send_event(job, JobEvent::Adjust(unlimited)).await;
    let done = fixture.job(job, ended).await;
    assert_eq!((done.phase, done.starts), (JobPhase::Done, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_uses_the_log_if_its_files_do_not_arrive() {
    for (held, has_files) in [(Held::Nothing, true), (Held::Lost, false)] {
        let fixture = Fixture::new(Duration::ZERO).await;
        for n in 0..10 {
            fixture.put(format!("x{n}"), vec![b'v'; 1 << 10]).await.unwrap();
        }
        fixture.here.held.send_replace(held);
        let _driven = fixture.drive(MigratorOptions { chunk_bytes: 1 << 10, ..MigratorOptions::default() });
        let job = fixture.job(fixture.start(range("x", ""), LEFT, generous_budget()).await, ended).await;
        assert_eq!((job.phase, job.starts), (JobPhase::Done, 1));
        assert_eq!(!fixture.groups[&LEFT].fsm().tables().is_empty(), has_files, "{held:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_commits_raise_the_planners_default_pause_and_fail_an_operators_move() {
    let mut fixture = Fixture::new(Duration::from_millis(600)).await;
    let budget = JobOptions { max_pause_ms: 1_000, max_bytes_per_second: 0 };
    let manual = fixture.start(range("", "m"), SPARE, budget).await;
    fixture.actor = PLANNER_ACTOR;
    let planned = fixture.start(range("x", ""), SPARE, budget).await;
    let _driven = fixture.drive(MigratorOptions { catch_up: Duration::from_secs(8), ..MigratorOptions::default() });
    let stopped = |job: &SplitJob| ended(job) || job.phase == JobPhase::Failed;

    let planned = fixture.job(planned, stopped).await;
    assert!(planned.phase == JobPhase::Done && planned.options.max_pause_ms >= 2_400, "{planned:?}");
    let manual = fixture.job(manual, stopped).await;
    assert_eq!((manual.phase, manual.fences, manual.options), (JobPhase::Failed, 0, budget));
    assert!(manual.failure.unwrap().why.contains("1000 ms are allowed; a commit takes"));
}
