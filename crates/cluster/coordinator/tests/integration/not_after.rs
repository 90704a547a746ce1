//! Transactions with a bound on their commit timestamp.

use std::time::Duration;

use drover_coordinator::keyspace::Sender;
use drover_coordinator::{Answer, CoordinatorOptions};
use drover_raftgroup::GroupOptions;
use drover_types::{Reason, Timestamp};
use drover_wire::{CommitRequest, Request};

use crate::support::*;

/// Every error must be definite.
async fn commit_by(fixture: &Fixture, commit: CommitRequest, not_after: Timestamp) -> Result<Timestamp, Reason> {
    let request = Request::Commit(commit);
    match fixture.coordinator.execute(Sender::Native, request, Some(not_after), soon(), &|_| Ok(())).await {
        Ok(Answer::Committed(commit_ts)) => Ok(commit_ts),
        Err(error) if !error.is_unknown() => Err(error.reason),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_commits_by_its_not_after_or_never() {
    // This horizon limits only single writes.
    let options = GroupOptions { not_after_horizon: Some(Duration::from_secs(1)), ..GroupOptions::default() };
    let fixture = Fixture::with(CoordinatorOptions::default(), options).await.with_catalog().await;
    for (id, [timely, late]) in [(1, [["a", "b"], ["c", "d"]]), (3, [["e", "y"], ["f", "z"]])] {
        let start_ts = fixture.now().await;
        let not_after = Timestamp::new(start_ts.physical().saturating_add_ms(2_000), 0);
        let commit = |id, number, keys: [&'static str; 2]| {
            let first = request(id, start_ts, keys.map(|key| set(key, "v")).into(), &[]);
            commit_by(&fixture, CommitRequest { number, ..first }, not_after)
        };
        let commit_ts = commit(id, 1, timely).await.unwrap();
        assert!(commit_ts <= not_after);
        fixture.clock.advance(Duration::from_secs(2));
        for number in [1, 2] {
            assert_eq!(commit(id, number, timely).await, Ok(commit_ts), "{timely:?}");
            assert_eq!(commit(id + 1, number, late).await, Err(Reason::TxnConflict), "{late:?}");
            fixture.unlocked().await;
        }
        for key in late {
            assert_eq!(fixture.value_at(key, fixture.now().await).await, Ok(None));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_snapshot_counts_without_writes() {
    let fixture = Fixture::new().await;
    let before = fixture.now().await;
    let start_ts = fixture.now().await;
    for (not_after, expected) in [(start_ts, Ok(start_ts)), (before, Err(Reason::TxnConflict))] {
        assert_eq!(commit_by(&fixture, request(1, start_ts, vec![], &["a"]), not_after).await, expected);
    }
}
