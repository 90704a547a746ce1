use super::*;
use crate::format::fact::Fact;

#[tokio::test]
async fn retention_is_per_series_and_keeps_the_files_of_ancestors() {
    let (world, first) = World::changed().await;
    let other = world.backup(CreateOptions { range: range("a", "b"), ..full() }).await;
    let second = world.backup(incremental()).await;
    let third = world.backup(full()).await;
    let (reader, steps) = world.process(&world.source, Access::Read).await;
    assert_eq!(reader.repository.prune(&Retention::Last(1), Some(&other)).await.unwrap(), Pruned::default());
    assert_fails(reader.repository.prune(&Retention::Abandon(third.id.clone()), None).await, "is complete");

    let pruned = world.prune(Retention::Last(2)).await;
    assert_eq!((pruned.kept, pruned.deleted), (vec![(first.id.clone(), second.id.clone())], vec![]));
    world.assert_restorable(&second).await;
    assert_fails(world.restored(of(&first)).await, "is retired");

    let after = |ms| Retention::For { age: HOUR, now_unix_ms: second.at.physical().unix_ms() + ms };
    assert_eq!(world.prune(after(3_600_000)).await.retired, []);
    let dry_run = reader.repository.prune(&after(9_000_000), None).await.unwrap();
    assert!(steps.written.lock().is_empty() && dry_run.bytes > 0);
    assert_eq!(world.prune(after(9_000_000)).await, dry_run);
    assert_eq!(reader.repository.stored().await.unwrap(), [other.id, third.id].into());
}

#[tokio::test]
async fn a_backup_whose_parent_is_pruned_at_any_step_is_restorable_or_refused() {
    let mut refused = 0;
    for step in 0.. {
        let (world, _) = World::changed().await;
        let mut stopped = world.until(step, &world.source, async |runner| runner.create(&incremental()).await).await;
        world.backup(full()).await;
        world.prune(Retention::Last(1)).await;
        let result = stopped.wake().await;
        refused += usize::from(result.is_err_and(|error| error.to_string().contains("its parent")));
        for backup in world.catalog().await.complete() {
            world.assert_restorable(&backup.job).await;
        }
        if stopped.has_ended {
            break;
        }
    }
    assert!(refused > 0);
}

#[tokio::test]
async fn a_backup_that_is_abandoned_at_any_step_fails_and_leaves_nothing() {
    // The first eight steps end with the record of the job.
    for step in 8.. {
        let (world, first) = World::changed().await;
        let mut stopped = world.until(step, &world.source, async |runner| runner.create(&full()).await).await;
        let Backup { job, state, .. } = world.catalog().await.backups().next_back().unwrap().clone();
        if state == State::Complete {
            assert!(step > 15);
            break;
        }
        world.prune(Retention::Abandon(job.id.clone())).await;
        assert_fails(stopped.wake().await, "was abandoned");
        world.prune(Retention::Abandon(job.id)).await;
        assert_eq!(world.source.data().holds, [(first.id.hold(), first.at)].into());
        assert_eq!(world.repository().await.stored().await.unwrap(), [first.id].into());
    }
}

/// A prune that retires nothing itself stops, a restore starts and stops, and a second prune retires its backup.
///
/// Hazard H62.
#[tokio::test]
async fn a_restore_between_two_prunes_succeeds_or_is_refused_before_it_writes() {
    let (base, _) = World::changed().await;
    let backup = base.backup(incremental()).await;
    let newest = base.backup(full()).await;
    let mut outcomes = [0, 0];
    for (idle_step, restore_step, prune_step) in
        (0..4).flat_map(|idle| (4..8).flat_map(move |restore| (1..7).map(move |prune| (idle, restore, prune))))
    {
        let world = World { source: base.source.clone(), store: Arc::new(base.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        let prune = |keep| async move |runner: Runner| runner.repository.prune(&Retention::Last(keep), None).await;
        let mut idle = world.until(idle_step, &target, prune(9)).await;
        let mut restore = world.until(restore_step, &target, async |runner| runner.restore(&of(&backup)).await).await;
        let mut retiring = world.until(prune_step, &target, prune(1)).await;
        idle.steps.missed.lock().clone_from(&restore.steps.written.lock());
        idle.wake().await.unwrap();
        let result = restore.wake().await;
        outcomes[usize::from(result.is_ok())] += 1;
        if result.is_ok() {
            assert_eq!(target.rows(), world.source.rows_at(backup.at));
        } else {
            assert_fails(result, "is retired");
            assert_eq!(target.rows(), []);
        }
        retiring.wake().await.unwrap();
        let last = world.repository().await;
        last.prune(&Retention::Last(1), None).await.unwrap();
        assert_eq!(last.stored().await.unwrap(), [newest.id.clone()].into());
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}

#[tokio::test]
async fn an_unfinished_restore_protects_its_backup_until_it_is_abandoned() {
    let (world, first) = World::changed().await;
    let target = Model::starting_at(LATER_MS);
    world.backup(full()).await;
    world.until(8, &target, async |runner| runner.restore(&of(&first)).await).await;
    let (kept, restore) = world.prune(Retention::Last(1)).await.kept.remove(0);
    assert_eq!(world.prune(Retention::Abandon(restore)).await.deleted, [kept]);
}

#[tokio::test]
async fn a_deleted_backup_leaves_only_its_retirement_until_a_thousand_follow() {
    let (world, first) = World::changed().await;
    let repository = world.repository().await;
    let of_first = repository.facts().await.unwrap();
    world.backup(full()).await;
    let prune = async || {
        repository.prune(&Retention::Last(1), None).await.unwrap();
        repository.facts().await.unwrap()
    };
    assert_eq!(prune().await.len(), 2 + 1);
    // A repeated PUT can order the additions after their removal.
    repository.record(&of_first).await.unwrap();
    assert_fails(world.restored(of(&first)).await, "is retired");
    assert_eq!(prune().await.len(), 2 + 1);

    let later: Vec<_> = (0..1_000).map(|n| Fact::Retired(Id::new(ts(LATER_MS), n))).collect();
    repository.record(&later).await.unwrap();
    let facts = prune().await;
    assert!(facts.len() == 2 + 1_000 && !facts.contains(&Fact::Retired(first.id)));
}

#[tokio::test]
async fn the_next_backup_releases_the_hold_of_one_that_was_abandoned_and_deleted() {
    let world = World::default();
    let (runner, steps) = world.process(&world.source, Access::Create).await;
    *steps.space.lock() = Some(1);
    assert_fails(runner.create(&full()).await, "No space");
    world.prune(Retention::Abandon(runner.progress().status().job.unwrap())).await;
    let next = world.backup(full()).await;
    assert_eq!(world.source.data().holds, [(next.id.hold(), next.at)].into());
}
