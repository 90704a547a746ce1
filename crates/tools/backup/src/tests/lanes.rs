use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::sync::OwnedRwLockWriteGuard;

use super::*;

/// Forty rows of 4 KB under each letter, in blocks of two.
async fn world() -> World {
    let world = World::default();
    for key in ('a'..='d').flat_map(|letter| (0..40).map(move |n| format!("{letter}{n:02}"))) {
        world.source.put(key.into(), vec![0; 4_096].into());
    }
    let mut runner = world.runner(&world.source).await;
    runner.sizes = Sizes { block_bytes: 8_000, part_bytes: 100_000 };
    runner.create(&full()).await.unwrap();
    world
}

fn target(starts: &[&'static str]) -> Model {
    let target = Model::starting_at(LATER_MS);
    target.data().route_starts = Some(starts.iter().copied().map(Bytes::from).collect());
    target
}

async fn hold_commits(target: &Model) -> OwnedRwLockWriteGuard<()> {
    let gate = Arc::clone(&target.data().commit_gate);
    gate.write_owned().await
}

#[tokio::test]
async fn all_groups_work_at_once_as_far_as_the_memory_and_the_limit_on_transactions_allow() {
    let world = world().await;
    for (merge_bytes, parallel, groups, batches) in
        [(1 << 20, None, 4, 16), (1 << 20, Some(3), 3, 3), (100_000, None, 2, 16)]
    {
        let target = target(&["", "b", "c", "d"]);
        let mut runner = world.runner(&target).await.parallel(parallel);
        let held = hold_commits(&target).await;
        runner.merge_bytes = merge_bytes;
        let restore = tokio::spawn(async move { runner.restore(&RestoreOptions::default()).await });
        while target.data().inserts.len() < batches && !restore.is_finished() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let inserts = target.data().inserts.clone();
        assert_eq!((inserts.iter().map(|key| key[0]).collect::<BTreeSet<_>>().len(), inserts.len()), (groups, batches));
        drop(held);
        assert_eq!(restore.await.unwrap().unwrap().rows, 160);
        assert!(target.rows() == world.source.rows());
    }
}

#[tokio::test]
async fn routes_within_a_new_prefix_neither_lose_nor_repeat_a_row() {
    let world = world().await;
    let target = target(&["", "b2", "new/", "new/\0", "new/11", "new/2", "new/9", "new0"]);
    let range = Some(Interval::prefix("b"));
    let to_prefix = Some(Interval::prefix("new/"));
    let options = RestoreOptions { range, to_prefix, ..RestoreOptions::default() };
    assert_eq!(world.runner(&target).await.restore(&options).await.unwrap().rows, 40);
    let keys: Vec<_> = target.rows().into_iter().map(|row| row.key).collect();
    assert_eq!(keys, (0..40).map(|n| format!("new/{n:02}")).collect::<Vec<_>>());
}

/// The first run has one lane, so it writes in key order, as release 0.4 does.
#[tokio::test]
async fn a_resume_needs_neither_the_routes_nor_the_order_of_the_first_run() {
    let world = world().await;
    let target = target(&[""]);
    let _stopped = world.until(150, &target, async |runner| runner.restore(&RestoreOptions::default()).await).await;
    assert!((1..160).contains(&target.rows().len()));
    target.data().route_starts = Some(["", "a01", "b17", "x"].map(Bytes::from).into());
    let runner = world.runner(&target).await;
    let resume = RestoreOptions { resume: true, ..RestoreOptions::default() };
    target.write("y", Some("in a group that gets no row"), None);
    assert_fails(runner.restore(&resume).await, "stop the application");
    target.write("y", None, None);
    assert_eq!(runner.restore(&resume).await.unwrap().rows, 160);
    assert!(target.rows() == world.source.rows());
}
