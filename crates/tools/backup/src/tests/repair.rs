use futures::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};

use super::*;
use crate::format::manifest::Manifest;
use crate::format::part;

pub async fn lose_catalog(world: &World) {
    for file in world.store.list(Some(&"catalog".into())).try_collect::<Vec<_>>().await.unwrap() {
        world.store.delete(&file.location).await.unwrap();
    }
}

async fn repair(world: &World) -> Repaired {
    world.process(&world.source, Access::Repair).await.0.repository.repair().await.unwrap()
}

#[tokio::test]
async fn a_repair_rebuilds_the_catalog_and_the_chain_continues() {
    let (world, first) = World::changed().await;
    let second = world.backup(incremental()).await;
    let before = world.catalog().await;
    lose_catalog(&world).await;
    assert_eq!(world.repository().await.unlisted().await.unwrap(), [first.clone(), second.clone()]);
    assert_eq!(repair(&world).await.added, [first.id, second.id]);
    assert_eq!(world.repository().await.unlisted().await.unwrap(), []);
    assert!(world.catalog().await.backups().eq(before.backups()));
    world.assert_restorable(&world.backup(incremental()).await).await;
    world.prune(Retention::Last(1)).await;
    assert_eq!(repair(&world).await.added, []);
    assert_eq!(world.catalog().await.complete().count(), 1);
}

#[tokio::test]
async fn a_repair_skips_a_chain_without_its_manifest_and_records_a_missing_part() {
    let (world, first) = World::changed().await;
    let orphan = world.backup(incremental()).await;
    let partial = world.backup(full()).await;
    world.store.delete(&Manifest::path(&first.id)).await.unwrap();
    world.store.delete(&part::path(&partial.id, 0, 0)).await.unwrap();
    lose_catalog(&world).await;
    let newest = world.backup(full()).await;
    let repaired = repair(&world).await;
    assert_eq!(Vec::from_iter(repaired.skipped.into_iter().map(|(id, _)| id)), [first.id, orphan.id]);
    let catalog = world.catalog().await;
    let damage = catalog.complete().map(|backup| (backup.job.id.clone(), catalog.damage(&backup.job.id).len()));
    assert_eq!(damage.collect::<Vec<_>>(), [(newest.id, 0), (partial.id, 1)]);
}
