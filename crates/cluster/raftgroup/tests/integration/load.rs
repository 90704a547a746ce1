//! What a leader counts as load.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use drover_raftgroup::GroupOptions;
use drover_types::{
    Attempt, Interval, Mutation, ReadOp, ReadSet, ScanLimits, ScanRequest, TxnCommit, TxnId, TxnRef, TxnWrite, Update,
    WriteKind,
};

use crate::support::{Fixture, observed, soon};

#[tokio::test(flavor = "multi_thread")]
async fn client_requests_count_by_their_size_and_housekeeping_does_not() {
    let options = GroupOptions { load_window: Some(Duration::from_secs(3_600)), ..GroupOptions::default() };
    let fixture = Fixture::with(options).await;
    let group = &fixture.group;
    let read_ts = fixture.put("a", &"v".repeat(8 << 10)).await.unwrap();
    assert_eq!(group.stats().load(), 3);

    let buffer = Bytes::from(vec![b'a'; 1 << 10]);
    let limits = ScanLimits::default();
    let scan = |count_only| {
        let interval = Interval::all();
        ReadOp::Scan(ScanRequest {
            interval,
            read_ts,
            reverse: false,
            keys_only: false,
            count_only,
            limits,
            prefixes_only: false,
        })
    };
    for (op, units) in [
        (ReadOp::Get { key: buffer.slice(..1), read_ts: None }, 3),
        (ReadOp::Get { key: "absent".into(), read_ts: Some(read_ts) }, 1),
        (ReadOp::BatchGet { keys: vec!["a".into(), "absent".into()], read_ts }, 3),
        (ReadOp::BatchGet { keys: Vec::new(), read_ts }, 0),
        (ReadOp::LatestCommitTs { key: "a".into() }, 1),
        (scan(false), 3),
        (scan(true), 1),
        (ReadOp::Locks { interval: Interval::all(), limit: 1 }, 0),
    ] {
        let before = group.stats().load();
        group.serve_read(op.clone(), observed(), None, soon()).await.unwrap();
        assert_eq!(group.stats().load() - before, units, "{op:?}");
    }
    assert!(buffer.is_unique(), "a sample keeps the request's buffer");

    let update = Update::Put { value: vec![0; 100 << 10].into(), ttl_ms: None };
    let commit = TxnCommit {
        txn: TxnRef { id: TxnId([1; 16]), attempt: Attempt { number: 1, coordinator: 1 } },
        start_ts: read_ts,
        mutations: ["x", "y"].map(|key| Mutation { key: key.into(), update: update.clone().into() }).into(),
        reads: ReadSet { keys: vec!["m".into()], intervals: vec![Interval::prefix("z/")] },
    };
    fixture.write(WriteKind::Txn(Box::new(TxnWrite::Commit(commit))), None).await.unwrap();
    let samples = group.load_history().unwrap().samples;
    assert_eq!(samples.len(), 15 + 51);
    let transactions: Vec<_> = samples.iter().filter_map(|sample| sample.txn.as_deref()).collect();
    let keys = [&b"m"[..], b"x", b"y", b"z/", b"z/\xff"].map(Bytes::from_static);
    assert_eq!(transactions, [&keys[..]; 51], "only the commit has a transaction, with its reads and writes");
    let written: BTreeSet<_> = samples.into_iter().filter(|sample| sample.is_write).map(|sample| sample.key).collect();
    assert_eq!(written, ["a", "x", "y"].map(Bytes::from).into());
    fixture.close().await;
}
