//! A consumer that fails, or exits early, skips nothing and keeps its feed current.

use std::io::Read;

use drover_client::Versioned;
use drover_wire::proto::v1::transactions_client::TransactionsClient;
use futures::channel::mpsc;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_comes_again_after_its_function_or_its_transaction_has_failed() {
    let (_cluster, client, _) = start(one_node()).await;
    client.put("no counter", "text").await.unwrap();
    client.put("a", "1").await.unwrap();
    let mut feed = client.feed(query("f", "a").initial()).await.unwrap();

    let refuse = async |batch: &FeedBatch| Err(Error::definite(Reason::Internal, keys(&batch.events).concat()));
    let failed: Result<(), Error> = feed.with_batch(refuse).await;
    assert_eq!(failed.unwrap_err().message, "a");

    let batch = next_events(&mut feed).await;
    assert_eq!(keys(&batch.events), ["a"]);
    // This transaction is dropped before its commit, and the next one's commit fails.
    client.begin().ack_feed(batch.token);
    let batch = next_events(&mut feed).await;
    assert_eq!(keys(&batch.events), ["a"]);
    let txn = client.begin();
    txn.increment("no counter", 1).unwrap();
    txn.ack_feed(batch.token.clone());
    txn.clone().commit().await.unwrap_err();

    let apply_again = async |again: &FeedBatch| {
        assert_eq!(keys(&again.events), ["a"]);
        let stale = client.begin();
        stale.ack_feed(batch.token.clone());
        assert!(stale.commit().await.unwrap_err().message.contains("discard the batch"));
        Ok::<_, Error>(())
    };
    feed.with_batch(apply_again).await.unwrap();
    let mut feed = client.feed(FeedQuery::existing("f")).await.unwrap();
    assert_eq!(drain(&client, &mut feed).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_reads_a_quiet_feed_keeps_it_current_and_only_its_ack_ends_is_new() {
    let (_cluster, client, _) = start(one_node()).await;
    client.feed(query("f", "quiet/")).await.unwrap();
    for acknowledges in [false, true] {
        let began = client.now().await.unwrap();
        let mut feed = client.feed(FeedQuery::existing("f")).await.unwrap();
        assert!(feed.is_new());
        while feed.next().await.unwrap().resolved_ts < began {}
        if acknowledges {
            feed.ack().await.unwrap();
        }
        drop(feed);
        wait_for_match!("the feed to advance", TIMEOUT, client.feeds().await,
            Ok(listed) if listed.feeds[0].position_ts >= began.raw());
    }
    assert!(!client.feed(FeedQuery::existing("f")).await.unwrap().is_new());
}

#[tokio::test(flavor = "multi_thread")]
async fn feed_read_acknowledges_only_what_its_pipe_has_delivered_and_shows_expiries() {
    let (_cluster, client, cli) = start(one_node()).await;
    client.feed(query("f", "")).await.unwrap();
    let written = put_all(&client, (10..30).map(|n| format!("k{n}")), b"v").await;

    // The consumer reads as much as it can, and then fails.
    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut child = cli.command("feed read f --timeout 1m").stdout(writer).spawn().unwrap();
    let read = tokio::task::spawn_blocking(move || reader.read(&mut [0; 1 << 16]).unwrap());
    assert_eq!(read.await.unwrap(), format!("{written}\tput\tk10\tv\n").len());
    assert!(timeout(TIMEOUT, child.wait()).await.unwrap().unwrap().success());
    assert_eq!(cli.run("feed read f --drain --timeout 1m").await.out.lines().count(), 20);

    let written = client.put_ttl("session", "ada", Duration::from_hours(1)).await.unwrap();
    let expiry = std::time::UNIX_EPOCH + Duration::from_millis(written.physical().unix_ms()) + Duration::from_hours(1);
    let fields = format!("\tsession\tada\t\texpires {}\n", humantime::format_rfc3339_millis(expiry));
    assert_eq!(cli.text("feed read f --drain --timeout 1m").await, format!("{written}\tput{fields}"));
    let watch = format!("watch session --initial --after {written} --until {written} --timeout 1m");
    assert_eq!(cli.text(&watch).await, format!("{written}\tinitial{fields}"));
}

/// The example of docs/using/feeds.md.
#[tokio::test(flavor = "multi_thread")]
async fn the_manuals_copy_keeps_the_expiry() {
    let (_cluster, client, _) = start(one_node()).await;
    client.put_ttl("files/a", "1", Duration::from_hours(1)).await.unwrap();
    let mut feed = client.feed(query("copies", "files/").initial()).await.unwrap();
    let copy = async |batch: &FeedBatch| {
        let work = |txn: drover_client::Transaction| async move {
            txn.ack_feed(batch.token.clone());
            for event in &batch.events {
                let key = [&b"copies/"[..], &event.key].concat();
                match event.version.clone() {
                    Some(Versioned { value, expire_at: Some(at), .. }) => txn.put_until(key, value, at),
                    Some(Versioned { value, .. }) => txn.put(key, value),
                    None => txn.delete(key),
                }
            }
            Ok::<_, Error>(())
        };
        client.transaction(work).await
    };
    feed.with_batch(copy).await.unwrap();
    let rows = client.batch_get(vec![Bytes::from("files/a"), Bytes::from("copies/files/a")], None).await.unwrap();
    let expiries = Vec::from_iter(rows.versions.into_iter().map(|row| row.unwrap().expire_at.unwrap()));
    assert_eq!(expiries[0], expiries[1]);
}

/// One stream of `Run`.
struct Run {
    requests: mpsc::UnboundedSender<v1::RunRequest>,
    responses: tonic::Streaming<v1::RunResponse>,
}

impl Run {
    async fn open(runs: &mut TransactionsClient<tonic::transport::Channel>) -> Self {
        let (requests, stream) = mpsc::unbounded();
        Self { requests, responses: runs.run(stream).await.unwrap().into_inner() }
    }

    async fn step(&mut self, step: Step) -> v1::RunResponse {
        let request = v1::RunRequest { step: Some(step), timeout_ms: 60_000, ..Default::default() };
        self.requests.unbounded_send(request).unwrap();
        self.responses.message().await.unwrap().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_only_acknowledges_validates_its_reads_and_is_settled() {
    let (cluster, client, _) = start(one_node()).await;
    let mut feed = client.feed(query("f", "files/")).await.unwrap();
    let written = client.put("files/a", "1").await.unwrap();
    let token = Bytes::from(next_events(&mut feed).await.token);
    let is_acknowledged = async || client.feeds().await.unwrap().feeds[0].position_ts >= written.raw();

    // One of the two keys is in another group than the feed's row.
    for key in ["a", "z"] {
        let txn = client.begin();
        txn.get(key).await.unwrap();
        txn.ack_feed(token.clone());
        client.put(key, "changed").await.unwrap();
        assert_eq!(txn.commit().await.unwrap_err().reason, Reason::TxnConflict);
    }

    let address = format!("http://{}", cluster.node(NodeId(1)).grpc_address());
    let mut runs = TransactionsClient::connect(address).await.unwrap();
    let mut run = Run::open(&mut runs).await;
    let mut settle = async |response: v1::RunResponse| {
        let request = v1::SettleRunRequest { token: response.token, timeout_ms: 0 };
        runs.settle(request).await.unwrap().into_inner()
    };
    let get = Step::Get(v1::RunGet { keys: vec!["a".into(), "z".into()], snapshot: false });
    let commit = Step::Commit(v1::Unit {});

    run.step(get.clone()).await;
    run.step(Step::FeedAck(token.clone())).await;
    client.put("a", "changed again").await.unwrap();
    assert!(run.step(commit.clone()).await.run_again);

    // A run that is settled first never commits.
    let buffered = run.step(Step::FeedAck(token.clone())).await;
    assert!(!settle(buffered).await.committed);
    assert!(run.step(commit.clone()).await.run_again);
    assert!(!is_acknowledged().await);

    run.step(get).await;
    let buffered = run.step(Step::FeedAck(token)).await;
    let commit_ts = run.step(commit).await.commit_ts;
    assert_eq!(settle(buffered).await, v1::SettleRunResponse { committed: true, commit_ts });
    assert!(is_acknowledged().await);
}
