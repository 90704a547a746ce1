//! The same protocol's commands, on the adapter layer.

use drover_kit::adapter::{Job, Store, Txn};
use drover_types::Reason;
use futures::future::BoxFuture;

use super::*;

async fn value(store: &Store, key: &'static str) -> Option<Bytes> {
    store.get(&store.attachment().background(), key.into()).await.unwrap().map(|row| row.value)
}

/// Writes past the queues and waiters, as another node does.
async fn write_elsewhere(store: &Store, key: &'static str) -> Result<(), Error> {
    store.put(&store.attachment().background(), key.into(), "v".into(), None).await
}

/// Hazard H77.
#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_fails_or_lacks_a_grant_leaves_nothing_in_its_batch() {
    let node = Node::start().await;
    let store = Store::new(node.attach("a").await.unwrap());
    node.change(AccessCommand::Role("app".into(), Edit::Add([Grant::WriteIn("a".into(), "w/".into())].into()))).await;
    let job = |&key: &&'static str| {
        Job::from_fn(vec![], vec![], move |txn| {
            Box::pin(async move {
                txn.put(key.into(), "v".into(), None)?;
                if key == "w/fails" { Err(Error::definite(Reason::InvalidArgument, "no")) } else { Ok(()) }
            })
        })
    };
    let keys = ["w/first", "w/fails", "foreign", "w/last"];
    let ada = session(&node.ingress, "ada").await;
    let mut outcomes = Vec::new();
    while outcomes.len() < keys.len() {
        outcomes
            .extend(store.run(&ada, keys[outcomes.len()..].iter().map(job).collect()).await.into_iter().map(outcome));
    }
    assert_eq!(outcomes, ["OK", "INVALID_ARGUMENT", "PERMISSION_DENIED", "OK"]);
    for (key, outcome) in keys.into_iter().zip(outcomes) {
        assert_eq!(value(&store, key).await.is_some(), outcome == "OK", "{key}");
    }
    node.stop().await;
}

/// Hazard H79.
#[tokio::test(flavor = "multi_thread")]
async fn a_job_runs_again_if_the_row_that_guards_its_reads_has_changed() {
    let node = Node::start().await;
    let store = Store::new(node.attach("a").await.unwrap());
    let other = Arc::clone(&store);
    let copy = Job::from_fn(vec![], vec![], move |txn| {
        let other = Arc::clone(&other);
        Box::pin(async move {
            if txn.get(&"head".into()).await?.is_none() {
                write_elsewhere(&other, "element").await?;
                write_elsewhere(&other, "head").await?;
            }
            let element = txn.peek(&"element".into()).await?;
            txn.put("copy".into(), element.map_or("stale".into(), |row| row.value), None)
        })
    });
    store.run_one(&store.attachment().background(), copy).await.unwrap();
    assert_eq!(value(&store, "copy").await.unwrap(), "v");
    node.stop().await;
}

/// Hazard H80.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_sees_a_write_between_its_snapshot_and_its_wait() {
    fn read(txn: &mut Txn) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(async move { Ok(txn.get(&"k".into()).await?.map(|row| row.value)) })
    }
    let node = Node::start().await;
    let store = Store::new(node.attach("a").await.unwrap());
    let session = store.attachment().background();
    let empty = store.run_one(&session, Job::new(vec![], vec![], read)).await.unwrap();
    write_elsewhere(&store, "k").await.unwrap();
    let waiting = store.wait(&session, vec!["k".into()], empty.snapshot, None, read).unwrap();
    assert_eq!(waiting.until(tokio::time::sleep(TIMEOUT / 2)).await.unwrap().expect("the waiter wakes").output, "v");
    node.stop().await;
}
