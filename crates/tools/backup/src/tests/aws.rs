use super::served::keyspace_of;
use super::*;

#[tokio::test]
async fn a_restore_keeps_the_progress_of_backfills_and_message_moves_but_not_that_of_sweeps() {
    for (protocol, restored) in [("dynamodb", &["\0\0r", "\0\0ta", "a"][..]), ("sqs", &["\0\0ma", "\0\0r", "a"])] {
        let world = World::default();
        let target = Model::starting_at(LATER_MS);
        world.source.change_served(&keyspace_of(protocol), ServedChange::Attach).await.unwrap();
        for key in ["\0\0ma", "\0\0ta", "\0\0w", "a"] {
            world.source.named(protocol).put(key.into(), "v".into());
        }
        world.backup(full()).await;
        world.runner(&target).await.restore(&RestoreOptions::default()).await.unwrap();
        assert_eq!(target.named(protocol).rows().into_iter().map(|row| row.key).collect::<Vec<_>>(), restored);
    }
}
