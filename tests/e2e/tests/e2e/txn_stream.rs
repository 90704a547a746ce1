//! `Transactions/Run`, through generated stubs alone.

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
}

impl Run {
    async fn open(stub: &TransactionsClient<Channel>) -> Self {
        let (requests, outgoing) = mpsc::unbounded();
        Self { requests, responses: stub.clone().run(outgoing).await.unwrap().into_inner(), timeout_ms: 60_000 }
    }

    async fn send(&mut self, step: Step) -> Result<v1::RunResponse, Status> {
        let request = v1::RunRequest { step: Some(step), keyspace_id: 0, timeout_ms: self.timeout_ms };
        self.requests.unbounded_send(request).unwrap();
        self.responses.message().await.map(Option::unwrap)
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
    let (stub, other) = (connect(0).await.unwrap(), connect(1).await.unwrap());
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
    let (mut run, mut pages) = (Run::open(&stub).await, Vec::new());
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

    // Failures end the stream, and change nothing.
    let mut run = Run::open(&stub).await;
    run.write("b", mutation::Update::Increment(1)).await.unwrap();
    assert_eq!(run.commit().await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(Run::open(&stub).await.write("", put("")).await.unwrap_err().code(), Code::InvalidArgument);
    let (mut run, mut sent) = (Run::open(&stub).await, 0);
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
