//! `Transactions/Run`, through generated stubs alone.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_testkit::Cluster;
use drover_wire::proto::v1::run_request::Step;
use drover_wire::proto::v1::transactions_client::TransactionsClient;
use drover_wire::proto::v1::{self, mutation};
use futures::channel::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::upgrade::{OWN_VERSION, cluster_version};

struct Run {
    requests: mpsc::UnboundedSender<v1::RunRequest>,
    responses: Streaming<v1::RunResponse>,
    timeout_ms: u32,
    /// The token of the last response, or `None` for a client that does not return tokens.
    token: Option<Bytes>,
}

impl Run {
    async fn open(stub: &TransactionsClient<Channel>) -> Self {
        let (requests, outgoing) = mpsc::unbounded();
        let responses = stub.clone().run(outgoing).await.unwrap().into_inner();
        Self { requests, responses, timeout_ms: 300_000, token: Some(Bytes::new()) }
    }

    fn request(&self, step: Step) -> v1::RunRequest {
        v1::RunRequest { step: Some(step), keyspace_id: 0, timeout_ms: self.timeout_ms, token: self.token.clone() }
    }

    async fn send(&mut self, step: Step) -> Result<v1::RunResponse, Status> {
        self.requests.unbounded_send(self.request(step)).unwrap();
        let response = self.responses.message().await?.unwrap();
        self.token = self.token.as_ref().map(|_| response.token.clone());
        Ok(response)
    }

    async fn get(&mut self, key: &'static str, snapshot: bool) -> Option<Bytes> {
        self.send(Step::Get(v1::RunGet { keys: vec![key.into()], snapshot })).await.unwrap().rows.remove(0).value
    }

    async fn write(&mut self, key: &str, update: mutation::Update) -> Result<v1::RunResponse, Status> {
        let mutations = vec![v1::Mutation { key: key.to_owned().into(), update: Some(update) }];
        self.send(Step::Write(v1::RunWrite { mutations })).await
    }

    async fn commit(&mut self) -> Result<v1::RunResponse, Status> {
        self.send(Step::Commit(v1::Unit {})).await
    }
}

fn put(value: impl Into<Bytes>) -> mutation::Update {
    mutation::Update::Put(v1::PutUpdate { value: value.into(), ttl_ms: 0 })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_runs_a_transaction_again_and_any_node_settles_it() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    cluster_version(&client, OWN_VERSION).await;
    let connect =
        async |node: usize| TransactionsClient::connect(format!("http://{}", cluster.endpoints()[node])).await;
    let stub = connect(0).await.unwrap();
    let other = connect(1).await.unwrap();
    let settle = async |token: Bytes| other.clone().settle(v1::SettleRunRequest { token, timeout_ms: 0 }).await;

    // Only the first run has a conflict, because the second reads the changed key from the snapshot.
    let mut run = Run::open(&stub).await;
    let mut tokens = Vec::new();
    for snapshot in [false, true] {
        assert_eq!(run.get("a", snapshot).await, snapshot.then(|| "changed".into()));
        client.put("a", "changed").await.unwrap();
        run.write("b", put("row")).await.unwrap();
        tokens.push(run.write("z", mutation::Update::Increment(2)).await.unwrap().token);
        assert_eq!(run.get("z", false).await.unwrap(), "2");
        let end = run.commit().await.unwrap();
        assert_eq!((end.run_again, end.commit_ts > end.start_ts), (!snapshot, snapshot));
    }
    assert_eq!(run.responses.message().await.unwrap(), None);
    let commit_ts = client.get("z").await.unwrap().unwrap().commit_ts.raw();
    for (token, commit_ts) in [(tokens[0].clone(), 0), (tokens[1].clone(), commit_ts), (Bytes::new(), 0)] {
        assert_eq!(
            settle(token).await.unwrap().into_inner(),
            v1::SettleRunResponse { committed: commit_ts > 0, commit_ts }
        );
    }
    assert_eq!(settle("short".into()).await.unwrap_err().code(), Code::InvalidArgument);

    // A run that was settled never commits, even if its request arrives afterwards.
    let mut run = Run::open(&stub).await;
    assert!(!settle(run.write("late", put("lost")).await.unwrap().token).await.unwrap().into_inner().committed);
    assert!(run.commit().await.unwrap().run_again);
    // Repeating only the commit must not look like a success.
    assert_eq!(run.commit().await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(client.get("late").await, Ok(None));

    // A scan of large values takes several responses.
    for n in 0..12 {
        client.put(format!("large/{n:02}"), vec![7; 200_000]).await.unwrap();
    }
    let mut run = Run::open(&stub).await;
    let mut pages = Vec::new();
    let mut keys = Some(v1::run_scan::Keys::Prefix("large/".into()));
    while keys.is_some() {
        let page = run.send(Step::Scan(v1::RunScan { keys, ..Default::default() })).await.unwrap();
        pages.push(page.rows.len());
        keys = page.rest.map(v1::run_scan::Keys::Range);
    }
    assert!(pages.len() > 1 && pages.iter().sum::<usize>() == 12, "{pages:?}");
    let range = v1::KeyRange { start: "large/".into(), end: Some("large0".into()) };
    assert_eq!(run.send(Step::DeleteRange(range)).await.unwrap().deleted, 12);
    run.commit().await.unwrap();
    assert_eq!(client.get("large/11").await, Ok(None));

    let mut run = Run::open(&stub).await;
    run.write("limit", mutation::Update::IncrementTtl(v1::IncrementTtlUpdate { by: 3, ttl_ms: 3_600_000 }))
        .await
        .unwrap();
    run.commit().await.unwrap();
    let counter = client.get("limit").await.unwrap().unwrap();
    assert_eq!((counter.value, counter.expire_at.is_some()), ("3".into(), true));

    // Failures end the stream, and change nothing.
    let mut run = Run::open(&stub).await;
    run.write("b", mutation::Update::Increment(1)).await.unwrap();
    assert_eq!(run.commit().await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(Run::open(&stub).await.write("", put("")).await.unwrap_err().code(), Code::InvalidArgument);
    let mut run = Run::open(&stub).await;
    let mut sent = 0;
    while run.write("huge", put(vec![0; 3 << 20])).await.is_ok() {
        sent += 3;
    }
    assert_eq!(sent, 30, "a run may send twice limits.batch_bytes");
    let mut idle = Run { timeout_ms: 300, ..Run::open(&stub).await };
    let ended = async { idle.write("idle", put("lost")).await.and(idle.responses.message().await) };
    assert_eq!(ended.await.unwrap_err().code(), Code::DeadlineExceeded);
    assert_eq!(
        client.batch_get(["huge", "idle"].map(Bytes::from).to_vec(), None).await.unwrap().versions,
        [None, None]
    );
}

/// A step that puts `count` keys under `prefix`.
fn puts(prefix: &str, count: usize) -> Step {
    let mutation = |n| v1::Mutation { key: format!("{prefix}/{n}").into(), update: Some(put("")) };
    Step::Write(v1::RunWrite { mutations: (0..count).map(mutation).collect() })
}

async fn connect(cluster: &Cluster) -> TransactionsClient<Channel> {
    TransactionsClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_is_sent_before_the_client_has_its_token_is_refused() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let stub = connect(&cluster).await;
    let read = Step::Get(v1::RunGet { keys: vec!["other".into()], snapshot: false });
    for token in [None, Some(Bytes::new())] {
        for before in [vec![], vec![read.clone()], vec![puts("lost", 1)]] {
            let steps = before.into_iter().chain([puts("lost", 1), Step::Commit(v1::Unit {})]);
            let request = |step| v1::RunRequest { step: Some(step), token: token.clone(), ..Default::default() };
            // All requests are ready at once, so they leave in one frame.
            let together = futures::stream::iter(steps.map(request).collect::<Vec<_>>());
            let mut responses = stub.clone().run(together).await.unwrap().into_inner();
            let refusal = loop {
                match responses.message().await {
                    Ok(response) => assert_eq!(response.unwrap().commit_ts, 0),
                    Err(status) => break status,
                }
            };
            assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
            assert!(refusal.message().contains("does not have the run's token"), "{refusal}");
        }
    }
    assert_eq!(client.get("lost/0").await, Ok(None));

    // A client that returns no tokens may send its writes together, if it waits before the commit.
    let mut run = Run { token: None, ..Run::open(&stub).await };
    run.requests.unbounded_send(run.request(puts("first", 1))).unwrap();
    run.send(puts("second", 1)).await.unwrap();
    run.responses.message().await.unwrap();
    assert!(run.commit().await.unwrap().commit_ts > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_streams_end_when_another_run_needs_their_memory() {
    // Runs may hold two thirds of 4 MiB, and each of the three takes about 1 MiB.
    let builder = Cluster::builder().nodes(1).data_groups(1).set("limits.inflight_bytes", 16 << 20);
    let cluster = builder.set("server.slow_client_timeout_ms", 100).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let stub = connect(&cluster).await;
    let mut idle = Vec::new();
    for _ in 0..3 {
        let mut run = Run::open(&stub).await;
        run.send(puts("idle", 4_000)).await.unwrap();
        idle.push(run);
    }
    let deadline = Instant::now() + Duration::from_secs(30);
    let mut other = loop {
        let mut run = Run::open(&stub).await;
        match run.send(puts("other", 1)).await {
            Ok(_) => break run,
            Err(status) => assert!(status.code() == Code::ResourceExhausted && Instant::now() < deadline, "{status}"),
        }
    };
    assert!(other.commit().await.unwrap().commit_ts > 0);
    let ends = idle.iter_mut().map(|run| Box::pin(run.responses.message()));
    let ended = futures::future::select_all(ends).await.0.unwrap_err();
    assert_eq!(ended.code(), Code::ResourceExhausted, "{ended}");
    assert!(ended.message().contains("was idle"), "{ended}");
    assert_eq!(client.get("idle/0").await, Ok(None));
}
