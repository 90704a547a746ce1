//! Keyspaces see only their own keys, and only as user keys.

use bytes::Bytes;
use drover_catalog::keyspace::KeyspaceCommand;
use drover_coordinator::Answer;
use drover_coordinator::txn::PreparedTxn;
use drover_types::{Attempt, ChangesQuery, Error, Interval, KeyspaceId, LockInfo, Reason, ScanLimits, TxnId, TxnRef};
use drover_wire::{ReadOptions, Request, ScanPageRequest};

use super::adoption::*;
use crate::support::{request, set};

fn keys(answer: Result<Answer, Error>) -> Vec<Bytes> {
    let Ok(Answer::Scan { entries, .. }) = answer else { panic!("{answer:?}") };
    entries.into_iter().map(|entry| entry.key).collect()
}

#[track_caller]
fn assert_refused(answer: Result<Answer, Error>, reason: Reason, text: &str) {
    let error = answer.unwrap_err();
    assert!(error.reason == reason && !error.is_unknown() && error.to_string().contains(text), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_range_or_cursor_reaches_another_keyspace() {
    let adoption = Adoption::new("app/").await;
    let stale = || adoption.stale_node(&adoption.first_map);
    for (id, key) in [(OTHER, "a"), (OTHER, "b"), (DEFAULT, "z")] {
        run(&stale(), id, put(key, "1")).await.unwrap();
    }
    let all = || Request::Scan(scan(Interval::all()));
    assert_eq!(keys(run(&stale(), DEFAULT, all()).await), ["z"]);
    assert_eq!((delete_all(&stale(), APP).await, delete_all(&stale(), DEFAULT).await), (0, 1));
    let first = ScanPageRequest { limits: ScanLimits { rows: 1, bytes: 0 }, ..scan(Interval::all()) };
    let Ok(Answer::Scan { cursor, .. }) = adoption.run(OTHER, Request::Scan(first.clone())).await else { panic!() };
    let next = Request::Scan(ScanPageRequest { cursor, ..first });
    for id in [DEFAULT, APP] {
        assert_refused(adoption.run(id, next.clone()).await, Reason::CursorInvalid, "another keyspace");
    }
    assert_eq!(keys(adoption.run(OTHER, next).await), ["b"]);

    adoption.command(KeyspaceCommand::Drop { name: "other".into() }).await;
    let read_only = Request::Commit(request(1, adoption.now().await, vec![], &[]));
    for request in [get("a"), put("a", "2"), all(), read_only] {
        for id in [OTHER, KeyspaceId(u32::MAX)] {
            assert_refused(adoption.run(id, request.clone()).await, Reason::FailedPrecondition, "no keyspace");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_prefix_fails_requests_and_wider_ranges_skip_it() {
    let adoption = Adoption::new("app/").await;
    for key in ["app/", "app/k", "z"] {
        adoption.run(DEFAULT, put(key, "1")).await.unwrap();
    }
    adoption.pause_and_switch().await;
    adoption.complete().await;
    let before = adoption.now().await;
    adoption.set_legacy(true).await;
    let after = adoption.now().await;
    let prefix = || Interval::prefix("app/");
    for refused in [
        get("app/k"),
        put("app/k", "2"),
        Request::BatchGet { keys: vec!["z".into(), "app/k".into()], options: ReadOptions::default() },
        Request::Scan(scan(prefix())),
        Request::DeleteRange { interval: prefix(), cursor: None, options: once() },
        Request::Changes { query: ChangesQuery::new(prefix(), before, after), timeout_ms: None },
        Request::Commit(request(1, after, vec![set("z", "2"), set("app/k", "2")], &[])),
        Request::Commit(request(2, after, vec![set("z", "2")], &["app/k"])),
    ] {
        assert_refused(adoption.run(DEFAULT, refused).await, Reason::FailedPrecondition, "keyspace \"app\"");
    }

    adoption.run(APP, put("k", "3")).await.unwrap();
    let mut query = ChangesQuery::new(Interval::all(), after, adoption.now().await);
    loop {
        let request = Request::Changes { query: query.clone(), timeout_ms: None };
        let Ok(Answer::Changes(page)) = adoption.run(DEFAULT, request).await else { panic!() };
        assert_eq!(page.changes, []);
        let Some(cursor) = page.cursor else { break };
        query = query.resume(cursor);
    }
    // Only the earlier transaction can have seen the key.
    for (id, start_ts, expect) in [(3, before, Some(Reason::TxnConflict)), (4, after, None)] {
        let mut commit = request(id, start_ts, vec![set("z", "2")], &[]);
        commit.reads.intervals.push(Interval::all());
        assert_eq!(adoption.commit(commit).await.err().map(|error| error.reason), expect);
        adoption.unlocked().await;
    }
    let all = || Request::Scan(scan(Interval::all()));
    assert_eq!(keys(adoption.run(DEFAULT, all()).await), ["app/", "z"]);
    assert_eq!(delete_all(&adoption.coordinator, DEFAULT).await, 2);

    let refusing = adoption.routes();
    adoption.set_legacy(false).await;
    assert_eq!(keys(run(&adoption.stale_node(&refusing), DEFAULT, all()).await), ["app/k"]);
    run(&adoption.stale_node(&refusing), DEFAULT, put("app/k", "4")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_errors_and_lock_listings_use_user_keys() {
    let adoption = Adoption::new("a").await;
    let limit = adoption.coordinator.limits().key_bytes;
    for is_switched in [false, true] {
        if is_switched {
            adoption.pause_and_switch().await;
        }
        for id in [DEFAULT, APP, OTHER] {
            adoption.run(id, put(vec![0xff; limit], "1")).await.unwrap();
            assert_refused(adoption.run(id, put(vec![0xff; limit + 1], "1")).await, Reason::KeyTooLarge, "4097");
            assert_refused(adoption.run(id, put("", "1")).await, Reason::KeyEmpty, "empty");
            let mut commit = request(1, adoption.now().await, vec![set("aa", "2")], &["aa"]);
            commit.id = TxnId(rand::random());
            adoption.run(id, put("aa", "1")).await.unwrap();
            assert_refused(adoption.run(id, Request::Commit(commit)).await, Reason::TxnConflict, ": aa changed at");
        }
    }
    let primary = join(&marker().prefix_of(APP), b"k");
    let at = adoption.now().await;
    let txn = TxnRef { id: TxnId([1; 16]), attempt: Attempt::default() };
    let lock = LockInfo { key: primary.clone(), txn, primary: primary.clone(), start_ts: at, expire_at: at };
    for (key, id, expect) in [(primary, APP, ["k", "k"]), ("z".into(), DEFAULT, ["ak", "z"])] {
        let mut listed = PreparedTxn { lock: lock.clone(), keys: vec![key], status: None };
        assert_eq!(listed.translate(&adoption.routes()), id);
        assert_eq!([listed.lock.primary, listed.keys.remove(0)], expect);
    }
}
