//! The `Watch` service, through generated stubs.

mod ahead;
mod handover;
mod keyspaces;
mod limits;
mod progress;
mod protocol;

use std::time::Duration;

use drover_client::{Client, Error, GroupId, NodeId, Reason, Timestamp};
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, http_get, http_get_with};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_wire::proto::v1;
use drover_wire::proto::v1::watch_client::WatchClient;
use drover_wire::proto::v1::watch_create::Keys;
use drover_wire::proto::v1::watch_request::Op;
use drover_wire::{status_bytes_to_error, status_to_error, watch_event_cost};
use futures::channel::mpsc;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::upgrade::{OWN_VERSION, cluster_version};

const FIRST: NodeId = NodeId(1);

/// Groups 2 and 3, split at "n".
fn builder(nodes: u64) -> ClusterBuilder {
    Cluster::builder().nodes(nodes).data_groups(2).set("limits.default_deadline_ms", "60s")
}

async fn start(builder: ClusterBuilder) -> (Cluster, Client) {
    let cluster = builder.start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    (cluster, client)
}

fn endpoint(cluster: &Cluster, node: NodeId) -> Endpoint {
    Endpoint::from_shared(format!("http://{}", cluster.node(node).grpc_address())).unwrap()
}

pub fn connect(cluster: &Cluster, node: NodeId) -> Channel {
    endpoint(cluster, node).connect_lazy()
}

pub fn prefix(prefix: &str) -> v1::WatchCreate {
    v1::WatchCreate { keys: Some(Keys::Prefix(prefix.to_owned().into())), ..Default::default() }
}

pub async fn metric(cluster: &Cluster, prefix: &str) -> f64 {
    let text = http_get_with(&cluster.dialer(), &cluster.node(FIRST).admin_address(), "/metrics").await.unwrap().body;
    let series = text.lines().filter(|line| line.starts_with(prefix));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

pub async fn wait_metric(cluster: &Cluster, prefix: &str, value: u32) {
    wait_for_match!(prefix, TIMEOUT, metric(cluster, prefix).await, seen if seen == f64::from(value));
}

async fn next(responses: &mut Streaming<v1::WatchResponse>) -> Result<v1::WatchResponse, Error> {
    let response = tokio::time::timeout(TIMEOUT, responses.message()).await.expect("no response");
    Ok(response.map_err(|status| status_to_error(&status))?.expect("the stream has ended"))
}

/// A `WatchOne` call that checks the order of its responses.
#[derive(Debug)]
pub struct One {
    responses: Streaming<v1::WatchResponse>,
    resolved_ts: u64,
    events: Vec<v1::WatchEvent>,
}

impl One {
    pub async fn open(channel: Channel, create: v1::WatchCreate) -> Result<Self, Error> {
        let call = WatchClient::new(channel).max_decoding_message_size(usize::MAX).watch_one(create).await;
        let mut responses = call.map_err(|status| status_to_error(&status))?.into_inner();
        let v1::WatchResponse { resolved_ts, events, .. } = next(&mut responses).await?;
        assert!(resolved_ts > 0 && events.is_empty());
        Ok(Self { responses, resolved_ts, events })
    }

    async fn step(&mut self) -> Result<(), Error> {
        let response = next(&mut self.responses).await?;
        for event in response.events {
            assert!(event.commit_ts > self.resolved_ts);
            assert!(self.events.last().is_none_or(|last| (last.commit_ts, &last.key) < (event.commit_ts, &event.key)));
            self.events.push(event);
        }
        assert!(response.resolved_ts >= self.resolved_ts);
        self.resolved_ts = response.resolved_ts;
        assert_eq!(response.fragment, self.events.last().is_some_and(|last| last.commit_ts > self.resolved_ts));
        Ok(())
    }

    /// Reads until `at` is resolved, and returns all events so far.
    pub async fn until(&mut self, at: Timestamp) -> Result<&[v1::WatchEvent], Error> {
        let deadline = std::time::Instant::now() + TIMEOUT;
        while self.resolved_ts < at.raw() {
            assert!(std::time::Instant::now() < deadline, "the watch stays at {}", self.resolved_ts);
            self.step().await?;
        }
        Ok(&self.events)
    }

    pub async fn error(&mut self) -> Error {
        let error = self.until(Timestamp::MAX).await.unwrap_err();
        assert!(!error.is_unknown(), "{error}");
        error
    }
}

/// A `Watch` call.
pub struct Many {
    requests: mpsc::UnboundedSender<v1::WatchRequest>,
    responses: Streaming<v1::WatchResponse>,
}

impl Many {
    pub async fn open(channel: Channel) -> Self {
        let (requests, sent) = mpsc::unbounded();
        Self { requests, responses: WatchClient::new(channel).watch(sent).await.unwrap().into_inner() }
    }

    fn send(&self, id: u64, op: Op) {
        self.requests.unbounded_send(v1::WatchRequest { id, op: Some(op) }).unwrap();
    }

    /// The next response of one watch. Skips those of others.
    pub async fn next(&mut self, id: u64) -> Result<v1::WatchResponse, Error> {
        loop {
            match next(&mut self.responses).await? {
                response if response.id != id => {}
                response if response.error.is_empty() => return Ok(response),
                response => return Err(status_bytes_to_error(&response.error)),
            }
        }
    }

    pub async fn create(&mut self, id: u64, create: v1::WatchCreate) -> Result<v1::WatchResponse, Error> {
        self.send(id, Op::Create(create));
        self.next(id).await
    }
}

/// Each event as `key:previous>value`.
fn show(events: &[v1::WatchEvent]) -> String {
    let value = |version: &Option<v1::Version>| version.clone().unwrap_or_default().value.escape_ascii().to_string();
    let shown =
        events.iter().map(|one| format!("{}:{}>{}", one.key.escape_ascii(), value(&one.previous), value(&one.version)));
    shown.collect::<Vec<_>>().join(" ")
}

async fn commit(client: &Client, keys: &[&str], value: &str) -> Timestamp {
    let txn = client.begin();
    keys.iter().for_each(|key| txn.put((*key).to_owned(), value.to_owned()));
    txn.commit().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_ends_its_watches() {
    let (cluster, client) = start(builder(3).with_proxies()).await;
    let mut watch = One::open(connect(&cluster, FIRST), prefix("")).await.unwrap();
    cluster.isolate(FIRST);
    let error = tokio::time::timeout(TIMEOUT, watch.error()).await.unwrap();
    assert!(error.reason == Reason::Unavailable && error.message.contains("on another node"), "{error}");

    cluster.heal();
    let end = client.put("k", "v").await.unwrap();
    let create = v1::WatchCreate { after_ts: watch.resolved_ts, ..prefix("") };
    assert_eq!(show(One::open(connect(&cluster, FIRST), create).await.unwrap().until(end).await.unwrap()), "k:>v");
}
