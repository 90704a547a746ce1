use drover_etcdtypes::pb::KeyValue;
use drover_etcdtypes::row::{CLOCK_KEY, Envelope, Lease, lease_key, user_key};

use super::*;
use crate::format::served::Served;

pub(super) fn keyspace_of(protocol: &str) -> Keyspace {
    let served = Served { protocol: protocol.to_owned(), attached: true, history_ms: 7, ..Served::default() };
    Keyspace { name: protocol.to_owned(), served: Some(served), ..Keyspace::default() }
}

fn etcd() -> Keyspace {
    keyspace_of("etcd")
}

pub(super) fn served(cluster: &Model) -> Served {
    cluster.data().keyspaces.get("etcd").unwrap().served.clone().unwrap()
}

/// Creates the keyspace, or starts its revisions again.
pub(super) async fn serve(cluster: &Model, last_revision: i64) {
    for change in [ServedChange::BeginImport, ServedChange::EndImport { last_revision }] {
        cluster.change_served(&etcd(), change).await.unwrap();
    }
}

/// Writes a key as the port does.
pub(super) fn put(cluster: &Model, key: &'static str) -> Timestamp {
    let old = keys(cluster).into_iter().find(|kv| kv.key == key).unwrap_or_default();
    let new = KeyValue { mod_revision: 0, version: old.version + 1, lease: 9, ..old };
    cluster.named("etcd").put(key.into(), Envelope::of(&new).encode())
}

/// What the port's clients see.
pub(super) fn keys(cluster: &Model) -> Vec<KeyValue> {
    let revisions = served(cluster).revisions.unwrap();
    let rows = cluster.named("etcd").versions().into_iter().filter(|row| user_key(&row.key).is_some());
    let decode = |row: Row| {
        Envelope::decode(row.value.unwrap()).unwrap().into_key_value(row.key, revisions.revision(row.commit_ts))
    };
    rows.map(decode).collect()
}

async fn world() -> World {
    let world = World::default();
    world.source.write("k", Some("default"), None);
    serve(&world.source, 0).await;
    for key in ["a", "b", "b", "x"] {
        put(&world.source, key);
    }
    world.source.named("etcd").put(lease_key(9), Lease::open(60).encode());
    world.source.named("etcd").put(CLOCK_KEY.into(), "clock".into());
    world
}

#[tokio::test]
async fn a_served_keyspace_opens_only_whole_and_a_resume_from_any_step_keeps_later_writes() {
    let world = world().await;
    world.backup(full()).await;
    for step in 0.. {
        let world = World { source: world.source.clone(), store: Arc::new(world.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        serve(&target, 0).await;
        let mut stopped =
            world.until(step, &target, async |runner| runner.restore(&RestoreOptions::default()).await).await;
        let is_open = served(&target).attached && !keys(&target).is_empty();
        if is_open {
            put(&target, "z");
        }
        let resume = world.catalog().await.open_restores().next().is_some();
        if resume || !is_open {
            world.runner(&target).await.restore(&RestoreOptions { resume, ..Default::default() }).await.unwrap();
        }
        put(&target, "z");
        let restored = served(&target);
        let found = keys(&target);
        assert_eq!((&found[..3], found[3].version), (&keys(&world.source)[..], 1 + i64::from(is_open)), "step {step}");
        assert!(restored.attached);
        assert!(restored.revisions.unwrap().base > served(&world.source).revisions.unwrap().revision(ts(LATER_MS)));
        let rows = target.named("etcd").rows();
        assert_eq!((rows.len(), &rows[0].key), (5, &lease_key(9)), "the lease, but not the clock");

        // Whether the first run fails or not, it changes nothing.
        let _ = stopped.wake().await;
        assert_eq!((served(&target), keys(&target)), (restored, found), "step {step}");
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn a_resume_does_not_take_a_recreated_keyspace_for_a_restored_one() {
    let world = world().await;
    world.backup(full()).await;
    let target = Model::starting_at(LATER_MS);
    serve(&target, served(&world.source).revisions.unwrap().revision(ts(LATER_MS))).await;
    for step in 0.. {
        world.until(step, &target, async |runner| runner.restore(&only("etcd")).await).await;
        if world.catalog().await.open_restores().next().is_some() {
            break;
        }
    }
    put(&target, "z");
    assert_fails(
        world.runner(&target).await.restore(&RestoreOptions { resume: true, ..only("etcd") }).await,
        "is not empty",
    );
}

#[tokio::test]
async fn a_chain_across_an_import_restores_each_time_by_its_own_mapping_or_not_at_all() {
    const IMPORTED: i64 = 1 << 50;
    let world = world().await;
    let source = &world.source;
    world.backup(full()).await;
    let early = (put(source, "a"), keys(source));
    put(source, "a");
    source.change_served(&etcd(), ServedChange::Detach).await.unwrap();
    world.backup(incremental()).await;
    source.named("etcd").delete_all();
    source.change_served(&etcd(), ServedChange::BeginImport).await.unwrap();
    let importing = world.backup(incremental()).await.at;
    let imported = KeyValue { create_revision: 5, mod_revision: IMPORTED, version: 3, ..KeyValue::default() };
    let before_attach = source.named("etcd").put("i".into(), Envelope::of(&imported).encode());
    serve(source, IMPORTED).await;
    let late = (put(source, "n"), keys(source));
    world.backup(incremental()).await;

    for (at, expected) in [early, late] {
        let target = Model::starting_at(LATER_MS);
        world.runner(&target).await.restore(&RestoreOptions { at: Some(at), ..only("etcd") }).await.unwrap();
        assert_eq!((keys(&target), served(&target).history_ms), (expected, 7));
        assert!(served(&target).revisions.unwrap().base > IMPORTED);
    }
    for at in [importing, before_attach].map(Some) {
        let runner = world.runner(&Model::starting_at(LATER_MS)).await;
        assert_fails(runner.restore(&RestoreOptions { at, ..only("etcd") }).await, "not yet open at that time");
        let restored = runner.restore(&RestoreOptions { at, ..RestoreOptions::default() }).await.unwrap();
        assert!(restored.rows == 1 && restored.warnings[0].contains("keyspace etcd"), "{restored:?}");
    }
}

#[tokio::test]
async fn parts_of_a_served_keyspace_and_mixed_protocols_are_refused() {
    let world = world().await;
    world.backup(full()).await;
    let runner = world.runner(&world.source).await;
    let to = |name: &str| RestoreOptions { to_keyspace: Some(name.into()), ..only("etcd") };
    for (options, why) in [
        (only("etcd"), "keyspace detach etcd"),
        (RestoreOptions { range: Some(range("a", "c")), ..to("copy") }, "a part of it cannot be restored"),
        (to("default"), "keyspace default is for native clients"),
        (RestoreOptions { keyspace: Some("default".into()), ..to("etcd") }, "keyspace etcd is for etcd clients"),
    ] {
        assert_fails(runner.restore(&options).await, why);
    }
    let part = CreateOptions { keyspace: Some("etcd".into()), range: range("a", "c"), ..full() };
    assert_fails(runner.create(&part).await, "a part of it could not be restored");
    assert!(served(&world.source).attached && world.catalog().await.open_restores().next().is_none());
}

#[tokio::test]
async fn a_worker_that_stops_at_any_step_leaves_a_served_keyspace_to_the_next_one() {
    let world = world().await;
    world.backup(full()).await;
    for step in (0..).step_by(3) {
        let world = World { source: world.source.clone(), store: Arc::new(world.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        serve(&target, 0).await;
        let mut stopped = world.until(step, &target, async |runner| shared::restore(runner, 0).await).await;
        shared::restore(world.runner(&target).await, 1).await.unwrap();
        assert_eq!(keys(&target), keys(&world.source), "step {step}");
        put(&target, "a");
        let restored = served(&target);
        let found = keys(&target);
        assert!(restored.attached);

        stopped.wake().await.unwrap();
        assert_eq!((served(&target), keys(&target)), (restored, found), "step {step}");
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn a_worker_leaves_an_opened_keyspace_attached_although_it_has_only_a_lease() {
    let world = World::default();
    serve(&world.source, 0).await;
    world.source.named("etcd").put(lease_key(9), Lease::open(60).encode());
    world.backup(full()).await;
    for step in 0.. {
        let world = World { source: world.source.clone(), store: Arc::new(world.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        serve(&target, 0).await;
        let stopped = world.until(step, &target, async |runner| shared::restore(runner, 0).await).await;
        shared::restore(world.runner(&target).await, 1).await.unwrap();
        assert!(served(&target).attached, "step {step}");
        assert_eq!(target.named("etcd").rows().len(), 1, "step {step}");
        if stopped.has_ended {
            break;
        }
    }
}
