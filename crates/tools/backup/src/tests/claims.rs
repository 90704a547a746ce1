//! Runners that stall before a change other than a row, or while another one ends the restore.

use std::collections::BTreeMap;

use drover_etcdtypes::row::{Lease, lease_key};

use super::served::{keys, put, serve, served};
use super::shared::{eager, fork, worker};
use super::*;
use crate::format::limits::Limits;

fn quotas(bytes: u64) -> BTreeMap<String, u64> {
    [("etcd".to_owned(), bytes)].into()
}

/// A backup with a plain keyspace, and an etcd keyspace that has a lease, `etcd_keys`, a quota and no history.
async fn backed_up(etcd_keys: &[&'static str]) -> World {
    let world = World::default();
    let source = &world.source;
    source.set_up_keyspace(&Keyspace { name: "app".to_owned(), ..Keyspace::default() }).await.unwrap();
    source.named("app").write("k", Some("v"), None);
    serve(source, 0).await;
    source.named("etcd").put(lease_key(9), Lease::open(60).encode());
    for &key in etcd_keys {
        put(source, key);
    }
    let limits = Limits { quotas: quotas(100), without_history: vec!["etcd".to_owned()], feeds: Vec::new() };
    limits.add_to(&mut source.data().settings);
    world.backup(full()).await;
    world
}

/// It has the source's quota, so a comparison of values could not refuse a late call.
async fn new_target() -> Model {
    let target = Model::starting_at(LATER_MS);
    serve(&target, 0).await;
    target.data().quotas = quotas(100);
    target
}

fn with_settings(resume: bool) -> RestoreOptions {
    RestoreOptions { settings: true, resume, ..RestoreOptions::default() }
}

async fn run_alone(runner: Runner, resume: bool) -> Result<Restored> {
    runner.restore(&with_settings(resume)).await
}

async fn run_worker(runner: Runner, index: u32) -> Result<SharedRestore> {
    eager(runner).restore_shared(worker(index), &with_settings(false)).await
}

#[track_caller]
fn assert_restored(world: &World, target: &Model, step: usize) {
    assert!(served(target).attached, "step {step}");
    assert_eq!(target.named("etcd").rows()[0].key, lease_key(9), "step {step}");
    assert_eq!(listed(&target.named("app")), "k=v", "step {step}");
    let data = target.data();
    assert_eq!(data.quotas, quotas(100), "step {step}");
    assert_eq!(data.settings, world.source.data().settings, "step {step}");
    assert!(data.holds.is_empty(), "step {step}");
}

#[tokio::test]
async fn a_runner_that_stalls_before_any_call_changes_nothing_after_a_resume_has_ended_the_job() {
    let base = backed_up(&["a"]).await;
    for step in 0.. {
        let world = fork(&base);
        let target = new_target().await;
        let mut stopped = world.until(step, &target, async |runner| run_alone(runner, false).await).await;
        if stopped.has_ended {
            assert_restored(&world, &target, step);
            break;
        }
        if world.catalog().await.open_restores().next().is_none() {
            continue;
        }
        run_alone(world.runner(&target).await, true).await.unwrap();
        let changes = target.data().changes;
        let late = stopped.wake().await;
        assert_eq!(target.data().changes, changes, "step {step}: {late:?}");
        assert_restored(&world, &target, step);
    }
}

#[tokio::test]
async fn a_worker_that_stalls_before_any_call_changes_nothing_after_another_has_ended_the_job() {
    let base = backed_up(&["a"]).await;
    for step in 0.. {
        let world = fork(&base);
        let target = new_target().await;
        let mut stopped = world.until(step, &target, async |runner| run_worker(runner, 0).await).await;
        run_worker(world.runner(&target).await, 1).await.unwrap();
        let changes = target.data().changes;
        stopped.wake().await.unwrap();
        assert_eq!(target.data().changes, changes, "step {step}");
        assert_restored(&world, &target, step);
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn a_runner_whose_claim_expires_at_any_step_takes_another_and_completes_the_restore() {
    let base = backed_up(&["a"]).await;
    for step in 0.. {
        let world = fork(&base);
        let target = new_target().await;
        let mut stopped = world.until(step, &target, async |runner| run_alone(runner, false).await).await;
        target.data().holds.clear();
        stopped.wake().await.unwrap();
        assert_restored(&world, &target, step);
        assert_eq!(keys(&target), keys(&world.source), "step {step}");
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn a_resume_undoes_nothing_while_the_first_runner_is_about_to_record_the_end() {
    // Without a client's data, the keyspace looks like one that a resume must clear.
    let base = backed_up(&[]).await;
    for step in 0.. {
        let world = fork(&base);
        let target = new_target().await;
        target.data().stops_after_settings = true;
        let mut first = world.until(usize::MAX, &target, async |runner| run_alone(runner, false).await).await;
        assert_eq!(world.catalog().await.open_restores().count(), 1);
        let mut second = world.until(step, &target, async |runner| run_alone(runner, true).await).await;
        first.wake().await.unwrap();
        let changes = target.data().changes;
        let late = second.wake().await;
        assert_eq!(target.data().changes, changes, "step {step}: {late:?}");
        assert_restored(&world, &target, step);
        if second.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn a_worker_reports_no_mismatch_in_a_keyspace_that_another_has_opened_to_clients() {
    let base = backed_up(&["a"]).await;
    for step in 0.. {
        let world = fork(&base);
        let target = new_target().await;
        let mut stopped = world.until(step, &target, async |runner| run_worker(runner, 1).await).await;
        if stopped.has_ended {
            break;
        }
        // The other worker attaches the keyspace, but cannot end the job.
        target.data().refuses_settings = true;
        let other = run_worker(world.runner(&target).await, 0).await;
        target.data().refuses_settings = false;
        put(&target, "z");

        let late = stopped.wake().await;
        assert!(late.is_ok(), "step {step}: {other:?}, {late:?}");
        assert_restored(&world, &target, step);
        assert_eq!(keys(&target).len(), 2, "step {step}");
    }
}
