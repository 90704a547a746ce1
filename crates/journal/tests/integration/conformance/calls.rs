//! Group commit, cancellation, deadlines and closing.

use super::*;

pub async fn sixty_four_writers_need_under_a_tenth_of_a_put_per_call(site: Site) {
    let (journal, tap) = site.open().await;
    let write = |journal: Journal| async move {
        for _ in 0..5 {
            add(&journal, 1).await;
        }
    };
    join_all((0..64).map(|_| spawn(write(journal.clone())))).await;
    assert_eq!(site.count().await, 320);
    assert!(tap.count(Put, "") < 32, "{} PUTs", tap.count(Put, ""));
}

pub async fn cancelling_an_accepted_write_reports_its_real_result(site: Site) {
    let (journal, tap) = site.open().await;
    let put = tap.hold(Put, "/seg/", HoldRequest);
    let cancel = put.meanwhile(async { assert_eq!(COUNT.get(&journal.snapshot()), 0, "visible before it is durable") });
    journal.apply_cancellable(COUNT.add(1), cancel).await.unwrap();
    assert_eq!((COUNT.get(&journal.snapshot()), site.count().await), (1, 1));
}

pub async fn cancellation_counts_only_while_a_write_is_queued(site: Site) {
    let (journal, tap) = site.open().await;
    let put = tap.hold(Put, "/seg/", HoldRequest);
    std::assert_matches!(journal.apply_cancellable(COUNT.add(5), async {}).await, Err(Error::Cancelled));
    tokio::select! {
        () = add(&journal, 1) => panic!("the PUT is held"),
        () = put.reached() => {}
    }
    std::assert_matches!(journal.apply_cancellable(COUNT.add(10), sleep(SOON)).await, Err(Error::Cancelled));
    assert!(journal.apply(COUNT.add(100)).now_or_never().is_none());
    put.release();
    journal.close().await;
    assert_eq!((COUNT.get(&journal.snapshot()), site.count().await, tap.sent().len()), (1, 1, 1));
}

pub async fn a_flush_preempts_the_first_tick_and_its_deadline_aborts_its_requests(site: Site) {
    add(&site.open().await.0, 1).await;
    let (store, tap) = Tap::on(&site.store);
    let [first_tick, first_flush] = [(); 2].map(|()| tap.hold(Verb::List, "", HoldRequest));
    let journal = Journal::start(store, &site.namespace, manual()).unwrap();
    first_tick.reached().await;
    // On a busy machine the deadline can pass before the flush sends its request.
    until(async || {
        std::assert_matches!(journal.flush_within(SOON).await, Err(Error::TimedOut(SOON)));
        first_flush.was_aborted()
    })
    .await;
    assert!(first_tick.was_aborted());
    assert_eq!(journal.snapshot().synced_at(), None);
    assert_eq!(flushed(&journal).await, 1);
}

pub async fn close_drains_writes_aborts_flushes_and_is_idempotent(site: Site) {
    let (journal, tap) = site.open().await;
    let put = tap.hold(Put, "/seg/", HoldRequest);
    let list = tap.hold(Verb::List, "", HoldRequest);
    let close = async {
        join!(put.reached(), list.reached());
        let mut queued = Box::pin(tokio::task::unconstrained(add(&journal, 10)));
        assert!(futures::poll!(&mut queued).is_pending());
        assert!(journal.close().now_or_never().is_none());
        std::assert_matches!(journal.apply(COUNT.add(100)).await, Err(Error::Closed));
        put.release();
        join!(journal.close(), journal.close());
        assert_eq!((COUNT.get(&journal.snapshot()), site.count().await), (11, 11));
        queued.await;
    };
    std::assert_matches!(join!(journal.flush(), add(&journal, 1), close).0, Err(Error::Closed));
    std::assert_matches!(journal.flush().await, Err(Error::Closed));
}
