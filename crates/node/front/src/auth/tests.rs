//! The authority against a catalog in memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::access::{Access, AccessRow, Grant, Token};
use drover_coordinator::cursor::Cursor;
use drover_tls::Subject;
use drover_types::{Error, PhysicalMs, Reason, Timestamp, TxnId};
use drover_wire::Request;
use drover_wire::proto::v1;
use drover_wire::proto::v1::session_call::Call;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::source::Reading;
use super::*;
use crate::describe::{Keys, describe};

const SECOND: Duration = Duration::from_secs(1);
const FREEZE: Operation = Operation::new("Freeze", &[Privilege::Operate]);

#[derive(Default)]
struct Leader {
    access: Access,
    is_cut_off: bool,
    /// Holds back the responses while it is locked.
    network: Arc<tokio::sync::Mutex<()>>,
    polls: usize,
}

struct Node {
    leader: Arc<Mutex<Leader>>,
    authority: Arc<Authority>,
}

impl Node {
    /// User `ada` reads `r/`, writes `w/`, and does both on `b/`.
    fn start() -> Self {
        Self::enforcing(true)
    }

    fn enforcing(enforces: bool) -> Self {
        let grants = [["r/", "b/"].map(|p| Grant::Read(p.into())), ["w/", "b/"].map(|p| Grant::Write(p.into()))];
        let role = AccessRow::Role("app".into(), grants.into_iter().flatten().collect());
        let access = [role, AccessRow::User("ada".into(), ["app".into()].into())].into_iter().collect();
        let leader = Arc::new(Mutex::new(Leader { access, ..Leader::default() }));
        let authority = Authority::new(enforces);
        authority.wanted.get_or_init(Notify::new);
        let polled = Arc::clone(&leader);
        let began = Instant::now();
        tokio::spawn(Arc::clone(&authority).follow(move |known| {
            let mut leader = polled.lock();
            leader.polls += 1;
            let access = Some(leader.access.clone()).filter(|access| Some(access.revision) != known);
            let cluster_time = PhysicalMs::new(began.elapsed().as_millis() as u64).unwrap();
            let is_cut_off = leader.is_cut_off;
            let network = Arc::clone(&leader.network);
            async move {
                drop(network.lock().await);
                if is_cut_off {
                    Err(Error::definite(Reason::Timeout, ""))
                } else {
                    Ok(Reading { access: access.map(|access| (access, Default::default())), cluster_time })
                }
            }
        }));
        Self { leader, authority }
    }

    fn change(&self, change: impl FnOnce(&mut Access)) {
        let access = &mut self.leader.lock().access;
        change(access);
        access.revision += 1;
    }

    /// Cuts the node off, as if that had happened `age` ago.
    fn cut_off_for(&self, age: Duration) {
        self.leader.lock().is_cut_off = true;
        self.authority.policy.send_modify(|policy| policy.as_mut().unwrap().proof.at = Instant::now() - age);
    }

    fn issue(&self, expires_ms: u64) -> String {
        let (token::Bearer { id, user, hash }, text) = token::generate("ada");
        let created = PhysicalMs::default();
        let expires = PhysicalMs::new(expires_ms).unwrap();
        self.change(|access| drop(access.tokens.insert(id, Token { id, user, hash, created, expires })));
        text
    }

    async fn caller(&self, subject: Option<Subject>, token: Option<&str>) -> Result<Caller, Error> {
        let credentials = Credentials::tls(None, subject.as_ref());
        self.authority.identify(token.map_or(credentials, |token| credentials.with_token(token.as_bytes()))).await
    }

    async fn user(&self, name: &str) -> Result<Caller, Error> {
        self.caller(Some(Subject::User(name.to_owned())), None).await
    }

    async fn bearer(&self, token: &str) -> Result<Caller, Error> {
        self.caller(None, Some(token)).await
    }
}

fn outcome<T>(result: Result<T, Error>) -> &'static str {
    result.map_or_else(|error| error.name(), |_| "OK")
}

/// One of each request on the keys with `prefix`, with the rights that it needs there.
fn requests(prefix: &str) -> Vec<(&'static str, Call)> {
    let key = || Bytes::from(format!("{prefix}/k"));
    let range = || v1::KeyRange { start: format!("{prefix}/").into(), end: Some(format!("{prefix}0").into()) };
    let options = || Some(v1::Options { idempotency_key: "i".into(), not_after: 1, ..Default::default() });
    let cursor = Cursor { request: 0, read_ts: Timestamp::ZERO, next: key() }.encode();
    let delete = |key| v1::Mutation { key, update: Some(v1::mutation::Update::Delete(v1::DeleteUpdate {})) };
    let commit = || v1::TxnCommitRequest {
        txn_id: vec![1; 16].into(),
        attempt: 1,
        start_ts: 1,
        mutations: vec![delete("b/first".into())],
        ..Default::default()
    };
    let compare = v1::CompareAndSetRequest {
        key: key(),
        expect: Some(v1::Expectation { expect: Some(v1::expectation::Expect::Absent(v1::Unit {})) }),
        update: Some(v1::compare_and_set_request::Update::Delete(v1::DeleteUpdate {})),
        options: None,
    };
    let scan = |range| v1::ScanRequest { range: Some(range), ..Default::default() };
    let mutations = vec![delete("b/first".into()), delete(key())];
    vec![
        ("r", Call::Get(v1::GetRequest { key: key(), options: None })),
        ("r", Call::LatestCommitTs(v1::LatestCommitTsRequest { key: key(), options: None })),
        ("r", Call::BatchGet(v1::BatchGetRequest { keys: vec!["b/first".into(), key()], options: None })),
        ("r", Call::Scan(scan(range()))),
        ("r", Call::Scan(v1::ScanRequest { count_only: true, reverse: true, ..scan(range()) })),
        ("all", Call::Scan(scan(v1::KeyRange { end: None, ..range() }))),
        ("all", Call::Scan(v1::ScanRequest { reverse: true, ..scan(v1::KeyRange { start: "".into(), ..range() }) })),
        ("all", Call::Scan(scan(v1::KeyRange { start: "b/".into(), end: Some("r0".into()) }))),
        ("w", Call::Put(v1::PutRequest { key: key(), ..Default::default() })),
        ("w", Call::Delete(v1::DeleteRequest { key: key(), options: None })),
        ("rw", Call::CompareAndSet(compare)),
        ("rw", Call::Increment(v1::IncrementRequest { key: key(), ..Default::default() })),
        ("rw", Call::Append(v1::AppendValueRequest { key: key(), ..Default::default() })),
        ("rw", Call::Swap(v1::SwapRequest { key: key(), ..Default::default() })),
        ("rw", Call::DeleteRange(v1::DeleteRangeRequest { range: Some(range()), ..Default::default() })),
        ("w", Call::Settle(v1::SettleRequest { key: key(), options: options(), ..Default::default() })),
        ("w", Call::Settle(v1::SettleRequest { cursor, options: options(), ..Default::default() })),
        ("all", Call::Settle(v1::SettleRequest { cursor: key(), options: options(), ..Default::default() })),
        ("w", Call::Commit(v1::TxnCommitRequest { mutations, ..commit() })),
        ("r", Call::Commit(v1::TxnCommitRequest { read_keys: vec![key()], ..commit() })),
        ("r", Call::Commit(v1::TxnCommitRequest { read_ranges: vec![range()], ..commit() })),
    ]
}

#[tokio::test]
async fn a_request_needs_its_whole_footprint() {
    let ada = Node::start().user("ada").await.unwrap();
    for (prefix, rights) in [("r", "r"), ("w", "w"), ("b", "rw"), ("x", "")] {
        for (needed, call) in requests(prefix) {
            let mut request = Request::try_from(v1::SessionCall { id: 1, call: Some(call) }).unwrap();
            let footprint = describe(&mut request).map(|it| Footprint::Keys(it.keyspace, it.keys)).unwrap();
            let decided = ada.authorize(footprint, (Instant::now() + 60 * SECOND).into_std()).await;
            assert_eq!(
                outcome(decided),
                if rights.contains(needed) { "OK" } else { "PERMISSION_DENIED" },
                "{request:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_new_token_or_role_works_at_once_although_an_older_poll_is_in_flight() {
    let node = Node::start();
    let network = Arc::clone(&node.leader.lock().network);
    let delayed = network.lock().await;
    while node.leader.lock().polls == 0 {
        tokio::task::yield_now().await;
    }
    let token = node.issue(999_000);
    let mut first_use = Box::pin(node.bearer(&token));
    assert!(futures::poll!(&mut first_use).is_pending());
    drop(delayed);
    let ada = first_use.await.unwrap();
    assert_eq!(outcome(ada.authorize_operation(FREEZE).await), "PERMISSION_DENIED");
    node.change(|access| drop(access.users.insert("ada".into(), ["operator".into()].into())));
    assert_eq!(outcome(ada.authorize_operation(FREEZE).await), "OK");
}

#[tokio::test]
async fn a_token_expires_without_the_catalog_and_ends_its_streams() {
    let node = Node::start();
    let ada = node.bearer(&node.issue(30_000)).await.unwrap();
    node.cut_off_for(30 * SECOND);
    assert!(ada.until_revoked(Operation::AUTHENTICATED).await.message.contains("has expired"));
}

#[tokio::test]
async fn without_a_proof_for_a_minute_only_root_and_nodes_are_served() {
    let waiting = Node { leader: Arc::default(), authority: Authority::new(true) };
    let node = Node::start();
    let ada = node.user("ada").await.unwrap();
    node.cut_off_for(45 * SECOND);
    assert_eq!(outcome(node.user("ada").await), "OK");
    let unconfirmed =
        ada.authorize(Footprint::Keys(Default::default(), Keys::Write(b"x")), Instant::now().into_std()).await;
    assert_eq!(outcome(unconfirmed), "UNAVAILABLE");
    node.cut_off_for(60 * SECOND);
    for node in [&node, &waiting] {
        assert_eq!(outcome(node.user("ada").await), "UNAVAILABLE");
        assert_eq!(outcome(node.user("root").await), "OK");
        assert_eq!(outcome(node.caller(Some(Subject::Node), None).await), "OK");
    }
    node.leader.lock().is_cut_off = false;
    node.authority.policy.subscribe().changed().await.unwrap();
    assert_eq!(outcome(node.user("ada").await), "OK");
}

#[tokio::test]
async fn denied_calls_share_polls_and_only_so_many_wait() {
    let node = Node::start();
    let calls = futures::future::join_all((0..200).map(|_| node.user("bob")));
    let outcomes = tokio::task::unconstrained(calls).await.into_iter().map(outcome);
    assert!(outcomes.eq([vec!["UNAUTHENTICATED"; 64], vec!["UNAVAILABLE"; 136]].concat()));
    assert!(node.leader.lock().polls <= 8);
}

#[tokio::test]
async fn an_altered_token_is_refused_even_beside_roots_certificate_and_is_not_repeated() {
    let node = Node::start();
    node.change(|access| drop(access.users.insert("ada2".into(), ["admin".into()].into())));
    let token = node.issue(99_000);
    let secret = token.split('_').nth(2).unwrap();
    for altered in [format!("{token}2"), token.replace(secret, &"0".repeat(64)), secret.to_owned()] {
        let error = node.caller(Some(Subject::User("root".into())), Some(&altered)).await.err().unwrap();
        assert!(error.is_unauthenticated() && !error.message.contains(secret), "{error}");
    }
}

#[tokio::test]
async fn a_valid_token_is_refused_without_tls() {
    let node = Node::start();
    let token = node.issue(99_000);
    let plaintext = Credentials::plaintext(None).with_token(token.as_bytes());
    assert_eq!(outcome(node.authority.identify(plaintext).await), "UNAUTHENTICATED");
    assert_eq!(outcome(node.bearer(&token).await), "OK");
}

#[tokio::test]
async fn a_retry_has_the_same_id_on_a_node_that_does_not_enforce() {
    let node = Node::start();
    let stored = |caller: Result<Caller, Error>| caller.unwrap().owner().txn_id(TxnId([1; 16]));
    let first = stored(node.user("ada").await);
    let token = node.issue(99_000);
    assert_eq!(stored(node.bearer(&token).await), first);
    let open = Node::enforcing(false);
    assert_eq!(stored(open.bearer(&open.issue(99_000)).await), first);
    assert_eq!(stored(open.user("ada").await), first);
    assert_ne!(stored(node.user("root").await), first);
}

#[tokio::test]
async fn a_node_that_does_not_enforce_still_checks_the_credentials_that_it_gets() {
    let node = Node::enforcing(false);
    let freeze = async |credentials| node.authority.identify(credentials).await?.authorize_operation(FREEZE).await;
    let plain = Credentials::plaintext(None);
    let token = node.issue(99_000);
    let expired = node.issue(0);
    for credentials in [plain, plain.with_token(b"any"), plain.with_authorization(Some(b"Basic cHJveHk6"))] {
        assert_eq!(outcome(freeze(credentials).await), "OK");
    }
    tokio::task::yield_now().await;
    assert_eq!(node.leader.lock().polls, 0, "callers without credentials need no policy");
    let [ada, bob] = ["ada", "bob"].map(|name| Subject::User(name.into()));
    for (credentials, expected) in [
        (plain.with_token(token.as_bytes()), "PERMISSION_DENIED"),
        (Credentials::tls(None, Some(&ada)), "PERMISSION_DENIED"),
        (Credentials::tls(None, Some(&bob)), "UNAUTHENTICATED"),
        (plain.with_token(expired.as_bytes()), "UNAUTHENTICATED"),
        (plain.with_token(&token.as_bytes()[..40]), "UNAUTHENTICATED"),
        (plain.with_authorization(Some(token.as_bytes())), "UNAUTHENTICATED"),
        (plain.with_authorization(Some(b"Bearer any")), "UNAUTHENTICATED"),
    ] {
        assert_eq!(outcome(freeze(credentials).await), expected);
    }
}

#[tokio::test]
async fn a_forwarded_caller_keeps_its_limits_on_a_node_that_does_not_enforce() {
    let [sender, receiver] = [(); 2].map(|()| Node::enforcing(false));
    let callers = [sender.user("ada").await.unwrap(), Caller::anonymous()];
    let accept = || receiver.authority.accept(sender.authority.delegate(callers.iter()));
    let mut policy = receiver.authority.policy.subscribe();
    assert!(accept().is_none(), "the receiver has no policy yet");
    policy.changed().await.unwrap();
    for (caller, expected) in accept().unwrap().iter().zip(["PERMISSION_DENIED", "OK"]) {
        assert_eq!(outcome(caller.authorize_operation(FREEZE).await), expected);
    }
}

#[tokio::test]
async fn a_storage_failure_names_its_row_only_to_callers_that_see_all_keys() {
    let node = Node::start();
    let error = Error::unknown(Reason::TimeoutIndefinite, "row x/hidden is corrupt");
    assert_eq!(node.user("root").await.unwrap().redact(error.clone()), error);
    node.change(|access| drop(access.users.insert("mona".into(), ["monitor".into()].into())));
    for user in ["ada", "mona"] {
        let redacted = node.user(user).await.unwrap().redact(error.clone());
        assert!(redacted.is_unknown() && !redacted.message.contains("hidden"), "{redacted}");
    }
}

#[tokio::test]
async fn a_stale_policy_still_admits_the_scrapes_of_a_monitor_whose_token_is_valid() {
    const SCRAPE: Operation = Operation::new("GetStatus", &[Privilege::Monitor]);
    let node = Node::start();
    node.change(|access| drop(access.users.insert("ada".into(), ["monitor".into()].into())));
    let valid = node.issue(3_600_000);
    let expired = node.issue(60_000);
    let unknown = token::generate("ada").1;
    node.bearer(&valid).await.unwrap();
    node.cut_off_for(61 * SECOND);
    let table = [(&valid, SCRAPE, true), (&valid, FREEZE, false), (&expired, SCRAPE, false), (&unknown, SCRAPE, false)];
    for (token, operation, is_allowed) in table {
        let credentials = Credentials::tls(None, None).with_token(token.as_bytes());
        assert_eq!(node.authority.require_last_known(credentials, operation).await.is_ok(), is_allowed);
    }
    assert_eq!(outcome(node.bearer(&valid).await), "UNAVAILABLE");
}
