//! Legacy state is adopted once and never lost.

use super::*;

pub async fn a_seeder_that_loses_reads_the_winners_rollup(site: Site) {
    site.put(&site.path(".json"), r#"{"count": 40}"#).await;
    let (store, tap) = Tap::on(&site.store);
    let create = tap.hold(Put, "/rollup", HoldRequest);
    let win = async {
        let (winner, _) = site.open().await;
        add(&winner, 2).await;
        assert_eq!(winner.compact().await.unwrap(), 1);
    };
    let (loser, ()) = join!(Journal::open(store, &site.namespace, manual()), create.meanwhile(win));
    assert_eq!(COUNT.get(&loser.unwrap().snapshot()), 42);
    site.put(&site.path(".json"), r#"{"count": 7}"#).await;
    assert_eq!(site.count().await, 42);
}

pub async fn legacy_state_that_is_no_object_seeds_empty(site: Site) {
    for (n, text) in ["null", "[1]", "", r#"{"count": 4"#].into_iter().enumerate() {
        let site = Site::new(&site.store, &format!("{}-{n}", site.namespace));
        site.put(&site.path(".json"), text).await;
        add(&site.open().await.0, 1).await;
        assert_eq!(site.count().await, 1);
        assert_eq!(site.get(&site.path(".json")).await, text);
    }
}

pub async fn a_failed_read_seeds_nothing(site: Site) {
    site.put(&site.path(".json"), r#"{"count": 40}"#).await;
    for part in [".json", "/rollup"] {
        let (store, tap) = Tap::on(&site.store);
        tap.once(Get, part, LoseRequest);
        std::assert_matches!(Journal::open(store, &site.namespace, manual()).await, Err(Error::Store { .. }));
        assert_eq!(tap.count(Put, ""), 0);
    }
    assert_eq!(flushed(&site.open().await.0).await, 40);
}

pub async fn a_write_before_the_first_tick_seeds_first(site: Site) {
    site.put(&site.path(".json"), r#"{"count": 40}"#).await;
    let (store, tap) = Tap::on(&site.store);
    let first_tick = tap.hold(Verb::List, "", HoldRequest);
    let journal = Journal::start(store, &site.namespace, manual()).unwrap();
    first_tick.reached().await;
    tap.once(Get, ".json", LoseRequest);
    std::assert_matches!(journal.apply(COUNT.add(100)).await, Err(Error::Store { .. }));
    add(&journal, 2).await;
    assert_eq!((COUNT.get(&journal.snapshot()), site.count().await), (42, 42));
}

pub async fn a_reader_follows_and_never_writes(site: Site) {
    let (reader, tap) = site.open_with(manual().read_only(true).sync_interval(SOON)).await;
    assert!(!reader.snapshot().exists());
    site.put(&site.path(".json"), r#"{"count": 40}"#).await;
    assert_eq!(flushed(&reader).await, 40);
    // The background ticks outlast a failure.
    tap.once(Verb::List, "", LoseRequest);
    add(&site.open().await.0, 2).await;
    let ticks = tap.count(Verb::List, "");
    until(async || COUNT.get(&reader.snapshot()) == 42 && tap.count(Verb::List, "") > ticks + 3).await;
    assert!(reader.snapshot().exists());
    std::assert_matches!(reader.apply(COUNT.add(1)).await, Err(Error::ReadOnly));
    std::assert_matches!(reader.compact().await, Err(Error::ReadOnly));
    assert_eq!((tap.count(Put, ""), tap.count(Delete, "")), (0, 0));
}
