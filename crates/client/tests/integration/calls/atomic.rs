//! Atomic operations that lose a response, or that the cluster does not have yet.

use drover_wire::proto::v1::settle_response::Verdict;
use drover_wire::proto::v1::{IncrementResponse, compare_and_set_request};

use super::*;

async fn connect(server: &Server) -> Client {
    let builder = Client::builder().endpoints([server.endpoint()]).deadline(Duration::from_secs(60));
    builder.retry(RetryPolicy::never()).connect().await.unwrap()
}

/// The first increments fail with `errors`. The next returns 1 if it has the first one's idempotency key, or else 2.
async fn increment(errors: &[&Error], verdict: Verdict) -> Result<i64, Certainty> {
    let errors: Vec<Error> = errors.iter().copied().cloned().collect();
    let (sent, first) = (AtomicUsize::new(0), std::sync::OnceLock::new());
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
    let (lost, old_node) = (
        Error::unknown(Reason::TimeoutIndefinite, "lost"),
        Error::definite(Reason::InvalidArgument, "call is missing"),
    );
    assert_eq!(increment(&[&lost], Verdict::Applied).await, Ok(1));
    assert_eq!(increment(&[&lost], Verdict::Never).await, Ok(2));
    assert_eq!(increment(&[&lost], Verdict::Unspecified).await, Err(Certainty::Unknown));
    assert_eq!(increment(&[&lost, &old_node], Verdict::Applied).await, Err(Certainty::Unknown));
    assert_eq!(increment(&[&Error::unknown(Reason::IdempotencyExpired, "late")], Verdict::Applied).await, Ok(2));
}

#[tokio::test]
async fn below_version_0_4_the_client_compares_and_sets() {
    let value = std::sync::Mutex::new(bytes::Bytes::from("1"));
    let script = script(move |call| {
        let mut value = value.lock().unwrap();
        let answer = match call {
            Call::BatchGet(_) => {
                let version = Some(Version { value: value.clone(), commit_ts: 5, expire_at: 0 });
                Answer::BatchGet(BatchGetResponse { versions: vec![MaybeVersion { version }], read_ts: 6 })
            }
            Call::CompareAndSet(request) if let Some(compare_and_set_request::Update::Put(put)) = &request.update => {
                *value = put.value.clone();
                Answer::CompareAndSet(CompareAndSetResponse { succeeded: true, commit_ts: 8, current: None })
            }
            _ => return failed(&Error::definite(Reason::FailedPrecondition, "atomic operations need more")),
        };
        Action::Answer(answer, 0)
    });
    let server = Server::with_admin(1, Vec::new(), AdminResponses::default(), script).await;
    let client = connect(&server).await;
    assert_eq!(client.append("n", "2").await, Ok(2));
    assert_eq!(client.swap("n", "5").await.unwrap().unwrap().value, "12");
    assert_eq!(client.increment("n", 1).await, Ok(6));
}
