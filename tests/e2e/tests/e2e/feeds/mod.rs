//! Feeds: delivery, acknowledgements and takeovers. `auth` and `backup` have their own tests of feeds.

mod failures;
mod limits;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{
    Client, Detail, Error, EventKind, Feed, FeedBatch, FeedQuery, GroupId, Interval, KeyspaceOptions, NodeId, Reason,
    Timestamp, WatchEvent,
};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::moves::Churn;
use drover_testkit::wait_for_match;
use drover_wire::proto::v1::{self, feeds_client::FeedsClient, run_request::Step, txn_client::TxnClient};
use drover_wire::status_to_error;
use tokio::time::timeout;

use crate::cli::Cli;
use crate::holds::{collect, connect, forgetful};
use crate::upgrade::OWN_VERSION;
use crate::watch_service::metric;

/// Groups 2 and 3, split at "n".
fn one_node() -> ClusterBuilder {
    Cluster::builder().nodes(1).data_groups(2)
}

fn forgetful_node() -> ClusterBuilder {
    one_node().set("storage.gc_retention_ms", "2s").set("limits.default_deadline_ms", "2s")
}

async fn start(builder: ClusterBuilder) -> (Cluster, Client, Cli) {
    let cluster = builder.start().await.unwrap();
    let (client, cli) = connect(&cluster, OWN_VERSION).await;
    (cluster, client, cli)
}

pub fn query(name: &str, prefix: &'static str) -> FeedQuery {
    FeedQuery::new(name, Interval::prefix(prefix))
}

/// The next batch that has events.
pub async fn next_events(feed: &mut Feed) -> FeedBatch {
    let read = async {
        loop {
            let batch = feed.next().await.unwrap();
            if !batch.events.is_empty() {
                return batch;
            }
        }
    };
    timeout(TIMEOUT, read).await.unwrap()
}

/// Every event up to the present.
pub async fn drain(client: &Client, feed: &mut Feed) -> Vec<WatchEvent> {
    let until = client.now().await.unwrap();
    let mut events = Vec::new();
    let read = async {
        loop {
            let batch = feed.next().await.unwrap();
            events.extend(batch.events);
            if batch.resolved_ts >= until {
                return;
            }
        }
    };
    timeout(TIMEOUT, read).await.unwrap();
    events
}

/// The error that ends a feed without another event.
pub async fn end_of(feed: &mut Feed) -> Error {
    let read = async {
        loop {
            match feed.next().await {
                Ok(batch) => assert_eq!(batch.events, []),
                Err(error) => return error,
            }
        }
    };
    timeout(TIMEOUT, read).await.unwrap()
}

pub fn keys(events: &[WatchEvent]) -> Vec<&str> {
    events.iter().map(|event| std::str::from_utf8(&event.key).unwrap()).collect()
}

pub fn detail<T: std::fmt::Debug>(result: Result<T, Error>) -> Detail {
    let error = result.unwrap_err();
    assert!(!error.is_unknown(), "{error}");
    error.detail().cloned().unwrap_or_else(|| panic!("{error}"))
}

async fn put_all(client: &Client, keys: impl IntoIterator<Item = impl Into<Bytes>>, value: &[u8]) -> Timestamp {
    let txn = client.begin();
    keys.into_iter().for_each(|key| txn.put(key, value.to_vec()));
    txn.commit().await.unwrap()
}

/// Acknowledges `token` together with a write of `key`.
async fn apply(client: &Client, key: &'static str, token: &Bytes) -> Result<(), Error> {
    let work = |txn: drover_client::Transaction| async move {
        txn.put(key, "applied");
        txn.ack_feed(token.clone());
        Ok(())
    };
    client.transaction(work).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_keeps_only_its_own_history_through_a_move_a_merge_and_a_restart() {
    let (cluster, client, cli) = start(forgetful()).await;
    client.put("m/before", "1").await.unwrap();
    let range = || FeedQuery::new("indexer", Interval::new("m", drover_client::End::Key("o".into())).unwrap());
    let mut feed = client.feed(range().previous()).await.unwrap();
    assert!(feed.is_new());
    client.put("m/seen", "1").await.unwrap();
    assert_eq!(keys(&next_events(&mut feed).await.events), ["m/seen"]);
    feed.ack().await.unwrap();
    let first = put_all(&client, ["n/2", "m/1", "outside"], b"1").await;
    // This batch is delivered, but not acknowledged.
    assert_eq!(keys(&next_events(&mut feed).await.events), ["m/1", "n/2"]);
    drop(feed);
    client.put("m/1", "2").await.unwrap();
    client.delete("n/2").await.unwrap();

    let collect_all = async || {
        for key in ["m/1", "n/2"] {
            collect(&cluster, &client, key, client.now().await.unwrap()).await;
        }
    };
    collect_all().await;
    assert_eq!(client.get_at("outside", first).await.unwrap_err().reason, Reason::SnapshotTooOld);
    let churn = Churn { client: client.clone(), groups: cluster.data_groups() };
    churn.place(b"m/1", GroupId(3)).await.unwrap();
    churn.merge(b"n").await.unwrap();
    collect_all().await;
    cluster.kill_all().unwrap();
    cluster.start_all(TIMEOUT).await.unwrap();

    let mut feed = client.feed(range().previous()).await.unwrap();
    assert!(!feed.is_new());
    let events = drain(&client, &mut feed).await;
    assert_eq!(keys(&events), ["m/1", "n/2", "m/1", "n/2"]);
    assert_eq!(
        (events[3].kind, events[3].previous.as_ref().map(|old| old.commit_ts)),
        (EventKind::Delete, Some(first))
    );

    // The same consumer continues on another node, after what it has received.
    for node in cluster.nodes() {
        node.kill().unwrap();
        client.put(format!("m/{}", node.id()), "3").await.unwrap();
        assert_eq!(keys(&next_events(&mut feed).await.events), [format!("m/{}", node.id())]);
        node.start_and_wait().await.unwrap();
    }
    feed.ack().await.unwrap();
    assert_eq!(cli.text("feed read indexer --drain --timeout 1m").await, "");
}

/// Hazard H113.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_applies_a_batch_once_whoever_takes_over() {
    let (cluster, client, _) = start(one_node()).await;
    client.create_keyspace("index", KeyspaceOptions::default(), "test").await.unwrap();
    let index = client.keyspace("index").await.unwrap();
    let mut old = client.feed(query("f", "")).await.unwrap();
    client.put("a", "1").await.unwrap();
    let late = next_events(&mut old).await.token;

    // The takeover comes between the snapshot and the commit.
    let txn = index.begin();
    assert_eq!(txn.get("late").await.unwrap(), None);
    txn.put("late", "applied");
    txn.ack_feed(late.clone());
    let mut new = client.feed(FeedQuery::existing("f")).await.unwrap();
    assert_eq!(txn.commit().await.unwrap_err().reason, Reason::TxnConflict);
    assert_eq!(detail(apply(&index, "late", &late).await), Detail::FeedTakenOver);
    assert_eq!(detail(old.ack().await), Detail::FeedTakenOver);
    assert_eq!(index.get("late").await.unwrap(), None);

    // The consumer's own write is a change like any other, but its acknowledgement is none.
    let batch = next_events(&mut new).await;
    assert_eq!(keys(&batch.events), ["a"]);
    apply(&client, "own", &batch.token).await.unwrap();
    assert_eq!(detail(apply(&client, "twice", &batch.token).await), Detail::FeedAcknowledged);
    let batch = next_events(&mut new).await;
    assert_eq!(keys(&batch.events), ["own"]);

    // A commit whose response was lost is repeated, or settled by its primary.
    let mut txns = TxnClient::connect(format!("http://{}", cluster.node(NodeId(1)).grpc_address())).await.unwrap();
    let v1::TxnBeginResponse { txn_id, start_ts } =
        txns.begin(v1::TxnBeginRequest::default()).await.unwrap().into_inner();
    let keyspace_id = index.keyspace_status("index", false).await.unwrap().id;
    let update = Some(v1::mutation::Update::Delete(v1::DeleteUpdate {}));
    let mutations = vec![v1::Mutation { key: "k".into(), update }];
    let feed_acks = vec![batch.token.clone().into()];
    let commit = v1::TxnCommitRequest {
        txn_id: txn_id.clone(),
        start_ts,
        mutations,
        feed_acks,
        keyspace_id,
        ..Default::default()
    };
    let mut outcomes = Vec::new();
    for attempt in [1, 2] {
        outcomes.push(
            txns.commit(v1::TxnCommitRequest { attempt, ..commit.clone() }).await.unwrap().into_inner().commit_ts,
        );
    }
    let abort = v1::TxnAbortRequest { txn_id, primary: "k".into(), start_ts, keyspace_id, timeout_ms: 0 };
    assert_eq!(outcomes, [txns.abort(abort).await.unwrap().into_inner().commit_ts; 2]);

    // A transaction that the node runs carries the token too.
    client.put("b", "0").await.unwrap();
    let token = next_events(&mut new).await.token;
    let address = format!("http://{}", cluster.node(NodeId(1)).grpc_address());
    let mut runs = v1::transactions_client::TransactionsClient::connect(address).await.unwrap();
    let write = Step::Write(v1::RunWrite { mutations: commit.mutations });
    let steps = [write, Step::FeedAck(token.clone().into()), Step::Commit(v1::Unit {})];
    let (requests, outgoing) = futures::channel::mpsc::unbounded();
    let mut responses = runs.run(outgoing).await.unwrap().into_inner();
    for step in steps {
        requests.unbounded_send(v1::RunRequest { step: Some(step), keyspace_id, ..Default::default() }).unwrap();
        responses.message().await.unwrap().unwrap();
    }
    assert_eq!(detail(apply(&index, "twice", &token).await), Detail::FeedAcknowledged);

    // Without writes, a commit may be repeated.
    client.put("b", "1").await.unwrap();
    let batch = next_events(&mut new).await;
    for _ in 0..2 {
        let txn = client.begin();
        txn.ack_feed(batch.token.clone());
        txn.commit().await.unwrap();
    }
    let mut third = client.feed(FeedQuery::existing("f")).await.unwrap();
    assert_eq!(drain(&client, &mut third).await, []);
    assert_eq!(client.count(Interval::all(), None).await.unwrap(), 3, "a scan shows no position");

    // A token is of one feed, not of its name.
    assert!(client.drop_feed("f", None, "test").await.unwrap());
    assert!(client.feed(query("f", "")).await.unwrap().is_new());
    assert_eq!(detail(apply(&client, "dropped", &batch.token).await), Detail::FeedNotFound);
    assert_eq!(end_of(&mut third).await.detail(), Some(&Detail::FeedNotFound));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_races_a_takeover_names_no_internal_key() {
    let (_cluster, client, _) = start(one_node()).await;
    client.create_keyspace("index", KeyspaceOptions::default(), "test").await.unwrap();
    let index = client.keyspace("index").await.unwrap();
    let mut feed = client.feed(query("f", "files/")).await.unwrap();
    client.put("files/a", "1").await.unwrap();
    // One of the two keys in `default` is in another group than the feed's row, so that commit has two phases.
    for (writer, key) in [(&client, "a"), (&client, "z"), (&index, "a")] {
        let token = next_events(&mut feed).await.token;
        let txn = writer.begin();
        assert_eq!(txn.get(key).await.unwrap(), None);
        txn.put(key, "applied");
        txn.ack_feed(token.clone());
        feed = client.feed(FeedQuery::existing("f")).await.unwrap();
        let error = txn.commit().await.unwrap_err();
        assert_eq!(error.reason, Reason::TxnConflict, "{error}");
        assert!(error.message.contains("consumer of a feed") && !error.message.contains(r"\x"), "{error}");
        assert_eq!(detail(apply(writer, key, &token).await), Detail::FeedTakenOver);
    }
}

/// Hazard H114.
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_stream_acknowledges_no_event_but_its_first_token_does() {
    // With this retention, a stream reads its feed's row every 250 ms.
    let (cluster, client, _) = start(forgetful_node()).await;
    let position = async || client.feeds().await.unwrap().feeds[0].position_ts;
    let mut feed = client.feed(query("f", "")).await.unwrap();
    let written = client.put("a", "1").await.unwrap();
    let resume = next_events(&mut feed).await.token.into();
    drop(feed);

    let mut feeds = FeedsClient::connect(format!("http://{}", cluster.node(NodeId(1)).grpc_address())).await.unwrap();
    let request = v1::ReadFeedRequest { name: "f".to_owned(), resume, ..Default::default() };
    let mut stream = feeds.read(request).await.unwrap().into_inner();
    let mut next = async || timeout(TIMEOUT, stream.message()).await.unwrap().unwrap().unwrap();
    let first = next().await;
    let later = Timestamp::new(written.physical().saturating_add_ms(1_500), 0).raw();
    while next().await.resolved_ts < later {}
    assert!(position().await < written.raw());

    assert_eq!(first.events, []);
    client.ack_feed(&first.token).await.unwrap();
    wait_for_match!("the idle feed to advance", TIMEOUT, position().await, at if at > later);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_comes_in_large_batches() {
    let (cluster, client, _) = start(one_node()).await;
    let mut feed = client.feed(query("f", "")).await.unwrap();
    // The node sends each of these as it commits, and the client joins them.
    for n in 0..60 {
        client.put(format!("a{n}"), vec![7; 20 << 10]).await.unwrap();
    }
    wait_for_match!("the responses", TIMEOUT, metric(&cluster, "drover_watch_events_total").await, sent if sent >= 60.0);
    let mut sizes = Vec::new();
    while sizes.iter().sum::<usize>() < 60 {
        sizes.push(next_events(&mut feed).await.events.len());
        feed.ack().await.unwrap();
    }
    assert!(sizes.len() <= 15, "{sizes:?}");

    // The node joins what was written while the consumer was away.
    drop(feed);
    for n in 0..60 {
        client.put(format!("a{n}"), vec![7; 20 << 10]).await.unwrap();
    }
    let mut feeds = FeedsClient::connect(format!("http://{}", cluster.node(NodeId(1)).grpc_address())).await.unwrap();
    let request = v1::ReadFeedRequest { name: "f".to_owned(), ..Default::default() };
    let mut stream = feeds.read(request).await.unwrap().into_inner();
    let mut sizes = Vec::new();
    while sizes.iter().sum::<usize>() < 60 {
        sizes.push(timeout(TIMEOUT, stream.message()).await.unwrap().unwrap().unwrap().events.len());
    }
    assert_eq!(sizes.iter().max(), Some(&12), "{sizes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn initial_rows_continue_after_the_last_acknowledged_page_and_are_one_snapshot() {
    let (_cluster, client, _) = start(one_node()).await;
    let rows = Vec::from_iter((0..6_000).map(|n| format!("{}{n:04}", if n < 3_000 { "a" } else { "z" })));
    put_all(&client, rows.clone(), &[7; 300]).await;
    let mut feed = client.feed(query("copy", "").initial()).await.unwrap();
    let first = next_events(&mut feed).await;
    assert!(first.events.len() < rows.len() && first.resolved_ts == Timestamp::ZERO);
    feed.ack().await.unwrap();
    next_events(&mut feed).await;
    drop(feed);
    assert!(client.feeds().await.unwrap().feeds[0].initial);
    client.delete("z5999").await.unwrap();
    client.put("zz", "new").await.unwrap();

    let mut feed = client.feed(query("copy", "")).await.unwrap();
    let events = [first.events, drain(&client, &mut feed).await].concat();
    let (initial, changes) = events.split_at(rows.len());
    assert!(keys(initial) == rows && initial.iter().all(|event| event.kind == EventKind::Initial));
    let changes = BTreeMap::from_iter(keys(changes).into_iter().zip(changes.iter().map(|event| event.kind)));
    assert_eq!(changes, [("z5999", EventKind::Delete), ("zz", EventKind::Put)].into());
    feed.ack().await.unwrap();
    assert!(!client.feeds().await.unwrap().feeds[0].initial);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stock_client_gets_whole_transactions_up_to_3_mib_and_fragments_above() {
    let (cluster, client, _) = start(one_node()).await;
    let mut feeds = FeedsClient::connect(format!("http://{}", cluster.node(NodeId(1)).grpc_address())).await.unwrap();
    let keys = Some(v1::read_feed_request::Keys::Prefix(Bytes::new()));
    let request = v1::ReadFeedRequest { name: "f".to_owned(), keys, ..Default::default() };
    let first = feeds.read(request.clone()).await.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(first.created && first.events.is_empty());
    let mut commits = Vec::new();
    for count in [40, 80, 1] {
        let keys = (0..count).map(|n| format!("{}{n}", if n % 2 == 0 { "a" } else { "z" }));
        commits.push(put_all(&client, keys, &[7; 64 << 10]).await.raw());
    }

    let resumed = v1::ReadFeedRequest { resume: first.token.clone(), ..request.clone() };
    let mut stream = feeds.read(resumed.clone()).await.unwrap().into_inner();
    let mut batches = Vec::new();
    let mut events = Vec::new();
    let mut fragments = 0;
    while batches.len() < 3 {
        let response = timeout(TIMEOUT, stream.message()).await.unwrap().unwrap().unwrap();
        assert_eq!(response.fragment, response.token.is_empty());
        events.extend(response.events.iter().map(|event| event.commit_ts));
        fragments += usize::from(response.fragment);
        if !response.fragment && !events.is_empty() {
            batches.push((std::mem::take(&mut events), std::mem::take(&mut fragments) > 0));
        }
    }
    assert_eq!(batches, [(vec![commits[0]; 40], false), (vec![commits[1]; 80], true), (vec![commits[2]], false)]);

    // The Rust client joins them. The old stream cannot take the feed back.
    let mut feed = client.feed(FeedQuery::existing("f")).await.unwrap();
    let sizes = [next_events(&mut feed).await.events.len(), next_events(&mut feed).await.events.len()];
    assert_eq!(sizes, [40, 80]);
    assert_eq!(status_to_error(&feeds.read(resumed).await.unwrap_err()).detail(), Some(&Detail::FeedTakenOver));
    for token in [Bytes::new(), "damaged".into()] {
        assert_eq!(client.ack_feed(&token).await.unwrap_err().reason, Reason::CursorInvalid);
    }
    // No client reaches the positions.
    let options = Some(v1::Options { keyspace_id: u32::MAX - 1, ..Default::default() });
    let mut kv =
        v1::kv_client::KvClient::connect(format!("http://{}", cluster.node(NodeId(1)).grpc_address())).await.unwrap();
    assert!(
        kv.scan(v1::ScanRequest { options, ..Default::default() }).await.unwrap_err().message().contains("reserved")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_create_drain_list_and_drop_a_feed() {
    let (cluster, client, cli) = start(one_node()).await;
    client.put("files/a", "1").await.unwrap();
    assert_eq!(cli.run("feed read indexer").await.code, 4);
    let created = cli.run("feed read indexer --prefix files/ --initial --drain").await;
    assert!(created.err.contains("feed indexer is new") && created.out.ends_with("\tinitial\tfiles/a\t1\n"));
    client.delete("files/a").await.unwrap();
    for flags in ["--no-ack", ""] {
        assert_eq!(cli.json(&format!("feed read indexer --drain {flags}")).await["type"], "delete");
    }
    assert_eq!(cli.text("feed read indexer --drain").await, "");
    cli.refused("feed read indexer --prefix other/", "FAILED_PRECONDITION").await;
    cli.refused("feed read bad/name --prefix a", "INVALID_ARGUMENT").await;

    assert!(cli.text("feed list").await.contains(r#""files/" to "files0""#));
    assert!(cli.run("health").await.out.contains("feed lag: indexer "));
    let admin = cluster.node(NodeId(1)).admin_address();
    let body = drover_testkit::cluster::http_get(&admin, "/v1/feeds").await.unwrap().body;
    assert!(body.contains(r#""name":"indexer","owner":null,"keyspace":"default""#), "{body}");
    for dropped in [true, false] {
        assert_eq!(cli.json("feed drop indexer").await["dropped"], dropped);
    }
    assert!(cli.text("audit").await.contains("drop-feed"));
    assert_eq!(cli.json("feed list").await["max_lag_seconds"], Duration::from_hours(7 * 24).as_secs());
}
