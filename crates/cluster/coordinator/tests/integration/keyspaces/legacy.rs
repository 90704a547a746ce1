//! Snapshots, transactions and retries that outlast the forwarding of a prefix.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::keyspace::KeyspaceCommand;
use drover_coordinator::Answer;
use drover_coordinator::keyspace::Layout;
use drover_types::{ChangesQuery, End, Error, Expectation, Interval, KeyspaceId, Reason, Timestamp, TxnStatus};
use drover_wire::{ReadOptions, Request, ScanPageRequest, decode_keyspaces, encode_keyspaces};
use futures::FutureExt;

use super::adoption::*;
use crate::support::{request, set, soon};

async fn adopted() -> Adoption {
    let fixture = Adoption::new("a/").await;
    fixture.run(APP, put("k", "old")).await.unwrap();
    fixture.pause_and_switch().await;
    fixture.complete().await;
    fixture
}

/// The commit of a transaction that has scanned the prefix and its neighbours.
fn wide_commit(id: u8, start_ts: Timestamp) -> Request {
    let mut commit = request(id, start_ts, vec![set("b", "v")], &[]);
    commit.reads.intervals.push(Interval::prefix("a"));
    Request::Commit(commit)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_prefix_is_validated_while_a_stale_node_could_have_read_it() {
    let fixture = adopted().await;
    fixture.command(KeyspaceCommand::SetLegacy { name: "app".into(), refuse: true }).await;
    fixture.clock.advance(Duration::from_millis(5));
    let early = fixture.now().await;
    fixture.set_legacy(true).await;
    let late = fixture.now().await;
    fixture.run(APP, put("k", "new")).await.unwrap();
    assert_eq!(fixture.run(DEFAULT, wide_commit(1, early)).await.unwrap_err().reason, Reason::TxnConflict);
    fixture.run(DEFAULT, wide_commit(2, late)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_that_had_the_keys_of_a_dropped_keyspace_are_too_old() {
    let fixture = adopted().await;
    let forwarded = fixture.now().await;
    fixture.set_legacy(true).await;
    let refused = fixture.now().await;
    let survives_encoding = || {
        let routes = fixture.routes();
        decode_keyspaces(&encode_keyspaces(routes.keyspaces())).unwrap() == **routes.keyspaces()
    };
    assert!(survives_encoding());
    fixture.drop_app().await;
    fixture.command(KeyspaceCommand::Create { name: "again".into(), prefix: Some("a".into()), adopt: None }).await;
    assert!(survives_encoding());

    for (at, expected) in [(forwarded, Some(Reason::SnapshotTooOld)), (refused, None)] {
        let options = || ReadOptions { read_ts: Some(at), ..ReadOptions::default() };
        for (keyspace, key) in [(DEFAULT, "a/k"), (KeyspaceId(3), "/k")] {
            for read in [
                Request::Get { key: key.into(), options: options() },
                Request::BatchGet { keys: vec![key.into()], options: options() },
                Request::Scan(ScanPageRequest { options: options(), ..scan(Interval::all()) }),
                Request::Changes { query: ChangesQuery::new(Interval::prefix(key), at, refused), timeout_ms: None },
            ] {
                assert_eq!(fixture.run(keyspace, read).await.err().map(|error| error.reason), expected);
            }
            let watched = Layout::new(&fixture.routes(), keyspace).unwrap().windows(&Interval::all(), at, refused);
            assert_eq!(watched.err().map(|error| error.reason), expected);
        }
        for (keyspace, key) in [(DEFAULT, "a/"), (OTHER, "a/k")] {
            fixture.run(keyspace, Request::Get { key: key.into(), options: options() }).await.unwrap();
        }
        let committed = fixture.run(DEFAULT, wide_commit(1, at)).await;
        assert_eq!(committed.err().map(|error| error.reason), expected.and(Some(Reason::TxnTooOld)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_write_keeps_its_outcome_after_a_drop() {
    let fixture = adopted().await;
    let delete =
        Request::DeleteRange { interval: Interval::new("a/x", End::Unbounded).unwrap(), cursor: None, options: once() };
    let mut writes = Vec::new();
    for write in [swap("a/j", Expectation::Absent, "1"), delete] {
        writes.push((write.clone(), fixture.run(DEFAULT, write).await.unwrap()));
    }
    let commit = request(1, fixture.now().await, vec![set("a/t", "1")], &[]);
    let at = fixture.commit(commit.clone()).await.unwrap();
    let forwarding = fixture.routes();
    fixture.set_legacy(true).await;
    fixture.drop_app().await;
    fixture.run(DEFAULT, swap("a/y", Expectation::Absent, "new")).await.unwrap();

    for map in [&fixture.first_map, &forwarding, &fixture.routes()] {
        for (write, answer) in &writes {
            assert_eq!(run(&fixture.stale_node(map), DEFAULT, write.clone()).await.as_ref(), Ok(answer));
        }
        let status = fixture
            .stale_node(map)
            .read_txn_status(KeyspaceId::DEFAULT, commit.id, &"a/t".into(), soon())
            .await
            .unwrap();
        std::assert_matches!(status, TxnStatus::Committed { commit_ts, .. } if commit_ts == at);
    }
    assert_eq!([fixture.value(DEFAULT, "a/j").await, fixture.value(DEFAULT, "a/y").await], [None, Some("new".into())]);
}

fn rows(answer: Result<Answer, Error>) -> Result<usize, Reason> {
    match answer.map_err(|error| error.reason)? {
        Answer::Scan { entries, .. } => Ok(entries.len()),
        Answer::Changes(page) => Ok(page.changes.len()),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_read_at_a_timestamp_keeps_its_answer_or_fails() {
    let fixture = adopted().await;
    let wide = Interval::new("a/j", End::Key("b".into())).unwrap();
    for (refuse, seen, within) in [(true, 1, Err(Reason::FailedPrecondition)), (false, 0, Ok(1))] {
        let after = fixture.now().await;
        fixture.run(APP, put("k", "new")).await.unwrap();
        let at = fixture.now().await;
        let old_map = fixture.routes();
        let reads = |interval: &Interval| {
            let options = ReadOptions { read_ts: Some(at), ..ReadOptions::default() };
            [
                Request::Scan(ScanPageRequest { options, ..scan(interval.clone()) }),
                Request::Changes { query: ChangesQuery::new(interval.clone(), after, at), timeout_ms: None },
            ]
        };
        for read in reads(&wide) {
            assert_eq!(rows(fixture.run(DEFAULT, read).await), Ok(seen));
        }
        fixture.set_legacy(refuse).await;
        for (keyspace, interval, expected) in [
            (DEFAULT, wide.clone(), Err(Reason::SnapshotTooOld)),
            (DEFAULT, Interval::prefix("a/k"), within),
            (DEFAULT, Interval::prefix("b"), Ok(0)),
            (APP, Interval::all(), Ok(1)),
        ] {
            for read in reads(&interval) {
                assert_eq!(rows(run(&fixture.stale_node(&old_map), keyspace, read).await), expected, "{interval:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_without_a_timestamp_takes_another_if_the_prefix_changes_meanwhile() {
    let fixture = Arc::new(adopted().await);
    for (refuse, expected) in [(true, 0), (false, 1)] {
        let node = fixture.stale_node(&fixture.routes());
        let changing = Arc::clone(&fixture);
        fixture.on_timestamp(move |_| {
            let fixture = Arc::clone(&changing);
            fixture.clock.hook.lock().take();
            async move { fixture.set_legacy(refuse).await }.boxed()
        });
        assert_eq!(rows(run(&node, DEFAULT, Request::Scan(scan(Interval::prefix("a")))).await), Ok(expected));
    }
}
