//! Tests of the runner against an in-memory backend.

mod memory;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Interval, Reason, Timestamp, TxnUpdate, Update};
use memory::Memory;

use crate::{Transaction, TransactionOptions, begin, run, snapshot};

fn store(keys: &[&'static str]) -> Arc<Memory> {
    let store = Arc::new(Memory::default());
    keys.iter().for_each(|key| store.put(key, "old"));
    store
}

async fn latest(store: &Arc<Memory>, key: &'static str) -> Option<Bytes> {
    snapshot(store.clone(), None).get(key).await.unwrap()
}

/// Appends one byte to the key `log`.
async fn append(txn: Transaction) -> Result<(), Error> {
    let log = txn.get("log").await?.unwrap_or_default();
    txn.put("log", [&log[..], b"x"].concat());
    Ok(())
}

fn lost() -> Error {
    Error::unknown(Reason::TimeoutIndefinite, "the response was lost")
}

#[tokio::test]
async fn spawned_transactions_lose_no_update() {
    let store = store(&[]);
    let tasks = (0..8).map(|_| tokio::spawn(run(store.clone(), TransactionOptions::default(), append)));
    for result in futures::future::join_all(tasks).await {
        result.unwrap().unwrap();
    }
    assert_eq!(latest(&store, "log").await.unwrap().len(), 8);
    assert!(store.0.lock().commits.len() > 8, "some runs conflicted");
}

#[tokio::test]
async fn concurrent_first_reads_share_one_snapshot() {
    let store = store(&["a", "b"]);
    let txn = begin(store.clone(), None);
    let first = async { txn.get("a").await.inspect(|_| store.put("b", "new")) };
    let reads = futures::future::try_join(first, txn.get("b")).await;
    assert_eq!(reads, Ok((Some("old".into()), Some("old".into()))));
}

#[tokio::test]
async fn a_scan_overlays_buffered_writes_on_every_page() {
    let store = store(&["a", "b", "c", "d", "e"]);
    let txn = begin(store.clone(), None);
    txn.delete("b");
    txn.put("d", "own");
    txn.put("f", "own");
    let rows = [("a", "old"), ("c", "old"), ("d", "own"), ("e", "old"), ("f", "own")];
    let mut rows = rows.map(|(key, value)| (Bytes::from(key), Bytes::from(value)));
    assert_eq!(txn.scan(Interval::all(), false, 0).await.unwrap(), rows);
    rows.reverse();
    assert_eq!(txn.scan(Interval::all(), true, 4).await.unwrap(), rows[..4]);
    assert_eq!(latest(&store, "f").await, None);
    txn.commit().await.unwrap();
    assert_eq!(snapshot(store, None).scan(Interval::all(), true, 0).await.unwrap(), rows);
}

#[tokio::test]
async fn an_insert_conflicts_only_with_the_part_of_a_range_that_was_scanned() {
    for (inserted, expect) in [("b", Some(Reason::TxnConflict)), ("d", None)] {
        let store = store(&["a", "c", "e"]);
        let txn = begin(store.clone(), None);
        txn.scan(Interval::all(), false, 2).await.unwrap();
        txn.put("z", "own");
        store.put(inserted, "new");
        assert_eq!(txn.commit().await.err().map(|error| error.reason), expect, "{inserted}");
    }
}

#[tokio::test]
async fn an_increment_reads_nothing_and_folds_into_the_keys_own_write() {
    let store = store(&["text"]);
    store.put("n", "5");
    let txn = begin(store.clone(), None);
    txn.put("put", "1");
    txn.delete("text");
    ["n", "n", "put", "text", "new"].into_iter().try_for_each(|key| txn.increment(key, 2)).unwrap();
    assert_eq!((txn.start_ts(), txn.increments()), (None, vec![("n".into(), 4), ("new".into(), 2)]));
    let rows = [("n", "9"), ("new", "2"), ("put", "3"), ("text", "2")].map(|(key, sum)| (key.into(), sum.into()));
    assert_eq!(txn.snapshot().scan(Interval::all(), false, 0).await.unwrap(), rows);
    assert_eq!(txn.snapshot().get("n").await, Ok(Some("9".into())));
    assert!(txn.contents().read_keys.is_empty() && txn.contents().read_intervals.is_empty());
    assert_eq!((txn.get("n").await, txn.contents().read_keys), (Ok(Some("9".into())), vec!["n".into()]));
    assert_eq!(txn.increment("n", i64::MAX).unwrap_err().reason, Reason::FailedPrecondition);
}

#[tokio::test]
async fn only_the_increment_that_may_create_a_key_gives_it_a_ttl() {
    let txn = begin(store(&[]), None);
    let minute = Duration::from_secs(60);
    txn.put("put", "1");
    txn.delete("deleted");
    txn.increment("incremented", 1).unwrap();
    for (key, ttl) in [("new", Some(minute)), ("deleted", Some(minute)), ("put", None), ("incremented", None)] {
        txn.increment_ttl(key, 1, minute).unwrap();
        txn.increment_ttl(key, 1, 2 * minute).unwrap();
        txn.increment(key, 1).unwrap();
        assert_eq!(txn.buffered_ttl(&key.into()), ttl, "{key}");
    }
}

#[tokio::test]
async fn a_scan_for_one_row_reads_one_row_however_many_writes_are_buffered() {
    for reverse in [false, true] {
        let store = store(&["a", "z"]);
        let txn = begin(store.clone(), None);
        for n in 0..10_000 {
            txn.put(format!("put/{n}"), "own");
            txn.delete(format!("deleted/{n}"));
            txn.increment(format!("counter/{n}"), 1).unwrap();
        }
        let first = if reverse { "z" } else { "a" };
        assert_eq!(txn.scan(Interval::all(), reverse, 1).await.unwrap(), [(first.into(), "old".into())]);
        let state = store.0.lock();
        assert_eq!((state.requested_rows, state.requested_keys), (1, 0));
    }
}

#[tokio::test]
async fn deleting_the_first_row_in_a_loop_reads_each_row_a_few_times() {
    let keys: Vec<&str> = "a b c d e f g h i j k l m n o p q r s t u v w x y z".split(' ').collect();
    for reverse in [false, true] {
        let store = store(&keys);
        let txn = begin(store.clone(), None);
        while let Some((key, _)) = txn.scan(Interval::all(), reverse, 1).await.unwrap().pop() {
            txn.delete(key);
        }
        assert_eq!(txn.written_keys(), keys.len());
        assert!(store.0.lock().requested_rows <= 10 * keys.len() as u64);
        txn.discard();
        assert_eq!(txn.scan(Interval::all(), reverse, 0).await.unwrap().len(), keys.len());
    }
}

#[tokio::test]
async fn a_run_that_uses_none_of_its_reserved_keys_releases_them_before_its_commit() {
    let store = store(&[]);
    let work = async |txn: Transaction| {
        if store.0.lock().commits.len() < 3 {
            return append(txn).await.map(|()| store.put("log", "new"));
        }
        txn.increment("other", 1)
    };
    run(store.clone(), TransactionOptions::default(), &work).await.unwrap();
    assert_eq!(store.0.lock().reserved_after, [3, 3]);
}

#[tokio::test]
async fn the_fourth_run_reserves_its_keys_and_releases_them() {
    let store = store(&[]);
    let options = TransactionOptions { max_runs: 4, ..TransactionOptions::default() };
    let work = |txn| async { append(txn).await.map(|()| store.put("log", "new")) };
    let error = run(store.clone(), options, work).await.unwrap_err();
    assert_eq!(error, Error::definite(Reason::TxnConflict, "a key has changed (after 4 runs)"));
    let state = store.0.lock();
    let [taken, released] = &state.reservations[..] else { panic!("{:?}", state.reservations) };
    assert_eq!((taken.id(), taken.intervals()), (state.commits[3].id, &[Interval::point(Bytes::from("log"))][..]));
    assert!(!taken.lease().is_zero());
    assert_eq!(*released, taken.clone().release());
}

#[tokio::test]
async fn a_failed_read_causes_a_rerun_only_if_its_snapshot_was_too_old() {
    for (reason, reruns) in [(Reason::SnapshotTooOld, true), (Reason::Timeout, false), (Reason::KeyEmpty, false)] {
        let store = store(&[]);
        store.0.lock().faults.push_back(Error::definite(reason, "injected"));
        let result = run(store.clone(), TransactionOptions::default(), append).await;
        assert_eq!((result.is_ok(), latest(&store, "log").await.is_some()), (reruns, reruns), "{reason}");
    }
}

#[tokio::test]
async fn work_never_runs_again_after_an_unknown_outcome() {
    let store = store(&[]);
    let work = |txn| async { append(txn).await.map(|()| store.0.lock().faults.push_back(lost())) };
    let error = run(store.clone(), TransactionOptions::default(), work).await.unwrap_err();
    assert!(error.is_unknown() && error.message.ends_with("primary log"), "{error}");
    assert_eq!(latest(&store, "log").await.unwrap(), "x");
}

#[tokio::test]
async fn an_outcome_stays_unknown_until_a_repeated_commit_reaches_the_store() {
    let store = store(&[]);
    let txn = begin(store.clone(), None);
    append(txn.clone()).await.unwrap();
    for fault in [lost(), Error::definite(Reason::Overloaded, "injected")] {
        store.0.lock().faults.push_back(fault);
        assert!(txn.clone().commit().await.unwrap_err().is_unknown());
    }
    txn.commit().await.unwrap();
    assert_eq!(store.0.lock().commits.iter().map(|commit| commit.number).collect::<Vec<_>>(), [1, 3]);
}

#[tokio::test]
async fn expiries_reach_a_node_in_its_own_form_or_are_refused() {
    let store = store(&[]);
    let at = Timestamp::from_raw(99);
    let put = |ttl_ms| Update::Put { value: "v".into(), ttl_ms: Some(ttl_ms) };
    let until = TxnUpdate::PutUntil { value: "v".into(), expire_at: at };
    let [valid, zero, too_late] = [(); 3].map(|()| begin(store.clone(), None));
    zero.put_until("a", "v", Timestamp::ZERO);
    too_late.put_until("a", "v", Timestamp::from_raw(TxnUpdate::EXPIRIES.end));
    for txn in [zero, too_late] {
        assert_eq!(txn.commit().await.unwrap_err().reason, Reason::InvalidArgument);
    }
    valid.put_until("a", "v", at);
    valid.write("b", put(0));
    valid.commit().await.unwrap();
    let sent = store.0.lock().commits.remove(0).mutations;
    assert_eq!([&sent[0].update, &sent[1].update], [&until, &put(1).into()]);
}
