//! Updates whose first write has an unknown outcome.

use drover_wire::proto::v1::settle_response::Verdict;
use drover_wire::proto::v1::txn_state::Kind;

use super::*;

/// Increments a counter that holds 10, or 20 after the first write. Returns the result and the number of writes.
/// The server refuses to settle without a `verdict`, and to abort without `aborted`.
async fn increment(
    expire_at: u64,
    verdict: Option<(Verdict, bool)>,
    aborted: Option<TxnState>,
) -> (Result<i64, Certainty>, usize) {
    let writes = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&writes);
    let script = script(move |call| {
        let answer = match (call, verdict) {
            (Call::BatchGet(_), _) => {
                let value = if seen.load(Ordering::SeqCst) == 0 { "10" } else { "20" }.into();
                let version = Some(Version { value, commit_ts: 5, expire_at });
                Answer::BatchGet(BatchGetResponse { versions: vec![MaybeVersion { version }], read_ts: 6 })
            }
            (Call::Settle(_), Some((verdict, succeeded))) => {
                Answer::Settle(SettleResponse { verdict: verdict.into(), succeeded, commit_ts: 7 })
            }
            (Call::Settle(_), None) => return failed(&Error::definite(Reason::Unavailable, "no leader")),
            _ if seen.fetch_add(1, Ordering::SeqCst) == 0 => {
                return failed(&Error::unknown(Reason::TimeoutIndefinite, "lost"));
            }
            (Call::Commit(_), _) => Answer::Commit(TxnCommitResponse { commit_ts: 8 }),
            _ => Answer::CompareAndSet(CompareAndSetResponse { succeeded: true, commit_ts: 8, current: None }),
        };
        Action::Answer(answer, 0)
    });
    let server = Server::with_admin(1, Vec::new(), AdminResponses { aborted, ..Default::default() }, script).await;
    let builder = Client::builder().endpoints([server.endpoint()]).deadline(Duration::from_secs(60));
    let client = builder.retry(RetryPolicy::never()).connect().await.unwrap();
    let mut sum = 0;
    let add = |current: Option<&drover_client::Versioned>| {
        let (edit, count) = drover_client::Edit::increment(current, 1, None)?;
        sum = count;
        Ok::<_, Error>(edit)
    };
    let updated = client.update("n", add).await;
    (updated.map(|_| sum).map_err(|error| error.certainty), writes.load(Ordering::SeqCst))
}

#[tokio::test]
async fn an_update_runs_again_only_if_its_write_can_never_apply() {
    let applied = (Ok(11), 1);
    let rerun = (Ok(21), 2);
    let unknown = (Err(Certainty::Unknown), 1);
    assert_eq!(increment(0, Some((Verdict::Applied, true)), None).await, applied);
    assert_eq!(increment(0, Some((Verdict::Applied, false)), None).await, rerun);
    assert_eq!(increment(0, Some((Verdict::Never, false)), None).await, rerun);
    assert_eq!(increment(0, None, None).await, unknown);
    let state = |kind: Kind, settled| Some(TxnState { kind: kind.into(), settled, commit_ts: 7, ..Default::default() });
    assert_eq!(increment(99, None, state(Kind::Committed, false)).await, applied);
    assert_eq!(increment(99, None, state(Kind::RolledBack, true)).await, rerun);
    assert_eq!(increment(99, None, state(Kind::RolledBack, false)).await, unknown);
    assert_eq!(increment(99, None, None).await, unknown);
}
