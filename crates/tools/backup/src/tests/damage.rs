use object_store::ObjectStoreExt;

use super::*;
use crate::format::part;

/// Hazard H63.
#[tokio::test]
async fn verify_and_restore_name_a_flipped_truncated_swapped_or_missing_file() {
    let (base, first) = World::changed().await;
    let second = base.backup(incremental()).await;
    let repository = base.repository().await;
    assert_eq!(repository.verify(None, &Progress::default()).await.unwrap().damage, []);
    let mut paths = Vec::new();
    for id in [&first.id, &second.id] {
        paths.extend(repository.files(id).await.unwrap().into_keys());
    }
    assert_eq!(paths.len(), 8);
    for (path, other) in paths.iter().zip(paths.iter().rev()) {
        let file = repository.get(path, None).await.unwrap();
        let flipped = |at: usize| Some([&file[..at], &[file[at] ^ 1], &file[at + 1..]].concat().into());
        let last = file.len() - 1;
        let swapped = repository.get(other, None).await.ok();
        for damaged in [flipped(60), flipped(last), Some(file.slice(..last)), swapped, None] {
            let world = World { source: base.source.clone(), store: Arc::new(base.store.fork()) };
            match damaged.clone() {
                Some(bytes) => drop(world.store.put(path, bytes.into()).await.unwrap()),
                None => world.store.delete(path).await.unwrap(),
            }
            let (runner, steps) = world.process(&Model::starting_at(LATER_MS), Access::Write).await;
            let found = runner.repository.verify(None, &Progress::default()).await.unwrap().damage;
            assert_eq!(found.iter().map(|damage| &damage.file[..]).collect::<Vec<_>>(), [path.as_ref()]);
            assert_fails(runner.restore(&of(&second)).await, &format!("{path} is damaged"));
            if damaged.is_none_or(|bytes| bytes.len() != file.len()) {
                assert_eq!((steps.commits(), world.catalog().await.open_restores().count()), (0, 0));
            }
        }
    }
}

#[tokio::test]
async fn a_resumed_backup_does_not_adopt_a_damaged_part() {
    let (world, _) = World::changed().await;
    let (runner, steps) = world.process(&world.source, Access::Write).await;
    *steps.space.lock() = Some(4);
    runner.create(&full()).await.unwrap_err();
    let id = runner.progress().status().job.unwrap();
    let path = part::path(&id, 0, 0);
    let mut file = runner.repository.get(&path, None).await.unwrap().to_vec();
    *file.last_mut().unwrap() ^= 1;
    world.store.put(&path, file.into()).await.unwrap();
    assert_fails(world.runner(&world.source).await.resume(&id, HOUR).await, &format!("{path} is damaged"));
    assert_eq!(world.catalog().await.state(&id), Some(State::Unfinished));
}

#[tokio::test]
async fn a_backup_that_lacks_a_part_is_not_extended_and_replaces_no_older_one() {
    let (world, first) = World::changed().await;
    let path = part::path(&world.backup(full()).await.id, 0, 0);
    world.store.delete(&path).await.unwrap();
    let runner = world.runner(&world.source).await;
    assert_fails(runner.create(&incremental()).await, &format!("{path} is damaged"));
    assert_fails(runner.repository.prune(&Retention::Last(1), None).await, &format!("{path} is damaged"));
    world.assert_restorable(&first).await;
}

#[tokio::test]
async fn the_catalog_shows_verified_damage_until_the_file_is_replaced_or_pruned() {
    let (world, first) = World::changed().await;
    let second = world.backup(incremental()).await;
    let runner = world.runner(&world.source).await;
    let path = part::path(&first.id, 0, 0);
    let repository = &runner.repository;
    let file = repository.get(&path, None).await.unwrap();
    for is_damaged in [true, false, true] {
        let content = if is_damaged { vec![0; file.len()].into() } else { file.clone() };
        world.store.put(&path, content.into()).await.unwrap();
        for is_recorded in [false, true] {
            let verified = repository.verify(None, &Progress::default()).await.unwrap();
            assert_eq!(verified.is_recorded, is_recorded);
            repository.record_verified(&verified).await.unwrap();
        }
        assert_eq!(world.catalog().await.damage(&second.id).len(), usize::from(is_damaged));
    }
    assert_fails(runner.create(&incremental()).await, &format!("{path} is damaged"));
    world.backup(full()).await;
    repository.prune(&Retention::Last(1), None).await.unwrap();
    assert_eq!(world.catalog().await.damage, []);
}
