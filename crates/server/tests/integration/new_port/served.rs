//! The same protocol with a keyspace of its own.

use std::sync::OnceLock;

use drover_catalog::keyspace::{KeyspaceCommand, ServedCommand};
use drover_front::Attachment;
use drover_kit::adapter::{Job, Store};
use drover_types::Timestamp;
use futures::future::try_join_all;

use super::*;

impl Node {
    /// Attaches as a listener that has just started.
    pub async fn attach(&self, name: &str) -> Result<Attachment, Error> {
        self.ingress.serve(name, "test", Some(512)).get_or_create(None).await
    }

    async fn keyspace(&self, command: KeyspaceCommand) {
        let id = RequestId(rand::random());
        let kind = CatalogCommandKind::Keyspace(command);
        self.front.run_catalog(id, "test".into(), kind, Instant::now() + TIMEOUT).await.unwrap();
    }
}

fn watch_in(keyspace: KeyspaceId, key: &'static str) -> WatchRequest {
    let mut request = WatchRequest::key(key.into());
    request.keyspace = keyspace;
    request
}

/// The outcomes of a read, a watch and a write.
async fn access(session: &Session, keyspace: KeyspaceId, key: &'static str) -> [&'static str; 3] {
    let get = Request::Get { key: key.into(), options: Default::default() };
    [
        outcome(session.run(get.in_keyspace(keyspace), None).await),
        outcome(session.open_watch(watch_in(keyspace, key), None).await),
        outcome(session.run(put(key, "v").in_keyspace(keyspace), None).await),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bound_session_has_its_callers_grants_and_the_internal_rows_of_one_keyspace() {
    const DENIED: &str = "PERMISSION_DENIED";
    let node = Node::start().await;
    let attachment = node.attach("a").await.unwrap();
    let other = node.attach("b").await.unwrap().id();
    let grants = [Grant::ReadIn("a".into(), "r".into()), Grant::WriteIn("a".into(), "w".into())];
    node.change(AccessCommand::Role("app".into(), Edit::Add(grants.into()))).await;
    let ada = session(&node.ingress, "ada").await;
    let id = attachment.id();
    let bound = attachment.bind(&ada);
    let background = attachment.background();
    for (session, keyspace, key, expected) in [
        (&ada, id, "r", ["OK", "OK", DENIED]),
        (&ada.for_update(), id, "w", [DENIED, DENIED, "FAILED_PRECONDITION"]),
        (&ada, id, "\0\0row", [DENIED; 3]),
        (&bound, id, "r", ["OK", "OK", DENIED]),
        (&bound, id, "w", [DENIED, DENIED, "OK"]),
        (&bound.for_update(), id, "w", ["OK"; 3]),
        (&bound.for_update(), id, "\0\x01", [DENIED; 3]),
        (&bound, id, "\0\0row", ["OK"; 3]),
        (&bound, other, "\0\0row", [DENIED; 3]),
        (&background, id, "any", ["OK"; 3]),
        (&background, other, "any", [DENIED; 3]),
    ] {
        assert_eq!(access(session, keyspace, key).await, expected, "{key:?} in {keyspace}");
    }
    for (read, write, expected) in [("r", "w", "OK"), ("w", "w", DENIED), ("r", "r", DENIED), ("\0", "w", DENIED)] {
        let reads = [Interval::prefix(read)];
        let writes = [Interval::prefix(write)];
        assert_eq!(outcome(bound.for_update().authorize_ranges(id, &reads, &writes, None).await), expected);
    }
    assert_eq!([try_all(&bound, "ada/k").await, try_all(&background, "k").await], [[DENIED; 8]; 2]);
    assert_eq!(
        outcome(background.caller().authorize_operation(Operation::new("Status", &[Privilege::Monitor])).await),
        DENIED
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listeners_complete_one_creation_and_lose_the_keyspace_when_it_is_detached() {
    let node = Node::start().await;
    node.keyspace(KeyspaceCommand::Create { name: "plain".into(), prefix: None, adopt: None }).await;
    assert!(node.attach("plain").await.err().unwrap().message.contains("test.keyspace"));
    assert_eq!(outcome(node.attach("Invalid").await), "INVALID_ARGUMENT");

    // The refused listeners have set no step. Another one sets its own, and crashes.
    node.front.coordinator().require_step(16, Instant::now() + TIMEOUT).await.unwrap();
    let all = try_join_all((0..4).map(|_| node.attach("a"))).await.unwrap();
    let id = all[0].id();
    let served = all[0].served();
    let old = all[0].background();
    assert!(all.iter().all(|one| (one.id(), one.served()) == (id, served)));
    assert_eq!(served.revisions.unwrap().step, 16);

    let updates = old.open_watch(watch_in(id, "k"), None).await.unwrap();
    node.keyspace(KeyspaceCommand::Served(ServedCommand::Detach { name: "a".into() })).await;
    all[0].ended().await;
    assert_eq!(access(&session(&node.ingress, "root").await, id, "k").await, ["OK"; 3]);
    let has_event = updates.try_any(async |update| !update.0.events.is_empty()).await;
    assert_eq!(outcome(has_event), "FAILED_PRECONDITION");
    assert!(node.attach("a").await.err().unwrap().message.contains("drover keyspace attach a"));

    let attach = ServedCommand::Attach { name: "a".into(), restart: None, force: false };
    node.keyspace(KeyspaceCommand::Served(attach)).await;
    assert_eq!(access(&node.attach("a").await.unwrap().background(), id, "k").await, ["OK"; 3]);
    assert_eq!(access(&old, id, "k").await, ["UNAVAILABLE"; 3]);
    node.stop().await;
}

/// Writes a row. The first run must commit at its own snapshot, which no write can.
fn leased_put(key: &'static str, renews: bool) -> Job<()> {
    let first_snapshot = OnceLock::new();
    Job::from_fn(vec![], vec![key.into()], move |txn| {
        let lease_end = *first_snapshot.get_or_init(|| txn.now());
        Box::pin(async move {
            let is_renewed = renews && lease_end < txn.now();
            txn.commit_by(if is_renewed { Timestamp::MAX } else { lease_end })?;
            // The earlier bound stays.
            txn.commit_by(Timestamp::MAX)?;
            txn.put(key.into(), if is_renewed { "renewed" } else { "expired" }.into(), None)
        })
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_misses_its_not_after_runs_again_and_fails_alone_unless_it_renews() {
    let node = Node::start().await;
    let store = Store::new(node.attach("a").await.unwrap());
    let session = store.attachment().background();
    let mut jobs = vec![("fixed", false), ("renewing", true)];
    let mut outcomes = Vec::new();
    while !jobs.is_empty() {
        let results = store.run(&session, jobs.iter().map(|&(key, renews)| leased_put(key, renews)).collect()).await;
        jobs.drain(..results.len());
        outcomes.extend(results.into_iter().map(outcome));
    }
    assert_eq!(outcomes, ["TIMEOUT", "OK"]);
    assert_eq!(store.get(&session, "fixed".into()).await, Ok(None));
    assert_eq!(store.get(&session, "renewing".into()).await.unwrap().unwrap().value, "renewed");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn pages_pass_more_deleted_rows_than_one_page_can_skip() {
    // Each direction gets a new node, because a store remembers the dead keys that a scan has passed.
    for (reverse, expected) in [(false, [["a"], ["z"]]), (true, [["z"], ["a"]])] {
        let node = Node::start().await;
        let store = Store::new(node.attach("a").await.unwrap());
        let session = store.attachment().background();
        for batch in 0..42 {
            let delete = Job::from_fn(vec![], vec![], move |txn| {
                Box::pin(async move { (0..5000).try_for_each(|row| txn.delete(format!("m{batch}/{row}").into())) })
            });
            store.run_one(&session, delete).await.unwrap();
        }
        for key in ["a", "z"] {
            store.put(&session, key.into(), "v".into(), None).await.unwrap();
        }
        let mut rest = Some(Interval::all());
        let mut pages = Vec::new();
        while let Some(range) = rest {
            let read = Job::from_fn(vec![], vec![], move |txn| Box::pin(txn.page(range.clone(), reverse, 10)));
            let (rows, next) = store.run_one(&session, read).await.unwrap().output;
            pages.push(Vec::from_iter(rows.into_iter().map(|(key, _)| key)));
            rest = next;
        }
        assert_eq!(pages, expected);
        node.stop().await;
    }
}
