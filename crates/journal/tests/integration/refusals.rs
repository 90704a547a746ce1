//! Bad input, limits and unsuitable stores.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_journal::limits::{MAX_BATCH_BYTES, MAX_NAME_BYTES, MAX_SEGMENT_BYTES};
use drover_journal::{Error, Int, Journal, Scalar, Store};
use object_store::local::LocalFileSystem;
use serde_json::{Value, json};

use crate::site::{COUNT, Site, add, manual};
use crate::stores::{Fault, Verb};

const TEXT: Scalar<String> = Scalar::new("text");

#[tokio::test]
async fn bad_namespaces_and_options_are_refused() {
    for name in ["", "..", "a/seg", "a.json", "a b", "ä", &"a".repeat(MAX_NAME_BYTES + 1)] {
        assert!(matches!(Journal::start(Store::memory(), name, manual()), Err(Error::Invalid(_))), "{name}");
    }
    let zero = Duration::ZERO;
    for options in [
        manual().sync_interval(zero),
        manual().timeout(zero),
        manual().write_attempts(0),
        manual().compaction_segments(0),
    ] {
        std::assert_matches!(Journal::start(Store::memory(), "a", options), Err(Error::Invalid(_)));
    }
}

#[tokio::test]
async fn one_bad_op_refuses_its_whole_batch() {
    let (journal, tap) = Site::memory().open().await;
    let bad = [
        Int::new("").add(1),
        Int::named("a".repeat(MAX_NAME_BYTES + 1)).add(1),
        Scalar::<f64>::new("a").set(&f64::NAN),
        Scalar::<u128>::new("a").set(&u128::MAX),
        Scalar::<BTreeMap<(u8, u8), u8>>::new("a").set(&BTreeMap::from([((1, 2), 3)])),
        Scalar::<Value>::new("a").set(&(0..128).fold(json!(1), |inner, _| json!([inner]))),
        TEXT.set(&"x".repeat(MAX_BATCH_BYTES)),
    ];
    for op in bad {
        std::assert_matches!(journal.apply([COUNT.add(1), op]).await, Err(Error::Invalid(_)));
    }
    journal.apply([]).await.unwrap();
    assert_eq!((COUNT.get(&journal.snapshot()), tap.sent().len()), (0, 0));
}

#[tokio::test]
async fn the_deepest_value_survives_a_rollup() {
    let site = Site::memory();
    let deep = Scalar::<Value>::new("deep");
    let (journal, _) = site.open().await;
    let value = (0..127).fold(json!(1), |inner, _| json!([inner]));
    journal.apply(deep.set(&value)).await.unwrap();
    assert_eq!(site.open().await.0.compact().await.unwrap(), 1);
    assert_eq!(deep.get(&site.read().await.unwrap()).unwrap(), Some(value));
}

#[tokio::test]
#[ignore = "deep tier"]
async fn segments_stay_within_the_size_that_readers_accept() {
    let site = Site::memory();
    let (journal, tap) = site.open().await;
    let large = TEXT.set(&"x".repeat(MAX_BATCH_BYTES - 100));
    futures::future::try_join_all((0..5).map(|_| journal.apply([COUNT.add(1), large.clone()]))).await.unwrap();
    assert_eq!((site.count().await, tap.sent().len()), (5, 2));
    site.put(&site.segments().await[0], &" ".repeat(MAX_SEGMENT_BYTES + 1)).await;
    std::assert_matches!(site.read().await, Err(Error::Unsupported { .. }));
}

#[tokio::test]
async fn a_store_without_conditional_put_is_not_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let bare = Site::new(&Store::new(Arc::new(LocalFileSystem::new_with_prefix(&dir).unwrap())), "test");
    let faulty = [Fault::IgnoreIfMatch, Fault::IgnoreIfNoneMatch, Fault::RefuseIfMatch]
        .map(|fault| (Site::memory(), vec![fault; 8]));
    for (site, faults) in faulty.into_iter().chain([(bare, vec![])]) {
        let (journal, tap) = site.open().await;
        add(&journal, 1).await;
        faults.into_iter().for_each(|fault| tap.once(Verb::Put, "", fault));
        std::assert_matches!(journal.compact().await, Err(Error::NoConditionalPut));
        assert_eq!((tap.count(Verb::Put, "/rollup"), site.segments().await.len()), (1, 1));
    }
}
