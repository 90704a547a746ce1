use super::encryption::{key_pair, reader};
use super::*;

/// Takes a backup and later deletes all keys. Returns the backup and a timestamp just before the deletion.
async fn mistake() -> (World, BackupJob, Timestamp) {
    let (world, first) = World::changed().await;
    let before = world.source.now().await.unwrap();
    world.source.delete_all();
    (world, first, before)
}

fn at(at: Timestamp) -> RestoreOptions {
    RestoreOptions { at: Some(at), ..RestoreOptions::default() }
}

#[tokio::test]
async fn a_full_backup_closes_the_open_chain_and_a_prune_counts_the_two_as_one() {
    let (world, first, before) = mistake().await;
    let full = world.runner(&world.source).await.create_without_gap(&full(), drop).await.unwrap().backup.job;
    assert_eq!((&full.parent, world.source.data().holds.clone()), (&None, [(full.id.hold(), full.at)].into()));
    assert_eq!(world.prune(Retention::Last(2)).await, Pruned::default());
    assert_eq!(world.restored(at(before)).await.unwrap(), world.source.rows_at(before));
    world.assert_restorable(&first).await;
    assert_eq!(world.prune(Retention::Last(1)).await.deleted.len(), 2);
}

#[tokio::test]
async fn a_full_backup_with_new_recipients_starts_its_chain_where_the_old_one_ends() {
    let (world, _, before) = mistake().await;
    let (recipients, identities) = key_pair();
    let runner = world.runner(&world.source).await.encrypt_to(recipients);
    runner.create_without_gap(&full(), drop).await.unwrap();
    for (options, expected) in [(at(before), world.source.rows_at(before)), (RestoreOptions::default(), Vec::new())] {
        let target = Model::starting_at(LATER_MS);
        reader(&world, &target, &identities).await.restore(&options).await.unwrap();
        assert_eq!(target.rows(), expected);
    }
}

#[tokio::test]
async fn a_chain_that_cannot_be_closed_does_not_prevent_a_full_backup() {
    for cause in ["legacy", "collected", "expired"] {
        let (world, _) = World::changed().await;
        let notes = parking_lot::Mutex::new(String::new());
        let now = world.source.now().await.unwrap();
        match cause {
            "legacy" => world.source.data().keyspaces.legacy_changes += 1,
            "collected" => world.source.data().safe_point = now,
            _ => world.source.data().holds.clear(),
        }
        let runner = world.runner(&world.source).await;
        let created = runner.create_without_gap(&full(), |note| *notes.lock() += &note).await.unwrap();
        world.assert_restorable(&created.backup.job).await;
        assert_eq!(notes.lock().contains(cause), cause != "expired", "{notes:?}");
    }
}

#[tokio::test]
async fn a_backup_does_not_shorten_the_hold_that_it_replaces() {
    let (world, _) = World::changed().await;
    for (expires_ms, hours) in [(60_000, 1), (72 * 3_600_000, 71)] {
        world.source.data().holds_expire_at = ts(expires_ms);
        let mut options = incremental();
        world.runner(&world.source).await.inherit_hold(&mut options).await.unwrap();
        assert_eq!(options.hold.as_secs() / 3_600, hours);
    }
}
