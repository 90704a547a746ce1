use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

#[tokio::test]
async fn every_moment_of_a_chain_restores_to_a_scan_whatever_the_memory_budget() {
    let world = World::default();
    let mut rng = StdRng::seed_from_u64(1);
    let mut backups = Vec::new();
    for link in 0..6 {
        for write in 0..12 {
            let key = rng.random_range('g'..'s').to_string();
            let value = format!("{link}.{write}");
            let soon = world.source.data().now_ms + 9;
            let expiry = [None, None, Some(soon), Some(2 * LATER_MS)][rng.random_range(0..4)];
            world.source.write(&key, rng.random_bool(0.8).then_some(&value), expiry);
        }
        backups.push(world.backup(if link == 0 { full() } else { incremental() }).await.at.physical().unix_ms());
    }
    for ms in backups[0]..=backups[5] {
        let target = Model::starting_at(LATER_MS);
        let keys = if ms % 2 == 0 { Interval::all() } else { range("i", "p") };
        let (mut runner, steps) = world.process(&target, Access::Read).await;
        runner.merge_bytes = [0, 1_000, 1 << 20][ms as usize % 3];
        let options = RestoreOptions { at: Some(ts(ms)), range: Some(keys.clone()), ..RestoreOptions::default() };
        let restored = runner.restore(&options).await.unwrap();
        let scan = world.source.rows_at(ts(ms)).into_iter().filter(|row| keys.contains(&row.key));
        let (live, expired): (Vec<_>, Vec<_>) = scan.partition(|row| row.is_live_at(ts(LATER_MS)));
        assert_eq!(target.rows(), live, "at {ms}");
        assert_eq!((restored.rows, restored.expired), (live.len() as u64, expired.len() as u64));
        assert!(steps.written.lock().is_empty());
    }
}

/// Hazard H61.
#[tokio::test]
async fn a_restore_resumes_from_every_step_and_its_first_runner_writes_nothing_after_the_end() {
    for step in 0.. {
        let (world, first) = World::changed().await;
        let target = Model::starting_at(LATER_MS);
        let mut stopped = world.until(step, &target, async |runner| runner.restore(&of(&first)).await).await;
        if stopped.has_ended {
            assert!(step > 20);
            break;
        }
        let Some(open) = world.catalog().await.open_restores().next().cloned() else { continue };
        let second = world.runner(&target).await;
        assert_fails(second.restore(&of(&first)).await, "is unfinished");
        let resume = RestoreOptions { id: Some(open.job.id), resume: true, ..RestoreOptions::default() };
        assert_eq!(second.restore(&resume).await.unwrap().rows, 6);
        assert_eq!(target.rows(), world.source.rows_at(first.at), "step {step}");
        assert_fails(second.restore(&resume).await, "already complete");
        target.delete_all();
        let late = stopped.wake().await;
        assert_eq!(target.rows(), [], "step {step}: {late:?}");
    }
}

#[tokio::test]
async fn a_restore_notices_other_writers_and_never_overwrites_them() {
    for (key, value, expiry) in [("a", None, None), ("x", Some("old"), Some(2 * LATER_MS)), ("z", Some("new"), None)] {
        let (world, first) = World::changed().await;
        for step in 0.. {
            let target = Model::starting_at(LATER_MS);
            let work = async |runner: Runner| runner.parallel(Some(1)).restore(&of(&first)).await;
            let mut stopped = world.until(step, &target, work).await;
            if stopped.steps.commits() == 0 {
                stopped.wake().await.unwrap();
                continue;
            }
            target.write(key, value, expiry);
            assert_fails(stopped.wake().await, "stop the application");
            let found = target.rows().into_iter().find(|row| row.key == key);
            assert_eq!(found.map(|row| row.expire_at), value.map(|_| expiry.map(ts)));
            target.write(key, None, None);
            world.runner(&target).await.restore(&RestoreOptions { resume: true, ..of(&first) }).await.unwrap();
            assert_eq!(target.rows(), world.source.rows_at(first.at));
            break;
        }
    }
}

/// Hazard H60.
#[tokio::test]
async fn a_restore_is_refused_until_the_target_has_passed_its_time() {
    let (world, _) = World::changed().await;
    let target = Model::default();
    let backup = world.backup(full()).await;
    let runner = world.runner(&target).await;
    assert_fails(runner.restore(&of(&backup)).await, "has not passed");
    target.data().now_ms = LATER_MS;
    runner.restore(&of(&backup)).await.unwrap();
    assert_eq!(target.rows().last().unwrap().expire_at, Some(ts(2 * LATER_MS)));
}

#[tokio::test]
async fn a_lost_response_does_not_stop_a_restore() {
    let (world, first) = World::changed().await;
    let target = Model::starting_at(LATER_MS);
    target.data().lost_responses = 3;
    assert_eq!(world.runner(&target).await.restore(&of(&first)).await.unwrap().rows, 6);
    assert_eq!(target.rows(), world.source.rows_at(first.at));
}

#[tokio::test]
async fn a_restore_takes_the_newest_backup_that_fits_and_refuses_one_that_does_not() {
    let (world, first) = World::changed().await;
    let partial = world.backup(CreateOptions { range: range("a", "c"), ..full() }).await;
    assert_eq!(world.restored(RestoreOptions::default()).await.unwrap().len(), 2);
    for (options, expected) in [
        (RestoreOptions { range: Some(range("a", "z")), ..of(&partial) }, "has only the keys"),
        (RestoreOptions { settings: true, ..of(&partial) }, "has no settings"),
        (RestoreOptions { at: Some(first.at), ..of(&partial) }, "choose an earlier backup"),
    ] {
        assert_fails(world.restored(options.clone()).await, expected);
        assert_eq!(
            world.restored(RestoreOptions { id: None, ..options }).await.unwrap(),
            world.source.rows_at(first.at)
        );
    }
    assert_fails(world.restored(RestoreOptions { at: Some(partial.at), ..of(&first) }).await, "take an incremental");
    let runner = world.runner(&world.source).await;
    assert_fails(runner.restore(&of(&first)).await, "is not empty");
    assert_fails(runner.restore(&RestoreOptions { resume: true, ..of(&first) }).await, "no unfinished restore");
}
