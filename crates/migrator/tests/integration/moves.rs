//! Jobs that are driven to their end over real groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_catalog::job::{JobAdjustment, JobEvent, JobOptions, JobPhase, SplitJob};
use drover_catalog::{CatalogCommandKind, MOVES_RANGES};
use drover_coordinator::Replica;
use drover_fsm::MoveCommand;
use drover_fsm::moving::MoveStep;
use drover_keys::{JobEpoch, JobId};
use drover_kv::Reason;
use drover_migrator::MigratorOptions;
use drover_raftgroup::Group;
use drover_rafttypes::Vote;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::AppendEntriesRequest;
use tokio_util::sync::CancellationToken;

use crate::support::{Fixture, Held, Here, LEFT, RIGHT, SPARE, range, soon};

/// A budget that a slow machine keeps as well.
fn patient() -> JobOptions {
    JobOptions { max_pause_ms: 20_000, max_bytes_per_second: 0 }
}

fn ended(job: &SplitJob) -> bool {
    job.phase.has_ended()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_of_a_job_says_what_its_copy_took_and_how_long_writes_and_reads_were_held_back() {
    let fixture = Fixture::new(Duration::ZERO).await;
    for n in 0..20 {
        fixture.put(format!("x{n}"), "value").await.unwrap();
    }
    let _driven = fixture.drive(MigratorOptions::default());
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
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
async fn what_a_fence_has_cost_is_told_by_the_catalog_if_no_driver_saw_it_from_its_beginning() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
    // Behind the fence, before the copy is closed.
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

#[tokio::test(flavor = "multi_thread")]
async fn h35_groups_forget_the_marks_of_jobs_that_are_over_and_refuse_their_late_steps_all_the_same() {
    let fixture = Fixture::new(Duration::ZERO).await;
    let _driven = fixture.drive(MigratorOptions::default());
    let first = fixture.start(range("x", "y"), LEFT, patient()).await;
    // A live job: those behind it keep their marks.
    let live = fixture.start(range("y", ""), LEFT, patient()).await;
    fixture.ask(live, JobEvent::Pause).await;
    let last = fixture.start(range("n", "o"), LEFT, patient()).await;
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
                MoveStep::PrepareImport { interval: range("x", "y"), shard: drover_keys::ShardId(99), source: RIGHT },
                MoveStep::ApplyWriteFence,
            ];
            for step in steps {
                let refused = fixture.groups[&group].move_step(late(job, step), soon()).await.unwrap_err();
                assert_eq!(refused.reason, Reason::FailedPrecondition);
                assert!(refused.message.contains("is over"), "{refused}");
            }
        }
    }
    fixture.ask(live, JobEvent::Abandon).await;
    assert_eq!(fixture.job(live, ended).await.phase, JobPhase::Abandoned);
    for group in [LEFT, RIGHT] {
        fixture.state(group, |state| state.moves.horizon == JobId(4) && state.moves.retired.is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_waits_for_its_turn_and_says_so() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let _driven = fixture.drive(MigratorOptions { jobs_at_once: 1, ..MigratorOptions::default() });
    let first = fixture.start(range("x", "y"), LEFT, patient()).await;
    let second = fixture.start(range("y", ""), LEFT, patient()).await;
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

/// Moves 30 rows, one in each portion, in four streams, and holds the first portion back until `until` is so. How the job ends, and
/// how many portions were refused.
async fn overtaken(until: impl Fn(&Here) -> bool) -> (SplitJob, usize) {
    let fixture = Fixture::new(Duration::ZERO).await;
    for n in 0..30 {
        fixture.put(format!("x{n}"), "value").await.unwrap();
    }
    fixture.here.held.send_replace(Held::First);
    let _driven = fixture.drive(MigratorOptions { chunk_bytes: 1, streams: 4, ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
    let deadline = soon();
    while !until(&fixture.here) {
        assert!(std::time::Instant::now() < deadline, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(fixture.here.came.load(Ordering::SeqCst), 4, "one for each stream");
    fixture.here.held.send_replace(Held::Nothing);
    (fixture.job(job, ended).await, fixture.here.refused.load(Ordering::SeqCst))
}

#[tokio::test(flavor = "multi_thread")]
async fn portions_in_several_streams_overtake_each_other_and_none_is_sent_again() {
    let (job, refused) = overtaken(|here| here.came.load(Ordering::SeqCst) >= 4).await;
    assert_eq!((job.phase, job.starts, refused), (JobPhase::Done, 1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn portions_behind_one_that_does_not_come_are_refused_and_the_copy_is_equal_all_the_same() {
    let (job, refused) = overtaken(|here| here.refused.load(Ordering::SeqCst) >= 3).await;
    assert_eq!((job.phase, job.starts, refused), (JobPhase::Done, 1, 3));
}

/// For a moment another node leads the group, if this one does.
async fn be_led_by_another(group: &Group) {
    let Ok(leadership) = group.leadership() else { return };
    let vote = Vote { leader_id: LeaderId { term: leadership.term + 1, voted_for: 2 }, committed: true };
    for _ in 0..20 {
        let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        group.raft().append_entries(heartbeat).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_sent_again_when_the_leader_that_they_were_sent_to_was_replaced_and_never_answers() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let _driven = fixture.drive(MigratorOptions::default());
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
    let until = soon();
    for came in [1, 2] {
        while fixture.here.came.load(Ordering::SeqCst) < came {
            assert!(std::time::Instant::now() < until, "{came}: {}", fixture.waits_for(job));
            if came == 2 {
                be_led_by_another(&fixture.groups[&LEFT]).await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    fixture.here.held.send_replace(Held::Nothing);
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

/// Moves a range of which a target that is slow takes one row at a time, while three write into it as fast as they may. How the
/// job ends, or fails, and whether it said that the writers were slowed down.
async fn outrun(fixture: &Fixture, options: MigratorOptions) -> (SplitJob, bool) {
    let options = MigratorOptions { chunk_bytes: 1, share_percent: 100, ..options };
    let value = vec![b'v'; 4 << 10];
    for n in 0..60 {
        fixture.put(format!("x{n}"), value.clone()).await.unwrap();
    }
    let (stop, written) = (CancellationToken::new(), AtomicU64::new(0));
    let write = async || {
        while !stop.is_cancelled() {
            let n = written.fetch_add(1, Ordering::Relaxed);
            fixture.put(format!("x-{n}"), value.clone()).await.unwrap();
            // No faster than a target that takes as long for one row.
            tokio::time::sleep(fixture.here.import_takes).await;
        }
    };
    let work = async {
        let _driven = fixture.drive(options);
        let budget = JobOptions { max_pause_ms: 500, max_bytes_per_second: 0 };
        let job = fixture.start(range("x", ""), LEFT, budget).await;
        let mut said_so = false;
        let stopped = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed);
        tokio::pin!(stopped);
        let stopped = loop {
            tokio::select! {
                stopped = &mut stopped => break stopped,
                () = tokio::time::sleep(Duration::from_millis(5)) => {
                    said_so |= fixture.waits_for(job).contains("they are slowed down to");
                }
            }
        };
        stop.cancel();
        (stopped, said_so)
    };
    let (outcome, ..) = tokio::join!(work, write(), write(), write());
    outcome
}

/// How much longer the target takes for a row.
const SLOW: Duration = Duration::from_millis(10);

#[tokio::test(flavor = "multi_thread")]
async fn h34_a_copy_that_its_writers_outrun_fails_if_they_may_not_be_slowed_down() {
    let fixture = Fixture::new(SLOW).await;
    let options =
        MigratorOptions { slowest_writers: 0, catch_up: Duration::from_secs(3), ..MigratorOptions::default() };
    let (job, said_so) = outrun(&fixture, options).await;
    assert_eq!((job.phase, said_so), (JobPhase::Failed, false));
    assert!(job.failure.unwrap().why.starts_with("the copy does not catch up with the writers"));
    assert_eq!(fixture.groups[&RIGHT].stats().snapshot().slowed_writes, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn h34_a_copy_that_its_writers_outrun_has_them_slowed_down_and_catches_up() {
    let fixture = Fixture::new(SLOW).await;
    // Writers that nobody slows down have it fail within a time that a test can wait for.
    let options = MigratorOptions { catch_up: Duration::from_secs(30), ..MigratorOptions::default() };
    let (job, said_so) = outrun(&fixture, options).await;
    assert_eq!((job.phase, said_so), (JobPhase::Done, true), "{job:?}");
    assert!(fixture.groups[&RIGHT].stats().snapshot().slowed_writes > 0);
    assert_eq!(fixture.groups[&LEFT].stats().snapshot().slowed_writes, 0, "who writes elsewhere is not slowed down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_stops_at_the_next_portion_when_a_node_cannot_move_ranges_any_more() {
    let fixture = Fixture::new(SLOW).await;
    const ROWS: usize = 200;
    for n in 0..ROWS {
        fixture.put(format!("x{n}"), "value").await.unwrap();
    }
    let came = || fixture.here.came.load(Ordering::SeqCst);
    let _driven = fixture.drive(MigratorOptions { chunk_bytes: 1, share_percent: 100, ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
    let until = soon();
    while came() < 3 {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.register(&[]).await;
    let stopped = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed).await;
    assert_eq!(stopped.phase, JobPhase::Failed);
    assert!(stopped.failure.unwrap().why.contains("cannot move ranges any more"));
    assert!(came() < ROWS, "the copy went on to its end: {} portions", came());
    // It is seen to, and tried again.
    fixture.register(&[MOVES_RANGES]).await;
    fixture.ask(job, JobEvent::Retry).await;
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

#[tokio::test(flavor = "multi_thread")]
async fn writers_are_not_held_back_for_a_target_that_takes_no_rows_and_the_job_fails() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::Refused);
    let _driven = fixture.drive(MigratorOptions { catch_up: Duration::from_secs(2), ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
    let failed = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed).await;
    assert_eq!((failed.phase, failed.fences), (JobPhase::Failed, 0));
    assert!(failed.failure.as_ref().unwrap().why.contains("there is no room"), "{failed:?}");
    fixture.here.held.send_replace(Held::Nothing);
    fixture.ask(job, JobEvent::Retry).await;
    let done = fixture.job(job, ended).await;
    assert_eq!((done.phase, done.starts, done.fences), (JobPhase::Done, 1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_nobody_tries_again_is_called_off_when_its_copy_was_kept_for_long_enough() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let kept = Duration::from_secs(60);
    let _driven = fixture.drive(MigratorOptions { failed_copy_kept: kept, ..MigratorOptions::default() });
    let job = fixture.start(range("x", ""), LEFT, patient()).await;
    fixture.job(job, |job| job.phase == JobPhase::Backfill).await;
    fixture.register(&[]).await;
    fixture.here.held.send_replace(Held::Nothing);
    let until = soon();
    while !fixture.waits_for(job).starts_with("somebody to retry it") {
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
async fn a_fence_is_lifted_in_time_although_the_target_does_not_answer() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    // It never answers while that stands.
    fixture.here.held.send_replace(Held::Last);
    let _driven = fixture.drive(MigratorOptions::default());
    let job = fixture.start(range("x", ""), LEFT, JobOptions { max_pause_ms: 1_000, max_bytes_per_second: 0 }).await;
    fixture.job(job, |job| job.fences == 1 && job.phase == JobPhase::Backfill).await;
    fixture.put("x", "another").await.unwrap();
    fixture.here.held.send_replace(Held::Nothing);
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fence_is_lifted_in_time_by_who_comes_to_drive_a_cutover_whose_target_is_not_there() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::Last);
    let driven = fixture.drive(MigratorOptions::default());
    let id = fixture.start(range("x", ""), LEFT, patient()).await;
    let SplitJob { epoch, .. } = fixture.job(id, |job| job.phase == JobPhase::DeltaCopy).await;
    drop(driven);
    fixture.directory.set(LEFT, Replica::Stopped("its disk is gone".to_owned()));
    // The last step that its driver took.
    let step = MoveCommand { job: id, epoch, step: MoveStep::ArmReadFence };
    fixture.groups[&RIGHT].move_step(step, soon()).await.unwrap();
    let event = JobEvent::CutOver;
    fixture.catalog(CatalogCommandKind::JobEvent { job: id, epoch: Some(epoch), event }).await;
    // From now on it may take a second.
    let shorter = JobAdjustment { max_pause_ms: Some(100), ..JobAdjustment::default() };
    fixture.ask(id, JobEvent::Adjust(shorter)).await;
    let _driven = fixture.drive(MigratorOptions::default());
    fixture.put("x", "another").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn h17_a_range_that_was_called_off_can_be_moved_elsewhere_while_its_target_is_not_there() {
    let fixture = Fixture::new(Duration::ZERO).await;
    fixture.put("x", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let _driven = fixture.drive(MigratorOptions::default());
    let first = fixture.start(range("x", ""), LEFT, patient()).await;
    fixture.job(first, |job| job.phase == JobPhase::Backfill).await;
    fixture.directory.set(LEFT, Replica::Stopped("its disk is gone".to_owned()));
    fixture.here.held.send_replace(Held::Nothing);
    fixture.ask(first, JobEvent::Abandon).await;
    fixture.job(first, |job| job.range_is_free).await;
    let second = fixture.start(range("x", "y"), SPARE, patient()).await;
    assert_eq!(fixture.job(second, ended).await.phase, JobPhase::Done);
    assert_eq!(fixture.job(first, |_| true).await.phase, JobPhase::Abandoning);
    // It drops its copy as soon as it is there again.
    fixture.directory.set(LEFT, Replica::Running(Arc::clone(&fixture.groups[&LEFT])));
    assert_eq!(fixture.job(first, ended).await.phase, JobPhase::Abandoned);
    fixture.state(LEFT, |state| state.moves.imports.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_under_way_goes_on_at_the_rate_that_it_is_allowed_since() {
    let fixture = Fixture::new(Duration::ZERO).await;
    // At the first rate it would take five minutes.
    for n in 0..80 {
        fixture.put(format!("x{n}"), vec![b'v'; 256 << 10]).await.unwrap();
    }
    let _driven = fixture.drive(MigratorOptions::default());
    let slow = JobOptions { max_bytes_per_second: 64 << 10, ..patient() };
    let job = fixture.start(range("x", ""), LEFT, slow).await;
    let until = soon();
    while fixture.here.came.load(Ordering::SeqCst) == 0 {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(job));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let unlimited = JobAdjustment { max_bytes_per_second: Some(0), ..JobAdjustment::default() };
    fixture.ask(job, JobEvent::Adjust(unlimited)).await;
    let done = fixture.job(job, ended).await;
    assert_eq!((done.phase, done.starts), (JobPhase::Done, 1));
}
