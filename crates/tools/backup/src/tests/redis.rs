use super::served::keyspace_of;
use super::*;

/// Creates the keyspace, as a port does.
async fn serve(cluster: &Model) {
    cluster.change_served(&keyspace_of("redis"), ServedChange::Attach).await.unwrap();
}

fn is_attached(cluster: &Model) -> bool {
    cluster.data().keyspaces.get("redis").unwrap().served.as_ref().unwrap().attached
}

fn keys(cluster: &Model) -> Vec<bytes::Bytes> {
    cluster.named("redis").rows().into_iter().map(|row| row.key).collect()
}

async fn world() -> World {
    let world = World::default();
    serve(&world.source).await;
    for key in ["\0\0cursor", "\0\0message", "\0\0r", "\0\0script", "\0\0w", "a", "b", "c"] {
        world.source.named("redis").put(key.into(), "v".into());
    }
    world.backup(full()).await;
    world
}

#[tokio::test]
async fn a_database_opens_only_whole_and_a_resume_from_any_step_keeps_later_writes() {
    const RESTORED: [&str; 5] = ["\0\0r", "\0\0script", "a", "b", "c"];
    let world = world().await;
    for step in 0.. {
        let world = World { source: world.source.clone(), store: Arc::new(world.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        serve(&target).await;
        // A node's lease, the epoch of its timers, a script that a waiting worker has loaded, and an old mark.
        for key in ["\0\0owner", "\0\0r", "\0\0script", "\0\0y"] {
            target.named("redis").put(key.into(), "own".into());
        }
        let own = target.named("redis").rows();
        let mut stopped = world.until(step, &target, async |runner| runner.restore(&only("redis")).await).await;
        let is_open = is_attached(&target) && target.named("redis").rows() != own;
        if is_open {
            assert_eq!(keys(&target), RESTORED, "step {step}");
            target.named("redis").write("c", None, None);
        }
        let resume = world.catalog().await.open_restores().next().is_some();
        if resume || !is_open {
            world.runner(&target).await.restore(&RestoreOptions { resume, ..only("redis") }).await.unwrap();
        }
        // Whether the first run fails or not, it changes nothing.
        let _ = stopped.wake().await;
        assert_eq!(keys(&target), RESTORED[..5 - usize::from(is_open)], "step {step}");
        assert!(is_attached(&target), "step {step}");
        if stopped.has_ended {
            break;
        }
    }
}

#[tokio::test]
async fn only_a_clients_data_keeps_a_restore_out_of_a_served_keyspace() {
    for (protocol, key, is_data) in
        [("redis", "\0\0b", false), ("redis", "k", true), ("s3", "\0\0d", false), ("s3", "\0\0b", true)]
    {
        let world = World::default();
        let target = Model::starting_at(LATER_MS);
        for (cluster, key) in [(&world.source, "a"), (&target, key)] {
            cluster.change_served(&keyspace_of(protocol), ServedChange::Attach).await.unwrap();
            cluster.named(protocol).put(key.into(), "v".into());
        }
        world.backup(full()).await;
        let restored = world.runner(&target).await.restore(&RestoreOptions::default()).await;
        let keys = Vec::from_iter(target.named(protocol).rows().into_iter().map(|row| row.key));
        assert_eq!(keys, if is_data { vec![key] } else { vec!["\0\0r", "a"] }, "{restored:?}");
        if is_data {
            assert_fails(restored, "is not empty");
        }
    }
}

#[tokio::test]
async fn a_resume_does_not_take_the_mark_of_an_earlier_restore_for_its_own() {
    let world = world().await;
    for step in 0.. {
        let world = World { source: world.source.clone(), store: Arc::new(world.store.fork()) };
        let target = Model::starting_at(LATER_MS);
        world.runner(&target).await.restore(&only("redis")).await.unwrap();
        let restored = keys(&target);
        for key in ["a", "b", "c"] {
            target.named("redis").write(key, None, None);
        }
        target.data().now_ms += 1_000;
        if world.until(step, &target, async |runner| runner.restore(&only("redis")).await).await.has_ended {
            return assert_eq!(keys(&target), restored);
        }
        if world.catalog().await.open_restores().next().is_some() {
            world.runner(&target).await.restore(&RestoreOptions { resume: true, ..only("redis") }).await.unwrap();
            assert_eq!(keys(&target), restored, "step {step}");
        }
    }
}

#[tokio::test]
async fn neither_a_part_of_a_database_nor_a_time_within_its_restore_is_restored() {
    let second = World { source: Model::starting_at(LATER_MS), ..World::default() };
    serve(&second.source).await;
    second.backup(full()).await;
    world().await.runner(&second.source).await.restore(&only("redis")).await.unwrap();
    let halfway = second.source.named("redis").versions().into_iter().find(|row| row.key == "a").unwrap().commit_ts;
    second.backup(incremental()).await;

    let runner = second.runner(&Model::starting_at(2 * LATER_MS)).await;
    assert_fails(
        runner.restore(&RestoreOptions { at: Some(halfway), ..only("redis") }).await,
        "not yet open at that time",
    );
    assert_fails(
        runner.restore(&RestoreOptions { range: Some(range("a", "c")), ..only("redis") }).await,
        "a part of it",
    );
    assert_eq!(runner.restore(&only("redis")).await.unwrap().rows, 4);
}

#[tokio::test]
async fn a_restore_in_place_never_touches_a_database() {
    let world = world().await;
    world.source.named("redis").write("b", None, None);
    let before = world.source.named("redis").versions();
    for existing in [Existing::Keep, Existing::Overwrite] {
        let runner = world.runner(&world.source).await.existing(Some(existing));
        assert_fails(runner.restore(&only("redis")).await, "serves redis");
        assert!(runner.restore(&RestoreOptions::default()).await.unwrap().warnings[0].contains("left out"));
        assert!(is_attached(&world.source) && world.source.named("redis").versions() == before);
    }
}

#[tokio::test]
async fn a_chain_through_an_upgrade_restores_into_an_older_cluster_only_up_to_the_last_backup_before() {
    let world = World::default();
    let [old, new] = ["0.7", "0.8"].map(|version| version.parse().ok());
    serve(&world.source).await;
    world.source.data().version = old;
    let before = world.backup(full()).await;
    world.source.data().version = new;
    let between = world.source.named("redis").write("a", Some("v"), None);
    world.backup(incremental()).await;
    for (version, at, is_refused) in [
        (old, None, true),
        (old, Some(between), true),
        (None, None, true),
        (old, Some(before.at), false),
        (new, None, false),
    ] {
        let target = Model::starting_at(LATER_MS);
        target.data().version = version;
        let restored = world.runner(&target).await.restore(&RestoreOptions { at, ..Default::default() }).await;
        assert_eq!(target.data().keyspaces.named.is_empty(), is_refused, "{restored:?}");
        if is_refused {
            assert_fails(restored, "need cluster version 0.8");
        }
    }
}
