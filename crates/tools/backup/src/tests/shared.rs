use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::encryption::{key_pair, reader};
use super::*;

const WORKERS: u32 = 3;

/// Its 24 rows make several spans and slices.
fn world() -> World {
    let world = World::default();
    world.source.data().history = Some(founded(1));
    for n in 0..24 {
        world.source.write(&format!("k{n:02}"), Some("some old value"), None);
    }
    world
}

async fn backed_up() -> World {
    let world = world();
    world.backup(full()).await;
    world
}

pub(super) fn fork(world: &World) -> World {
    World { source: world.source.clone(), store: Arc::new(world.store.fork()) }
}

pub(super) fn worker(index: u32) -> Worker {
    Worker::new("job".parse().unwrap(), index, WORKERS).unwrap()
}

/// Cuts tiny units, and never waits for another worker.
pub(super) fn eager(mut runner: Runner) -> Runner {
    runner.span_bytes = 64;
    runner.takeover_delay = Duration::ZERO;
    runner
}

async fn back_up(runner: Runner, index: u32) -> Result<BackupJob> {
    eager(runner).create_shared(worker(index), &full(), drop).await.map(|created| created.backup.job)
}

pub(super) async fn restore(runner: Runner, index: u32) -> Result<SharedRestore> {
    eager(runner).restore_shared(worker(index), &RestoreOptions::default()).await
}

#[tokio::test]
async fn workers_that_start_together_take_one_backup_and_run_one_restore() {
    let world = world();
    let backups = (0..WORKERS).map(async |index| back_up(world.runner(&world.source).await, index).await.unwrap());
    let jobs = join_all(backups).await;
    assert!(jobs.iter().all(|job| *job == jobs[0]) && jobs[0].splits.len() > 2, "{jobs:?}");
    assert_eq!(world.catalog().await.backups().count(), 1);
    assert_eq!(world.source.data().holds, [(jobs[0].id.hold(), jobs[0].at)].into());

    let target = Model::starting_at(LATER_MS);
    let restores = (0..WORKERS).map(async |index| restore(world.runner(&target).await, index).await.unwrap());
    let results = join_all(restores).await;
    assert!(results.iter().any(|result| matches!(result, SharedRestore::Completed(all) if all.rows == 24)));
    assert_eq!(target.rows(), world.source.rows());
    assert_eq!(world.catalog().await.open_restores().count(), 0);
}

#[tokio::test]
async fn a_backup_worker_that_stops_at_any_step_loses_no_part_and_leaves_no_gap() {
    for step in (0..).step_by(2) {
        let world = backed_up().await;
        let between = world.source.write("k07", Some("between"), None);
        let mut stopped = world.until(step, &world.source, async |runner| back_up(runner, 0).await).await;
        let stored = world.repository().await.list("data").await.unwrap();
        let (second, steps) = world.process(&world.source, Access::Write).await;
        let job = back_up(second, 1).await.unwrap();
        let written = steps.written.lock().clone();
        assert!(written.iter().all(|path| !stored.contains_key(path) || path.filename() == Some("manifest")));

        assert_eq!(stopped.wake().await.unwrap(), job, "step {step}");
        assert_eq!(world.catalog().await.backups().count(), 3, "the old one, its closing one, and the new one");
        assert_eq!(world.source.data().holds, [(job.id.hold(), job.at)].into(), "step {step}");
        world.assert_restorable(&job).await;
        if stopped.has_ended {
            let options = RestoreOptions { at: Some(between), ..RestoreOptions::default() };
            assert_eq!(world.restored(options).await.unwrap(), world.source.rows_at(between));
            assert!(step > 40);
            break;
        }
    }
}

#[tokio::test]
async fn a_late_backup_worker_takes_no_new_backup_until_a_prune_frees_the_name() {
    let world = world();
    let job = back_up(world.runner(&world.source).await, 0).await.unwrap();
    world.backup(full()).await;
    let runner = eager(world.runner(&world.source).await);
    let late = runner.create_shared(worker(1), &full(), drop).await.unwrap();
    assert!(late.backup.job == job && late.hold_error.is_none());
    assert_fails(runner.create_shared(worker(1), &incremental(), drop).await, "began with other arguments");
    assert_eq!(world.catalog().await.backups().count(), 2);

    world.prune(Retention::Last(1)).await;
    assert!(world.repository().await.list("shared").await.unwrap().is_empty());
    assert_ne!(back_up(runner, 1).await.unwrap().id, job.id);
}

#[tokio::test]
async fn a_worker_waits_for_the_writer_of_a_span_before_it_takes_over() {
    for step in 0.. {
        let world = world();
        let _stopped = world.until(step, &world.source, async |runner| back_up(runner, 0).await).await;
        let repository = world.repository().await;
        let mut is_midway = false;
        let stored = repository.list("data").await.unwrap();
        for path in stored.keys() {
            let next = repository.part(path).await.unwrap().index.next();
            is_midway |= next.is_some_and(|next| !stored.contains_key(&next.path()));
        }
        if !is_midway {
            continue;
        }
        let mut runner = world.runner(&world.source).await;
        runner.takeover_delay = Duration::from_millis(200);
        let start = tokio::time::Instant::now();
        let created = runner.create_shared(worker(1), &full(), drop).await.unwrap();
        assert!(start.elapsed() >= runner.takeover_delay);
        world.assert_restorable(&created.backup.job).await;
        break;
    }
}

#[tokio::test]
async fn workers_need_the_same_recipients_and_store_no_key() {
    let world = world();
    let (recipients, identities) = key_pair();
    let encrypting = async |runner: Runner| back_up(runner.encrypt_to(recipients.clone()), 0).await;
    let _dead = world.until(30, &world.source, encrypting).await;
    let runner = world.runner(&world.source).await;
    assert_fails(back_up(runner.clone().encrypt_to(key_pair().0), 1).await, "began with other arguments");
    back_up(runner.encrypt_to(recipients.clone()), 1).await.unwrap();

    let target = Model::starting_at(LATER_MS);
    let runner = eager(reader(&world, &target, &identities).await);
    let prefix = |prefix: &'static str| RestoreOptions { range: Some(Interval::prefix(prefix)), ..Default::default() };
    runner.restore_shared(worker(0), &prefix("k1")).await.unwrap();
    assert_eq!(target.rows(), world.source.rows()[10..20]);
    assert_fails(runner.restore_shared(worker(1), &prefix("k0")).await, "began with other arguments");
    let files = runner.repository.list("shared").await.unwrap();
    assert_eq!(files.len(), 2);
    for path in files.keys() {
        let file = runner.repository.get(path, None).await.unwrap();
        assert!(!String::from_utf8_lossy(&file).contains("\"k1"), "{path}");
    }
}

#[tokio::test]
async fn restore_workers_that_stop_anywhere_write_nothing_after_the_end() {
    let base = backed_up().await;
    for seed in 0..16 {
        let mut rng = StdRng::seed_from_u64(seed);
        let world = fork(&base);
        let target = Model::starting_at(LATER_MS);
        let mut stopped = Vec::new();
        for index in 0..WORKERS {
            let step = rng.random_range(0..120);
            stopped.push(world.until(step, &target, async move |runner| restore(runner, index).await).await);
        }
        // One worker is killed, and runs again.
        let killed = rng.random_range(0..WORKERS);
        drop(stopped.remove(killed as usize));
        restore(world.runner(&target).await, killed).await.unwrap();
        assert_eq!(target.rows(), world.source.rows(), "seed {seed}");

        target.delete_all();
        world.prune(Retention::Last(1)).await;
        for worker in &mut stopped {
            worker.wake().await.unwrap();
        }
        let late = restore(world.runner(&target).await, 0).await.unwrap();
        std::assert_matches!(late, SharedRestore::CompletedElsewhere { rows: 0, .. });
        assert_eq!(target.rows(), [], "seed {seed}");
    }
}

#[tokio::test]
async fn a_restore_does_not_trust_its_slices_if_the_target_was_emptied() {
    let base = backed_up().await;
    for step in (0..).step_by(4) {
        let world = fork(&base);
        let target = Model::starting_at(LATER_MS);
        let stopped = world.until(step, &target, async |runner| restore(runner, 0).await).await;
        assert!(!stopped.has_ended);
        let Some(open) = world.catalog().await.open_restores().next().cloned() else { continue };
        let repository = world.repository().await;
        if repository.milestones(&open.job.id, true).await.unwrap().slices.is_empty() {
            continue;
        }
        target.delete_all();
        assert_fails(restore(world.runner(&target).await, 1).await, "keys in");
        let resume = RestoreOptions { resume: true, ..RestoreOptions::default() };
        world.runner(&target).await.restore(&resume).await.unwrap();
        assert_eq!(target.rows(), world.source.rows());

        world.prune(Retention::Last(1)).await;
        assert!(repository.milestones(&open.job.id, true).await.unwrap().slices.is_empty());
        break;
    }
}

#[tokio::test]
async fn a_name_means_another_restore_in_another_cluster() {
    let world = backed_up().await;
    for number in [2, 3] {
        let target = Model::starting_at(LATER_MS);
        target.data().history = Some(founded(number));
        restore(world.runner(&target).await, 0).await.unwrap();
        assert_eq!(target.rows(), world.source.rows());
    }
}

#[tokio::test]
async fn workers_restore_in_place_under_one_hold_and_keep_later_writes() {
    let base = backed_up().await;
    for step in (0..60).step_by(6) {
        let world = fork(&base);
        let target = Model::starting_at(LATER_MS);
        target.write("k00", Some("before"), None);
        let overwrite = async |runner: Runner, index| restore(runner.existing(Some(Existing::Overwrite)), index).await;
        let mut stopped = world.until(step, &target, async |runner| overwrite(runner, 0).await).await;
        overwrite(world.runner(&target).await, 1).await.unwrap();
        assert_eq!(target.rows(), world.source.rows(), "step {step}");
        target.write("k00", Some("after"), None);
        stopped.wake().await.unwrap();
        assert!(listed(&target).starts_with("k00=after k01="), "step {step}");
        assert!(target.data().holds.is_empty(), "step {step}");
    }
}

#[tokio::test]
async fn the_progress_of_a_restore_has_the_recorded_slices_and_a_late_worker_reports_its_rows() {
    let base = backed_up().await;
    for step in (0..).step_by(4) {
        let world = fork(&base);
        let target = Model::starting_at(LATER_MS);
        let mut stopped = world.until(step, &target, async |runner| restore(runner, 0).await).await;
        assert!(!stopped.has_ended);
        let catalog = world.repository().await.catalog_with_progress().await.unwrap();
        let listed = catalog.open_restores().next().map_or(0, |restore| restore.rows);
        if listed == 0 {
            continue;
        }
        assert!(listed <= target.rows().len() as u64);

        restore(world.runner(&target).await, 1).await.unwrap();
        let late = stopped.wake().await.unwrap();
        std::assert_matches!(late, SharedRestore::CompletedElsewhere { rows, .. } if rows >= listed);
        break;
    }
}

#[tokio::test]
async fn the_progress_of_a_backup_is_the_size_of_its_files_until_it_is_complete() {
    for step in (0..).step_by(4) {
        let world = world();
        let mut stopped = world.until(step, &world.source, async |runner| back_up(runner, 0).await).await;
        let repository = world.repository().await;
        let bytes: u64 = repository.list("data").await.unwrap().values().sum();
        if bytes == 0 {
            continue;
        }
        let catalog = repository.catalog_with_progress().await.unwrap();
        let job = stopped.wake().await.unwrap();
        assert_eq!(catalog.stored_bytes(&job.id), Some(bytes));
        assert_eq!(repository.catalog_with_progress().await.unwrap().stored_bytes(&job.id), None);
        break;
    }
}
