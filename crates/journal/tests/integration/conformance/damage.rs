//! Damage is an error that names the object, and a failed tick changes nothing.

use super::*;

#[track_caller]
fn assert_damaged<T: std::fmt::Debug>(result: Result<T, Error>, suffix: impl AsRef<str>) {
    std::assert_matches!(&result, Err(Error::Damaged { object, .. }) if object.ends_with(suffix.as_ref()));
}

pub async fn a_damaged_segment_fails_ticks_until_it_is_restored(site: Site) {
    let (writer, _) = site.open().await;
    let (reader, _) = site.open().await;
    for delta in [1, 10, 100] {
        add(&writer, delta).await;
    }
    let paths = site.segments().await;
    let synced_at = reader.snapshot().synced_at();
    let intact = site.get(&paths[1]).await;
    for bad in [&intact.replace(":10}", ":11}"), &intact[..50], "", &site.get(&paths[0]).await] {
        site.put(&paths[1], bad).await;
        assert_damaged(reader.compact().await, &paths[1]);
    }
    site.delete(&paths[1]).await;
    assert_damaged(reader.flush().await, "0002");
    assert_eq!((COUNT.get(&reader.snapshot()), reader.snapshot().synced_at()), (0, synced_at));
    site.put(&paths[1], &intact).await;
    assert_eq!(flushed(&reader).await, 111);

    site.delete(&paths[2]).await;
    assert_damaged(reader.flush().await, "0003");
    assert_damaged(writer.flush().await, "0003");
}

pub async fn a_damaged_older_or_vanished_rollup_is_never_replaced(site: Site) {
    let (journal, _) = site.open().await;
    let path = site.path("/rollup");
    let older = site.get(&path).await;
    add(&journal, 10).await;
    journal.compact().await.unwrap();
    journal.flush().await.unwrap();
    let intact = site.get(&path).await;
    for bad in [&intact.replace(":10}", ":11}"), "null", &older] {
        site.put(&path, bad).await;
        assert_damaged(journal.compact().await, &path);
    }
    site.delete(&path).await;
    assert_damaged(journal.flush().await, &path);
    add(&journal, 1).await;
    assert_damaged(Journal::open(site.store.clone(), &site.namespace, manual()).await, &path);
    site.put(&path, &intact).await;
    assert_eq!(flushed(&journal).await, 11);
}

pub async fn a_listed_segment_that_is_never_found_ends_the_tick(site: Site) {
    let (reader, tap) = site.open().await;
    add(&site.open().await.0, 1).await;
    (0..2).for_each(|_| tap.once(Get, "/seg/", NotFound));
    assert_damaged(reader.flush().await, &site.segments().await[0]);
}

pub async fn a_stray_object_is_an_error_unless_it_is_hidden(site: Site) {
    add(&site.open().await.0, 1).await;
    site.put(&site.path("/seg/.DS_Store"), "x").await;
    assert_eq!(site.count().await, 1);
    site.put(&site.path("/seg/notes"), "x").await;
    std::assert_matches!(site.read().await, Err(Error::Unsupported { object, .. }) if object.ends_with("/seg/notes"));
}
