//! Locks against a node that stores one key, loses responses, and never accepts a watch.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use drover_client::{Client, LockOptions, Reason, RetryPolicy};
use drover_wire::proto::v1::compare_and_set_request::Update;
use drover_wire::proto::v1::expectation::Expect;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::*;
use parking_lot::Mutex;

use super::common::{Action, Server};
use super::{script, single_server};

#[derive(Default)]
struct Key {
    version: Option<Version>,
    /// The number of writes, and the commit timestamp of the last.
    now: u64,
    loses_responses: bool,
    /// How many more requests are lost.
    outage: u32,
}

impl Key {
    fn answer(&mut self, call: &Call) -> Action {
        if self.outage > 0 {
            self.outage -= 1;
            return Action::HangUp;
        }
        let version = self.version.clone();
        let read_ts = self.now + 1;
        let answer = match call {
            Call::Get(_) => Answer::Get(GetResponse { version, read_ts }),
            Call::BatchGet(_) => {
                Answer::BatchGet(BatchGetResponse { versions: vec![MaybeVersion { version }], read_ts })
            }
            Call::LatestCommitTs(_) => Answer::LatestCommitTs(LatestCommitTsResponse { commit_ts: 0 }),
            Call::Settle(_) => {
                let verdict = settle_response::Verdict::Applied.into();
                Answer::Settle(SettleResponse { verdict, succeeded: true, commit_ts: self.now })
            }
            Call::CompareAndSet(request) => {
                let found = version.map_or(Expect::Absent(Unit {}), |version| Expect::CommitTs(version.commit_ts));
                let succeeded = request.expect.clone().unwrap().expect == Some(found);
                if succeeded {
                    self.now += 1;
                    self.version = match request.update.clone().unwrap() {
                        Update::Put(put) => Some(Version { value: put.value, commit_ts: self.now, expire_at: 0 }),
                        Update::Delete(_) => None,
                    };
                    if self.loses_responses {
                        return Action::HangUp;
                    }
                }
                Answer::CompareAndSet(CompareAndSetResponse { succeeded, commit_ts: self.now, current: None })
            }
            other => panic!("{other:?} is not expected"),
        };
        Action::Answer(answer, 0)
    }
}

async fn start() -> (Server, Client, Arc<Mutex<Key>>) {
    let key = Arc::<Mutex<Key>>::default();
    let stored = key.clone();
    let server = single_server(script(move |call| stored.lock().answer(call))).await;
    let client = Client::builder().endpoints([server.endpoint()]).retry(RetryPolicy::never()).connect().await.unwrap();
    (server, client, key)
}

async fn writes(key: &Mutex<Key>, count: u64) {
    while key.lock().now < count {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Hazard H73.
#[tokio::test]
async fn a_holder_that_missed_its_expiry_can_neither_commit_nor_release() {
    let (_server, client, key) = start().await;
    let old = client.lock("l").await.unwrap();
    key.lock().version = None;
    let new = client.lock("l").await.unwrap();
    assert!(old.token() < new.token());
    assert_eq!(old.check(&client.begin()).await.unwrap_err().reason, Reason::FailedPrecondition);
    assert_eq!(old.release().await.unwrap_err().reason, Reason::FailedPrecondition);
    let txn = client.begin();
    new.check(&txn).await.unwrap();
    assert_eq!(txn.contents().read_keys, ["l"]);
}

#[tokio::test]
async fn only_a_wait_without_a_limit_may_begin_during_an_outage() {
    let (_server, client, key) = start().await;
    key.lock().outage = 6;
    assert!(client.lock_with("l", LockOptions::default().wait(Duration::from_secs(60))).await.is_err());
    assert_eq!(client.lock("l").await.unwrap().token(), 1);
}

#[tokio::test]
async fn an_acquisition_without_a_response_is_settled() {
    let (_server, client, key) = start().await;
    key.lock().loses_responses = true;
    assert_eq!(client.lock("l").await.unwrap().token(), 1);
}

#[tokio::test]
async fn a_holder_recognizes_its_own_unconfirmed_renewal() {
    let (_server, client, key) = start().await;
    let guard = client.lock("l").await.unwrap();
    let first = key.lock().version.clone().unwrap().value;
    let value = str::from_utf8(&first).unwrap().replace(" 0 ", " 1 ").into();
    key.lock().version = Some(Version { value, commit_ts: 7, expire_at: 0 });
    assert_eq!(client.holder("l").await.unwrap().unwrap().token, 1);
    guard.release().await.unwrap();
    assert_eq!(key.lock().version, None);
}

#[tokio::test]
async fn a_lock_without_confirmed_renewals_is_lost_but_kept_until_its_release() {
    let (_server, client, key) = start().await;
    let guard = client.lock_with("l", LockOptions::default().ttl(Duration::from_secs(1))).await.unwrap().unwrap();
    key.lock().loses_responses = true;
    assert!(guard.lost().await.message.contains("not renewed in time"));
    assert!(guard.is_lost() && key.lock().version.is_some());
    assert_eq!(guard.release().await.unwrap_err().reason, Reason::FailedPrecondition);
}

#[tokio::test]
async fn a_cancelled_acquisition_is_released() {
    let (_server, client, key) = start().await;
    // The node writes before it responds, so the call cannot complete first.
    tokio::select! {
        biased;
        () = std::future::poll_fn(|_| if key.lock().now == 0 { Poll::Pending } else { Poll::Ready(()) }) => {}
        acquired = client.lock("l") => panic!("{acquired:?}"),
    }
    writes(&key, 2).await;
    assert_eq!(key.lock().version, None);
}

#[tokio::test]
async fn a_ttl_out_of_range_is_refused() {
    let (_server, client, _) = start().await;
    for ttl in [Duration::ZERO, Duration::from_millis(999), Duration::MAX] {
        let refused = client.lock_with("l", LockOptions::default().ttl(ttl)).await.unwrap_err();
        assert_eq!(refused.reason, Reason::InvalidArgument);
    }
}
