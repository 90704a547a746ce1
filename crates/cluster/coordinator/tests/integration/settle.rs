//! Settling and retrying writes whose responses were lost.

use bytes::Bytes;
use drover_coordinator::Answer;
use drover_types::{Expectation, Interval, Outcome, Timestamp, Update, WriteKind};
use drover_wire::{IdempotencyKey, Request, WriteOptions};

use crate::support::*;

impl Fixture {
    async fn handled(&self, request: Request) -> Answer {
        self.coordinator.handle(request, soon()).await.unwrap()
    }

    /// Runs one batch of a delete of all keys, and returns the next batch's cursor.
    async fn delete(&self, cursor: Option<Bytes>, name: &'static str) -> Option<Bytes> {
        let idempotency = Some(IdempotencyKey { key: name.into(), not_after: Some(Timestamp::MAX) });
        let options = WriteOptions { idempotency, timeout_ms: None };
        match self.handled(Request::DeleteRange { interval: Interval::all(), cursor, options }).await {
            Answer::RangeDeleted { cursor, .. } => cursor,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_delete_batch_is_settled_by_its_start_key_or_cursor() {
    let fixture = Fixture::new().await;
    // One key in the first batch, two in the second.
    for key in ["a", "y", "z"] {
        fixture.put(key, "1").await.unwrap();
    }
    let cursor = fixture.delete(None, "first").await;
    assert!(cursor.is_some(), "the first batch ends with its group");
    assert_eq!(fixture.delete(cursor.clone(), "second").await, None);
    for (name, cursor, expect) in [("first", None, 1), ("second", cursor, 2)] {
        let key = Bytes::new();
        let not_after = Timestamp::MAX;
        let settle = Request::Settle {
            key,
            cursor,
            idempotency_key: name.into(),
            not_after,
            sent_here: false,
            timeout_ms: None,
        };
        match fixture.handled(settle).await {
            Answer::Settled(Outcome::RangeDeleted { deleted, .. }) => assert_eq!(deleted, expect, "{name}"),
            other => panic!("{name}: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_comparison_returns_the_originally_compared_value() {
    let fixture = Fixture::new().await;
    fixture.put("a", "1").await.unwrap();
    let compare = || {
        let update = Update::Put { value: "2".into(), ttl_ms: None };
        let kind = WriteKind::CompareAndSet { key: "a".into(), expect: Expectation::Absent, update };
        let idempotency = Some(IdempotencyKey { key: "once".into(), not_after: Some(Timestamp::MAX) });
        Request::Write { kind, options: WriteOptions { idempotency, timeout_ms: None } }
    };
    let first = fixture.handled(compare()).await;
    let Answer::Written(Outcome::CompareFailed { current: Some(met) }) = &first else { panic!("{first:?}") };
    assert_eq!(met.value, "1");
    assert_eq!(fixture.handled(compare()).await, first);
    for value in ["3", "4"] {
        fixture.put("a", value).await.unwrap();
        assert_eq!(fixture.handled(compare()).await, first, "it was overwritten since");
    }
    fixture.delete(None, "delete").await;
    assert_eq!(fixture.handled(compare()).await, first, "it was deleted since");
}
