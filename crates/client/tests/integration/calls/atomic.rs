//! Atomic operations that lose a response.

use drover_wire::proto::v1::IncrementResponse;
use drover_wire::proto::v1::settle_response::Verdict;

use super::*;

async fn connect(server: &Server) -> Client {
    let builder = Client::builder().endpoints([server.endpoint()]).deadline(Duration::from_secs(60));
    builder.retry(RetryPolicy::never()).connect().await.unwrap()
}

/// The first increments fail with `errors`. The next returns 1 if it has the first one's idempotency key, or else 2.
async fn increment(errors: &[&Error], verdict: Verdict) -> Result<i64, Certainty> {
    let errors: Vec<Error> = errors.iter().copied().cloned().collect();
    let sent = AtomicUsize::new(0);
    let first = std::sync::OnceLock::new();
    let script = script(move |call| {
        let Call::Increment(request) = call else {
            return Action::Answer(
                Answer::Settle(SettleResponse { verdict: verdict.into(), succeeded: true, commit_ts: 7 }),
                0,
            );
        };
        let key = request.options.clone().unwrap().idempotency_key;
        let count = if *first.get_or_init(|| key.clone()) == key { 1 } else { 2 };
        let answer = Action::Answer(Answer::Increment(IncrementResponse { commit_ts: 7, count }), 0);
        errors.get(sent.fetch_add(1, Ordering::SeqCst)).map_or(answer, failed)
    });
    let server = Server::with_admin(1, Vec::new(), AdminResponses::default(), script).await;
    connect(&server).await.increment("n", 1).await.map_err(|error| error.certainty)
}

#[tokio::test]
async fn an_operation_gets_a_new_key_only_if_it_can_never_apply() {
    let lost = Error::unknown(Reason::TimeoutIndefinite, "lost");
    let refused = Error::definite(Reason::FailedPrecondition, "refused");
    assert_eq!(increment(&[&lost], Verdict::Applied).await, Ok(1));
    assert_eq!(increment(&[&lost], Verdict::Never).await, Ok(2));
    assert_eq!(increment(&[&lost], Verdict::Unspecified).await, Err(Certainty::Unknown));
    assert_eq!(increment(&[&lost, &refused], Verdict::Applied).await, Err(Certainty::Unknown));
    assert_eq!(increment(&[&Error::unknown(Reason::IdempotencyExpired, "late")], Verdict::Applied).await, Ok(2));
}
