use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::encryption::key_pair;
use super::*;

async fn runner(world: &World, span_bytes: usize) -> Runner {
    let mut runner = world.runner(&world.source).await;
    runner.span_bytes = span_bytes;
    runner
}

#[tokio::test]
async fn a_table_between_sparse_keys_is_divided_evenly() {
    let world = World::default();
    world.source.data().route_starts = Some(vec!["".into()]);
    let sparse = ('a'..='z').map(String::from);
    for key in sparse.chain((0..600).map(|n| format!("m/{n:05}"))) {
        world.source.put(key.into(), vec![0; 93].into());
    }
    let mut runner = runner(&world, 6_000).await;
    runner.sizes = Sizes { block_bytes: 1 << 20, part_bytes: 1 << 20 };
    let backup = runner.create(&full()).await.unwrap().backup;
    let mut rows = BTreeMap::<u32, u64>::new();
    for part in runner.repository.manifest(&backup).await.unwrap().parts {
        *rows.entry(part.span).or_default() += part.rows;
    }
    assert!((8..=24).contains(&rows.len()) && rows.values().all(|rows| *rows <= 120), "{rows:?}");
    assert_eq!(rows.values().sum::<u64>(), 626);
}

#[tokio::test]
async fn a_chain_restores_whatever_the_spans_of_each_backup() {
    for seed in 0..4 {
        let mut rng = StdRng::seed_from_u64(seed);
        let world = World::default();
        world.source.set_up_keyspace(&Keyspace { name: "app".into(), ..Keyspace::default() }).await.unwrap();
        let keyspaces = [world.source.clone(), world.source.named("app")];
        let mut chain = Vec::new();
        for link in 0..4 {
            for _ in 0..80 {
                // A key with the second prefix is too long for a bound.
                let prefix = ["a/", "long/long/long/long/long/long/long/", "n"][rng.random_range(0..3_usize)];
                let key = format!("{prefix}{}", rng.random_range(0..40_u32));
                let value = rng.random_bool(0.8).then_some("value");
                keyspaces[rng.random_range(0..2_usize)].write(&key, value, None);
            }
            let options = if link == 0 { full() } else { incremental() };
            chain.push(runner(&world, 32 << link).await.create(&options).await.unwrap().backup.job);
        }
        assert!(chain[0].splits.len() > 1 && chain[0].keyspaces[0].splits.len() > 1, "seed {seed}");
        assert!(chain[1].splits.len() > 1 && chain[0].splits != chain[3].splits, "seed {seed}");
        for job in &chain {
            let target = Model::starting_at(LATER_MS);
            world.runner(&target).await.restore(&of(job)).await.unwrap();
            assert_eq!(target.rows(), keyspaces[0].rows_at(job.at), "seed {seed}");
            assert_eq!(target.named("app").rows(), keyspaces[1].rows_at(job.at), "seed {seed}");
        }
    }
}

#[tokio::test]
async fn a_small_incremental_backup_of_large_data_reads_one_sample_for_each_route() {
    let world = World::default();
    for n in 0..100 {
        world.source.write(&format!("k{n:03}"), Some("value"), None);
    }
    let runner = runner(&world, 320).await;
    assert!(runner.create(&full()).await.unwrap().backup.job.splits.len() > 1);
    world.source.write("k050", Some("new"), None);
    world.source.data().samples = 0;
    assert_eq!(runner.create(&incremental()).await.unwrap().backup.job.splits, ["m"]);
    assert_eq!(world.source.data().samples, 2);
}

#[tokio::test]
async fn an_encrypted_backup_is_divided_by_size_only_if_it_can_hide_the_splits() {
    for history in [None, Some(founded(1))] {
        let world = World::default();
        let can_hide = history.is_some();
        world.source.data().history = history;
        for n in 0..20 {
            world.source.write(&format!("key{n:02}"), Some("value"), None);
        }
        let runner = runner(&world, 64).await.encrypt_to(key_pair().0);
        let job = runner.create(&full()).await.unwrap().backup.job;
        assert_eq!(job.splits.len() > 1, can_hide);
        assert!(job.stored().splits.iter().all(|split| split == "m"));
    }
}
