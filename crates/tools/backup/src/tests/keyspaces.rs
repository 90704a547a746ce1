use std::collections::BTreeMap;

use super::*;

fn keyspace(name: &str, prefix: &'static str) -> Keyspace {
    Keyspace { name: name.to_owned(), prefix: prefix.into(), ..Keyspace::default() }
}

async fn create(cluster: &Model, keyspace: Keyspace, key: &str) {
    cluster.set_up_keyspace(&keyspace).await.unwrap();
    cluster.named(&keyspace.name).write(key, Some(&keyspace.name), None);
}

/// Seven keys, in one keyspace of each kind.
async fn world() -> World {
    let world = World::default();
    for key in ["f/", "k", "new/k"] {
        world.source.write(key, Some("default"), None);
    }
    create(&world.source, keyspace("plain", ""), "k").await;
    create(&world.source, keyspace("forwarded", "f/"), "k").await;
    create(&world.source, Keyspace { alias: true, ..keyspace("alias", "a/") }, "k").await;
    create(&world.source, Keyspace { refuse: true, ..keyspace("refused", "r/") }, "z").await;
    world
}

/// The definition and the rows of every keyspace.
fn contents(cluster: &Model) -> BTreeMap<String, Vec<Row>> {
    let named = cluster.data().keyspaces.named.clone();
    let named = named.into_iter().map(|Keyspace { name, prefix, alias, refuse, .. }| {
        (format!("{name} {prefix:?} {alias} {refuse}"), cluster.named(&name).rows())
    });
    named.chain([(String::new(), cluster.rows())]).collect()
}

async fn restore(world: &World, options: RestoreOptions) -> (Model, Restored) {
    let target = Model::starting_at(LATER_MS);
    let restored = world.runner(&target).await.restore(&options).await.unwrap();
    (target, restored)
}

#[tokio::test]
async fn a_plain_backup_has_every_key_once_and_its_restore_resumes_from_any_step() {
    let world = world().await;
    world.backup(full()).await;
    assert_eq!(world.catalog().await.usable(None).unwrap().summary.unwrap().rows, 7);
    for step in 0.. {
        let world = World { source: world.source.clone(), store: Arc::new(world.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        let stopped = world.until(step, &target, async |runner| runner.restore(&RestoreOptions::default()).await).await;
        let resume = world.catalog().await.open_restores().next().is_some();
        if resume || target.rows().is_empty() {
            let options = RestoreOptions { resume, ..RestoreOptions::default() };
            assert_eq!(world.runner(&target).await.restore(&options).await.unwrap().rows, 7);
        }
        assert_eq!(contents(&target), contents(&world.source), "step {step}");
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn a_chain_follows_new_and_dropped_keyspaces_and_a_reused_name_inherits_nothing() {
    let world = world().await;
    let first = world.backup(full()).await;
    let before = contents(&world.source);
    let between = world.source.named("forwarded").write("k", None, None);
    create(&world.source, keyspace("new", "new/"), "l").await;
    for name in ["plain", "alias", "refused"] {
        world.source.drop_keyspace(name);
    }
    create(&world.source, keyspace("plain", ""), "other").await;
    world.backup(incremental()).await;

    let at = |at| RestoreOptions { at, ..RestoreOptions::default() };
    assert_eq!(contents(&restore(&world, at(None)).await.0), contents(&world.source));
    assert_eq!(contents(&restore(&world, at(Some(first.at))).await.0), before);
    let warnings = restore(&world, at(Some(between))).await.1.warnings;
    assert!(warnings.len() == 3 && warnings[0].starts_with("keyspace plain was dropped"), "{warnings:?}");
    let (target, restored) = restore(&world, only("refused")).await;
    assert_eq!((restored.job.backup, target.named("refused").rows().len(), target.rows().len()), (first.id, 1, 0));
}

#[tokio::test]
async fn keys_that_leave_without_a_write_end_a_chain() {
    let world = world().await;
    let one = |options| CreateOptions { keyspace: Some("forwarded".to_owned()), ..options };
    world.backup(full()).await;
    world.backup(one(full())).await;
    create(&world.source, Keyspace { refuse: true, ..keyspace("forwarded", "f/") }, "l").await;
    let runner = world.runner(&world.source).await;
    assert_fails(runner.create(&incremental()).await, "which keys `default` shows");
    let own = world.backup(one(incremental())).await;
    assert_eq!(restore(&world, of(&own)).await.0.named("forwarded").rows(), world.source.named("forwarded").rows());

    world.source.drop_keyspace("forwarded");
    assert_fails(runner.create(&one(full())).await, "there is no keyspace forwarded");
    create(&world.source, keyspace("forwarded", ""), "m").await;
    assert_fails(runner.create(&one(incremental())).await, "keyspace forwarded was dropped");
    assert_eq!(world.source.data().holds.len(), 2, "one for each series, and none for a refusal");
    assert!(world.prune(Retention::Last(2)).await.retired.is_empty());
}

#[tokio::test]
async fn a_backup_that_overlaps_a_change_of_the_keyspaces_is_whole_or_fails() {
    for step in 0.. {
        let world = world().await;
        let mut stopped = world.until(step, &world.source, async |runner| runner.create(&full()).await).await;
        world.source.set_up_keyspace(&Keyspace { refuse: true, ..keyspace("forwarded", "f/") }).await.unwrap();
        match stopped.wake().await {
            Ok(created) => assert_eq!(created.backup.summary.unwrap().rows, 7, "step {step}"),
            failed => assert_fails(failed, "cannot be completed"),
        }
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn one_keyspace_restores_beside_its_original_but_over_nothing() {
    let world = world().await;
    world.backup(full()).await;
    let runner = world.runner(&world.source).await;
    assert_fails(runner.restore(&only("forwarded")).await, "of keyspace forwarded is not empty");
    assert_fails(runner.restore(&only("typo")).await, "has no keyspace typo");
    runner.restore(&RestoreOptions { to_keyspace: Some("copy".to_owned()), ..only("forwarded") }).await.unwrap();
    assert_eq!(world.source.named("copy").rows(), world.source.named("forwarded").rows());

    let target = Model::starting_at(LATER_MS);
    target.write("r/x", Some("in the way"), None);
    target.set_up_keyspace(&keyspace("other", "f")).await.unwrap();
    let runner = world.runner(&target).await;
    let before = contents(&target);
    assert_fails(runner.restore(&only("refused")).await, "it has the key r/x");
    assert_fails(runner.restore(&RestoreOptions::default()).await, "the cluster has other with the prefix");
    assert_eq!(contents(&target), before);
}

#[tokio::test]
async fn a_backup_resumes_after_a_forwarded_key_that_is_too_long_for_a_bound() {
    let world = World::default();
    for letter in ["a", "b", "c", "d", "e"] {
        create(&world.source, keyspace("app", "app/"), &letter.repeat(model::MAX_BOUND_BYTES - 1)).await;
    }
    let (runner, steps) = world.process(&world.source, Access::Create).await;
    let runner = runner.parallel(Some(1));
    *steps.space.lock() = Some(2);
    assert_fails(runner.create(&full()).await, "No space");
    *steps.space.lock() = None;
    let backup = runner.resume(&runner.progress().status().job.unwrap(), HOUR).await.unwrap().backup;
    assert_eq!(backup.summary.unwrap().rows, 5);
    world.assert_restorable(&backup.job).await;
}

#[tokio::test]
async fn a_new_chain_does_not_start_at_a_snapshot_that_has_lost_a_keyspace() {
    let world = world().await;
    let schedule = Schedule::new(Interval::all(), HOUR, 2 * HOUR);
    world.backup(full()).await;
    world.source.data().now_ms += 7_200_000;
    let at = Some(world.backup(incremental()).await.at);
    let runner = world.runner(&world.source).await;
    assert_eq!(runner.due(&schedule).await.unwrap(), Due::Create(CreateOptions { at, ..schedule.full() }));
    world.source.drop_keyspace("plain");
    assert_eq!(runner.due(&schedule).await.unwrap(), Due::Create(schedule.full()));
}

#[tokio::test]
async fn a_restore_in_place_creates_missing_keyspaces_and_keeps_the_forwarding_of_the_others() {
    let world = world().await;
    world.backup(full()).await;
    world.source.set_up_keyspace(&Keyspace { refuse: true, ..keyspace("forwarded", "f/") }).await.unwrap();
    let expected = contents(&world.source);
    world.source.drop_keyspace("plain");
    world.source.named("forwarded").delete_all();
    let before = contents(&world.source);
    let runner = world.runner(&world.source).await.existing(Some(Existing::Keep));
    assert_fails(runner.restore(&only("default")).await, "refuses the prefix");
    assert_eq!(world.catalog().await.open_restores().count(), 0);
    assert_eq!(runner.preview_restore(&RestoreOptions::default()).await.unwrap().rows, 2);
    assert_eq!(contents(&world.source), before);
    assert_eq!(runner.restore(&RestoreOptions::default()).await.unwrap().rows, 2);
    assert_eq!(contents(&world.source), expected);
}
