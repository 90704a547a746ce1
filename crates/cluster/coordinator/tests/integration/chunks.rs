//! Transactions that exceed the limits of a request.

use bytes::Bytes;
use drover_coordinator::keyspace::Sender;
use drover_coordinator::txn::LockSweep;
use drover_coordinator::{CommitPart, CoordinatorOptions};
use drover_raftgroup::GroupOptions;
use drover_types::{Error, KeyspaceId, Limits, Mutation, Reason, Timestamp, TxnDecide, TxnUpdate, TxnWrite, WriteKind};

use crate::support::*;

/// A fixture whose requests may write 100 keys.
async fn fixture() -> Fixture {
    let limits = Limits { txn_mutations: 100, ..Limits::default() };
    Fixture::with(CoordinatorOptions { limits, txn_lock_ttl: TTL, ..Default::default() }, GroupOptions::default()).await
}

/// Writes 5,000 keys of each of `sides`, after reading the key `b`.
async fn commit(fixture: &Fixture, id: u8, start_ts: Timestamp, sides: &[&str]) -> Result<Timestamp, Error> {
    let keys = sides.iter().flat_map(|side| (0..5_000).map(move |n| Bytes::from(format!("{side}{n:04}"))));
    let mutations = keys.map(|key| Mutation { key, update: TxnUpdate::Put { value: "large".into(), ttl_ms: None } });
    let request = request(id, start_ts, mutations.collect(), &["b"]);
    let part = CommitPart { sender: Sender::Native, keyspace: KeyspaceId::DEFAULT, request };
    fixture.coordinator.commit_large(part, Default::default(), None, Limits::default(), soon()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_commit_takes_effect_at_one_timestamp_in_many_entries() {
    for (sides, keys) in [(&["a"][..], ["a0000", "a4999"]), (&["a", "z"], ["a2500", "z4999"])] {
        let fixture = fixture().await;
        let (_, before) = fixture.locks_and_entries();
        let commit_ts = commit(&fixture, 1, fixture.now().await, sides).await.unwrap();
        let (locks, after) = fixture.locks_and_entries();
        assert!(locks == 0 && after - before >= 8 * sides.len() as u64, "{locks} locks, {} entries", after - before);
        for key in keys {
            assert_eq!(fixture.value_at(key, commit_ts).await, Ok(Some("large".into())));
            assert_eq!(fixture.value_at(key, Timestamp::from_raw(commit_ts.raw() - 1)).await, Ok(None));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_conflict_leaves_nothing_of_a_large_commit() {
    let fixture = fixture().await;
    for (id, changed) in [(1, "z4999"), (2, "b")] {
        let start_ts = fixture.now().await;
        fixture.put(changed, "other").await.unwrap();
        assert_eq!(commit(&fixture, id, start_ts, &["a", "z"]).await.unwrap_err().reason, Reason::TxnConflict);
        assert_eq!(fixture.locks_and_entries().0, 0);
        assert_eq!(fixture.value_at("a0001", fixture.now().await).await, Ok(None));
    }
}

/// Hazard H42.
#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_finishes_a_large_commit_that_lost_its_coordinator() {
    let fixture = fixture().await;
    let start_ts = fixture.now().await;
    let txn = fixture.prepare(7, start_ts, &["a", "b", "x", "y", "z"]).await;
    let commit_ts = fixture.now().await;
    let remote = ["a", "a", "b", "x", "z"].map(Bytes::from).to_vec();
    let decide = TxnDecide { txn, start_ts, commit_ts, fingerprint: 0, keys: vec!["a".into()], remote };
    write(&fixture.group("a"), WriteKind::Txn(Box::new(TxnWrite::Decide(decide)))).await.unwrap();
    fixture.clock.advance(TTL * 2);
    fixture.coordinator.run_lock_sweep(&fixture.group("a"), &mut LockSweep::default(), soon()).await.unwrap();
    assert_eq!(fixture.locks_and_entries().0, 0);
    assert_eq!(fixture.value_at("y", commit_ts).await, Ok(Some("prepared".into())));
}
