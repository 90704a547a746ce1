//! Restores that send table files.

use bytes::Bytes;
use drover_client::{Declined, IngestOutcome, Reason};

use super::shared::{fork, restore};
use super::*;
use crate::plan::file::FileSizes;

/// A file has two short rows. One alone is too small.
fn in_files(mut runner: Runner) -> Runner {
    runner.file_sizes = FileSizes { min_bytes: 30, max_bytes: 30, ..FileSizes::default() };
    runner
}

/// A backup of this many rows, from the key `k00` on. They lie in one route.
async fn backed_up(rows: usize) -> World {
    let world = World::default();
    world.source.data().history = Some(founded(1));
    for n in 0..rows {
        world.source.write(&format!("k{n:02}"), Some("value"), None);
    }
    world.backup(full()).await;
    world
}

async fn restore_in_files(world: &World, target: &Model, resume: bool) -> Result<Restored> {
    in_files(world.runner(target).await).restore(&RestoreOptions { resume, ..RestoreOptions::default() }).await
}

#[tokio::test]
async fn a_chain_is_ingested_with_its_expiries_and_has_the_tally_of_transactions() {
    let (world, _) = World::changed().await;
    world.source.write("bb", Some("expired"), Some(LATER_MS / 2));
    world.source.write("f", Some("tail"), None);
    world.source.write("g", Some("tail"), None);
    world.backup(incremental()).await;
    let target = Model::starting_at(LATER_MS);
    let runner = in_files(world.runner(&target).await);
    let restored = runner.restore(&RestoreOptions::default()).await.unwrap();
    assert_eq!(target.rows(), world.source.rows_at(ts(LATER_MS)));
    assert_eq!((restored.rows, restored.expired, runner.progress().status().rows), (8, 1, 8));
    assert_eq!(target.data().ingested.len(), 7);
    assert_eq!(target.data().inserts, ["g"]);

    let serial = Model::starting_at(LATER_MS);
    let runner = in_files(world.runner(&serial).await).parallel(Some(1));
    assert_eq!(runner.restore(&RestoreOptions::default()).await.unwrap().tally, restored.tally);
    assert_eq!(serial.data().files, 0);
}

#[tokio::test]
async fn a_dry_run_a_restore_in_place_and_a_low_rate_send_no_file() {
    let world = backed_up(4).await;
    let options = RestoreOptions::default();
    let target = Model::starting_at(LATER_MS);
    let runner = in_files(world.runner(&target).await);
    assert_eq!(runner.preview_restore(&options).await.unwrap().rows, 4);
    assert_eq!(runner.existing(Some(Existing::Keep)).restore(&options).await.unwrap().rows, 4);
    target.delete_all();
    let mut runner = world.runner(&target).await.max_rate(80);
    runner.file_sizes.min_bytes = 81;
    assert_eq!(runner.restore(&options).await.unwrap().rows, 4);
    assert_eq!(target.data().files, 0);
}

/// Hazard H61.
#[tokio::test]
async fn a_restore_resumes_from_every_step_and_a_late_file_writes_nothing() {
    let base = backed_up(5).await;
    let mut late_files = 0;
    for step in 0.. {
        let world = fork(&base);
        let target = Model::starting_at(LATER_MS);
        let work = async |runner| in_files(runner).restore(&RestoreOptions::default()).await;
        let mut stopped = world.until(step, &target, work).await;
        if stopped.has_ended {
            break;
        }
        if world.catalog().await.open_restores().next().is_none() {
            continue;
        }
        let sent = target.data().files;
        late_files += sent - target.data().ingested.len() / 2;
        assert_eq!(restore_in_files(&world, &target, true).await.unwrap().rows, 5);
        assert_eq!(target.rows(), world.source.rows(), "step {step}");
        target.delete_all();
        let late = stopped.wake().await;
        assert_eq!(target.rows(), [], "step {step}: {late:?}");
    }
    assert!(late_files > 0);
}

/// An unfinished restore of six rows, whose target has been emptied. Its files start at `k00`, `k02` and `k04`.
async fn unfinished() -> (World, Model) {
    let world = backed_up(6).await;
    let target = Model::starting_at(LATER_MS);
    let (runner, steps) = world.process(&target, Access::Write).await;
    // Enough to record the start, but not the end.
    *steps.space.lock() = Some(1);
    runner.restore(&RestoreOptions::default()).await.unwrap_err();
    target.delete_all();
    (world, target)
}

#[tokio::test]
async fn a_resume_refuses_other_keys_in_and_between_its_files() {
    for key in ["a", "k00x", "k01x", "k03", "l", "z"] {
        let (world, target) = unfinished().await;
        target.write(key, Some("other"), None);
        assert_fails(restore_in_files(&world, &target, true).await, &format!("the key {key} in the target differs"));
    }
}

#[tokio::test]
async fn a_resume_sends_only_the_files_whose_intervals_are_empty() {
    let (world, target) = unfinished().await;
    target.write("k02", Some("value"), None);
    assert_eq!(restore_in_files(&world, &target, true).await.unwrap().rows, 6);
    assert_eq!(target.rows(), world.source.rows());
    assert_eq!(target.data().files, 2);
}

#[tokio::test]
async fn the_final_count_finds_a_key_that_is_added_or_lost_after_its_file() {
    let base = backed_up(2).await;
    for (key, value) in [("k00", None), ("k00x", Some("new"))] {
        for step in 0.. {
            let world = fork(&base);
            let target = Model::starting_at(LATER_MS);
            let work = async |runner| in_files(runner).restore(&RestoreOptions::default()).await;
            let mut stopped = world.until(step, &target, work).await;
            assert!(!stopped.has_ended);
            if target.data().ingested.is_empty() {
                continue;
            }
            target.write(key, value, None);
            assert_fails(stopped.wake().await, "instead of 2");
            break;
        }
    }
}

#[tokio::test]
async fn transactions_write_the_parts_that_are_declined_fail_or_lose_their_response() {
    let world = backed_up(20).await;
    let target = Model::starting_at(LATER_MS);
    target.data().failed_parts.extend([
        IngestOutcome::Declined(Declined::Moving),
        IngestOutcome::Failed(drover_client::Error::definite(Reason::Timeout, "late")),
        IngestOutcome::Failed(drover_client::Error::unknown(Reason::TimeoutIndefinite, "lost")),
    ]);
    target.data().route_starts = Some(vec![Bytes::new()]);
    assert_eq!(restore_in_files(&world, &target, false).await.unwrap().rows, 20);
    assert_eq!(target.rows(), world.source.rows());
    assert_eq!(target.data().ingested.len(), 14);

    let target = Model::starting_at(LATER_MS);
    target.data().lost_responses = 2;
    assert_eq!(restore_in_files(&world, &target, false).await.unwrap().rows, 20);
    assert_eq!(target.rows(), world.source.rows());
    assert_eq!(target.data().ingested.len(), 20);
    assert_eq!(target.data().versions(b"").count(), 20, "no row is written twice");
}

#[tokio::test]
async fn an_old_cluster_gets_no_files_after_its_first_answer() {
    let world = backed_up(20).await;
    let target = Model::starting_at(LATER_MS);
    target.data().failed_parts = vec![IngestOutcome::Declined(Declined::Unsupported); 10].into();
    assert_eq!(restore_in_files(&world, &target, false).await.unwrap().rows, 20);
    assert_eq!(target.rows(), world.source.rows());
    assert!((1..=Ingester::FILES_AT_ONCE).contains(&target.data().files));
}

#[tokio::test]
async fn a_worker_that_wakes_after_the_end_ingests_nothing() {
    let base = backed_up(8).await;
    for step in (0..).step_by(3) {
        let world = fork(&base);
        let target = Model::starting_at(LATER_MS);
        let mut stopped = world.until(step, &target, async |runner| restore(in_files(runner), 0).await).await;
        if stopped.has_ended {
            assert!(!target.data().ingested.is_empty());
            break;
        }
        restore(in_files(world.runner(&target).await), 1).await.unwrap();
        assert_eq!(target.rows(), world.source.rows(), "step {step}");
        target.delete_all();
        let late = stopped.wake().await;
        assert_eq!(target.rows(), [], "step {step}: {late:?}");
    }
}
