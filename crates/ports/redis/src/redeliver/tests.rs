//! Records on an empty transaction.

use drover_types::{Interval, Timestamp};

use super::layout::*;
use super::records::{Step, reindex};
use super::*;
use crate::rows::expiry;
use crate::{Context, Db, testing};

/// Runs commands that semicolons separate, and returns the last reply.
async fn call(txn: &mut Txn, commands: &str) -> String {
    let mut reply = String::new();
    for command in commands.split(';') {
        reply = testing::run(&mut Db::new(txn, &Context::default()), command).await;
    }
    reply
}

/// Runs a pop that records the list `q`, and returns the keys of its records.
async fn pop(txn: &mut Txn, command: &str, pop: u64, spare: Bytes) -> Vec<Bytes> {
    let recording = Recording { owner: 1, connection: 2, pop, lists: vec!["q".into()], spare, if_job: Vec::new() };
    let claim = Arc::new(Claim::new(recording));
    let context = Context { claim: Some(Arc::clone(&claim)), ..Context::default() };
    testing::run(&mut Db::new(txn, &context), command).await;
    claim.written.lock().clone()
}

async fn segments(txn: &mut Txn) -> Vec<Segment> {
    let rows = txn.scan(Interval::prefix(INDEX_PREFIX), false, usize::MAX).await.unwrap();
    rows.into_iter().map(|(key, row)| Segment::decode(&key, row.value).unwrap()).collect()
}

/// Returns every record twice, as two nodes may, and checks that no row of a segment remains.
async fn reclaim_all(txn: &mut Txn) {
    for segment in segments(txn).await {
        let mut keys = txn.keys(Interval::prefix(segment.prefix()), usize::MAX).await.unwrap();
        keys.reverse();
        for step in [Step::Seal, Step::Return(keys.clone()), Step::Return(keys), Step::Remove] {
            step.apply(&mut Db::new(txn, &Context::default()), &segment).await.unwrap();
        }
    }
    assert_eq!(segments(txn).await, []);
    assert_eq!(txn.count(Interval::prefix(directory_key(b"q"))).await, Ok(0));
}

#[test]
fn golden_bytes() {
    let segment = Segment { owner: 1, id: 2, list: "q".into() };
    assert_eq!(segment.index_key(), "\0\0p\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02");
    assert_eq!(lease_key(1), "\0\0o\0\0\0\0\0\0\0\x01");
    assert_eq!(directory_key(b"q"), "q\0\x01\0popped");
    assert_eq!(encode_directory(&[(2, 1)]), "\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01");
    let key = RecordKey { prefix: &segment.prefix(), connection: 3, pop: 4, index: 5, is_back: true };
    let stored = "q\0\x01\0popped\0\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\x05\x01";
    assert_eq!(key.encode(), stored);
    assert_eq!(RecordKey::decode(stored.as_bytes()), Some(key));
    let is_restored = |row: Bytes| drover_types::protocols::REDIS.restores_unchanged(&row);
    assert!(is_restored(segment.index_key()) && !is_restored(lease_key(1)));
}

#[tokio::test]
async fn elements_return_to_their_end_unless_a_client_has_deleted_the_list() {
    for (command, between, expected) in [
        ("LPOP q 2", "LPUSH q x", "[a, b, x, c]"),
        ("BRPOP none q 0", "RPUSH q x", "[a, b, x, c]"),
        ("LMPOP 1 q RIGHT COUNT 9", "PING", "[a, b, c]"),
        ("BLPOP other q 0", "PING", "[a, b, c]"),
        ("LPOP q", "LPOP q 2", "[a]"),
        ("LPOP q", "RENAME q new", "[a]"),
        ("LPOP q", "DEL q; RPUSH q x", "[x]"),
        ("LPOP q 3", "UNLINK q", "[]"),
        ("LPOP q", "EXPIRE q 0", "[]"),
        ("LPOP q", "RENAME other q", "[1]"),
        ("LPOP q", "SORT other STORE q", "[1]"),
        ("LPOP q", "SET q x", "WRONGTYPE"),
    ] {
        let txn = &mut Txn::empty(Timestamp::ZERO);
        call(txn, "RPUSH q a b c; RPUSH other 1").await;
        pop(txn, command, 1, Bytes::new()).await;
        call(txn, between).await;
        reclaim_all(txn).await;
        let found = call(txn, "LRANGE q 0 -1").await;
        assert!(found.starts_with(expected), "{command}; {between}: {found}");
    }
}

#[tokio::test]
async fn records_follow_the_expiry_of_their_list() {
    for (between, now_ms, expected) in [
        ("LPOP q", 40, ["[a]", "60"]),
        ("LPOP q", 100, ["[]", "-2"]),
        ("PEXPIRE q 10", 40, ["[]", "-2"]),
        ("PEXPIRE q 300", 200, ["[a, b]", "100"]),
        ("PERSIST q", 200, ["[a, b]", "-1"]),
    ] {
        let txn = &mut Txn::empty(Timestamp::ZERO);
        call(txn, "RPUSH q a b; PEXPIRE q 100").await;
        pop(txn, "LPOP q", 1, Bytes::new()).await;
        call(txn, between).await;
        txn.advance(expiry(now_ms));
        reclaim_all(txn).await;
        assert_eq!([call(txn, "LRANGE q 0 -1").await, call(txn, "PTTL q").await], expected, "{between}");
    }
}

#[tokio::test]
async fn a_pop_overwrites_its_spare_only_at_the_same_end_of_an_open_segment() {
    let txn = &mut Txn::empty(Timestamp::ZERO);
    call(txn, "RPUSH q a b c d").await;
    let first = pop(txn, "LPOP q", 1, Bytes::new()).await;
    assert_eq!(pop(txn, "LPOP q", 2, first[0].clone()).await, first);
    assert_ne!(pop(txn, "RPOP q", 3, first[0].clone()).await, first);
    let sealed = segments(txn).await.remove(0);
    Step::Seal.apply(&mut Db::new(txn, &Context::default()), &sealed).await.unwrap();
    reindex(&mut Db::new(txn, &Context::default()), "q".into()).await.unwrap();
    assert_eq!(segments(txn).await.len(), 1, "a sealed segment keeps its owner");
    assert!(!pop(txn, "LPOP q", 4, first[0].clone()).await[0].starts_with(&sealed.prefix()));
    assert_eq!([call(txn, "DBSIZE").await, call(txn, "KEYS *").await], ["0", "[]"]);
    reclaim_all(txn).await;
    assert_eq!(call(txn, "SORT q ALPHA").await, "[b, c, d]");
}
