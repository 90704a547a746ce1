//! Scheduling of the background tasks, which is the same on every store.

use std::sync::Arc;
use std::time::Duration;

use drover_journal::{Error, Journal, Store};
use object_store::throttle::{ThrottleConfig, ThrottledStore};

use crate::site::{COUNT, SOON, Site, add, flushed, manual, until};
use crate::stores::{Fault, Tap, Verb};

#[tokio::test]
async fn constant_flushes_do_not_prevent_compaction() {
    let site = Site::memory();
    let (journal, _) = site.open_with(manual().sync_interval(SOON)).await;
    add(&journal, 1).await;
    while !site.segments().await.is_empty() {
        assert_eq!(flushed(&journal).await, 1);
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_stalled_compaction_delays_neither_ticks_nor_close() {
    let site = Site::memory();
    let (journal, tap) = site.open_with(manual().sync_interval(SOON)).await;
    let put = tap.hold(Verb::Put, "/rollup", Fault::HoldRequest);
    add(&journal, 1).await;
    put.reached().await;
    add(&site.open().await.0, 10).await;
    until(async || COUNT.get(&journal.snapshot()) == 11).await;
    journal.close().await;
    assert!(put.was_aborted());
}

#[tokio::test]
async fn a_put_that_never_returns_has_an_unknown_outcome() {
    // In memory the first tick never waits, so it cannot time out.
    let (journal, tap) = Site::memory().open_with(manual().timeout(SOON).write_attempts(2)).await;
    let puts = [(); 2].map(|()| tap.hold(Verb::Put, "", Fault::HoldRequest));
    let result = journal.apply(COUNT.add(1)).await;
    std::assert_matches!(result, Err(Error::OutcomeUnknown(last)) if matches!(*last, Error::TimedOut(SOON)));
    assert!(puts.iter().all(|put| put.was_aborted()));
}

#[tokio::test]
async fn dropping_the_last_handle_stops_the_tasks() {
    let store = Store::memory();
    let journal = Journal::open(store.clone(), "test", manual()).await.unwrap();
    drop(journal.clone());
    add(&journal, 1).await;
    drop(journal);
    until(async || Arc::strong_count(store.objects()) == 1).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_backlog_that_takes_longer_than_the_timeout_is_read_and_compacted() {
    let site = Site::memory();
    let timeout = Duration::from_secs(5);
    let (writer, _) = site.open().await;
    for _ in 0..100 {
        add(&writer, 1).await;
    }
    // The listing alone outlasts the timeout, and so do the reads.
    let config =
        ThrottleConfig { wait_list_per_entry: timeout / 90, wait_get_per_call: timeout / 5, ..Default::default() };
    let (store, tap) = Tap::on(&site.store);
    let slow = store.layer(|objects| Arc::new(ThrottledStore::new(objects, config)));
    let journal = Journal::open(slow, "test", manual().timeout(timeout)).await.unwrap();
    assert_eq!(journal.compact().await.unwrap(), 100);
    assert_eq!((site.count().await, site.segments().await.len()), (100, 0));

    let _never_released = tap.hold(Verb::Get, "/rollup", Fault::HoldRequest);
    std::assert_matches!(journal.flush().await, Err(Error::TimedOut(_)));
}
