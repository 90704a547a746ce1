//! No op is lost or doubled.

use super::*;

pub async fn a_put_delayed_past_a_fold_and_repeated_after_cleanup_counts_once(site: Site) {
    let (slow, tap) = site.open().await;
    let (other, _) = site.open().await;
    let put = tap.hold(Put, "/seg/", HoldRequest);
    let fold = async {
        add(&other, 10).await;
        assert_eq!(other.compact().await.unwrap(), 1);
    };
    join!(add(&slow, 1), put.meanwhile(fold));
    assert_eq!(other.compact().await.unwrap(), 1);
    assert_eq!(site.count().await, 11);

    tap.deliver(0).await;
    assert_eq!((flushed(&slow).await, site.count().await), (11, 11));
    assert_eq!(site.segments().await.len(), 1, "neither a flush nor a reader deletes");
    assert_eq!(other.compact().await.unwrap(), 0);
    assert_eq!(site.segments().await, []);
}

pub async fn a_write_between_list_pages_is_not_skipped(site: Site) {
    let (writer, writes) = site.open().await;
    let (compactor, reads) = site.open().await;
    let put = writes.hold(Put, "/seg/", HoldRequest);
    let page = reads.hold(Verb::List, "", HoldSecondPage);
    // The pauses order the names, so that the first page ends between the writer's two segments.
    let write = async {
        add(&writer, 1).await;
        sleep(SOON).await;
        add(&writer, 10).await;
        page.release();
    };
    let compact = async {
        put.reached().await;
        sleep(SOON).await;
        add(&compactor, 100).await;
        join!(compactor.compact(), put.meanwhile(page.reached())).0.unwrap();
    };
    join!(write, compact);
    assert_eq!(site.count().await, 111);
}

pub async fn a_compaction_at_any_step_of_a_tick_hides_nothing(site: Site) {
    let (writer, _) = site.open().await;
    for (expected, verb, part) in [(1, Verb::List, ""), (2, Get, "/rollup"), (3, Get, "/seg/")] {
        let (reader, tap) = site.open().await;
        add(&writer, 1).await;
        let step = tap.hold(verb, part, HoldRequest);
        let fold = async { assert_eq!(writer.compact().await.unwrap(), 1) };
        assert_eq!(join!(flushed(&reader), step.meanwhile(fold)).0, expected, "{verb:?} {part}");
    }
}

pub async fn a_compactor_that_loses_neither_writes_nor_deletes(site: Site) {
    // Each of two compactors wins once: the one that folds fewer segments, and the one that folds more.
    for (round, fewer_wins) in [(1, true), (2, false)] {
        let mut runs = Vec::new();
        for _ in 0..2 {
            let (journal, tap) = site.open().await;
            add(&journal, 1).await;
            // With every segment cached, the winner's deletions do not make the loser start over.
            journal.flush().await.unwrap();
            let gate = tap.hold(Get, "/rollup", HoldResponse);
            runs.push((spawn(async move { journal.compact().await.unwrap() }), gate.clone()));
            gate.reached().await;
        }
        if !fewer_wins {
            runs.reverse();
        }
        for ((run, gate), wins) in runs.into_iter().zip([true, false]) {
            gate.release();
            assert_eq!(run.await.unwrap() > 0, wins);
        }
        assert_eq!(site.count().await, 2 * round);
    }
}

pub async fn a_retry_reuses_name_and_bytes(site: Site) {
    let (journal, tap) = site.open().await;
    tap.once(Put, "/seg/", LoseResponse);
    add(&journal, 1).await;
    assert_eq!(tap.sent()[0], tap.sent()[1]);
    assert_eq!(site.count().await, 1);
}

pub async fn an_unknown_outcome_blocks_no_later_write_and_may_land(site: Site) {
    let (journal, tap) = site.open_with(manual().write_attempts(1)).await;
    tap.once(Put, "/seg/", LoseRequest);
    for result in join_all([1, 2].map(|delta| journal.apply(COUNT.add(delta)))).await {
        let error = result.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown(_)) && error.store_error().is_some(), "{error}");
    }
    add(&journal, 10).await;
    assert_eq!((COUNT.get(&journal.snapshot()), site.count().await), (10, 10));
    journal.compact().await.unwrap();
    tap.deliver(0).await;
    assert_eq!(flushed(&journal).await, 13);
}

pub async fn an_own_write_that_races_a_tick_is_visible_once(site: Site) {
    let (journal, tap) = site.open().await;
    let put = tap.hold(Put, "/seg/", HoldResponse);
    join!(add(&journal, 1), put.meanwhile(async { assert_eq!(flushed(&journal).await, 1) }));
    assert_eq!(COUNT.get(&journal.snapshot()), 1);

    let list = tap.hold(Verb::List, "", HoldResponse);
    assert_eq!(join!(flushed(&journal), list.meanwhile(add(&journal, 10))).0, 11);
    assert_eq!(flushed(&journal).await, 11);
    assert_eq!(tap.count(Get, "/seg/"), 1, "known segments are not fetched");
}

pub async fn another_process_finishes_a_failed_cleanup(site: Site) {
    let (journal, tap) = site.open().await;
    add(&journal, 1).await;
    (0..4).for_each(|_| tap.once(Delete, "", LoseRequest));
    std::assert_matches!(journal.compact().await, Err(Error::Store { .. }));
    assert_eq!((site.count().await, site.segments().await.len()), (1, 1));
    let (other, _) = site.open_with(manual().sync_interval(SOON)).await;
    until(async || site.segments().await.is_empty()).await;
    assert_eq!(flushed(&other).await, 1);
}

pub async fn a_rollup_whose_response_is_lost_counts_once(site: Site) {
    let (store, tap) = Tap::on(&site.store);
    tap.once(Put, "/rollup", LoseResponse);
    let journal = Journal::open(store, &site.namespace, manual()).await.unwrap();
    add(&journal, 1).await;
    tap.once(Put, "/rollup", LoseResponse);
    journal.compact().await.unwrap();
    assert_eq!(journal.compact().await.unwrap(), 0);
    assert_eq!((site.count().await, site.segments().await.len()), (1, 0));
}
