//! Watches, with the test in the role of the node.

use std::time::Duration;

use drover_client::{Client, Error, Interval, Reason, Timestamp, Watch, WatchQuery};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::proto::v1::watch_request::Op;
use drover_wire::proto::v1::*;
use futures::FutureExt;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::common::{Action, Server};
use super::{script, single_server};

/// The node's end of a stream.
pub struct Stream {
    requests: Streaming<WatchRequest>,
    responses: UnboundedSender<Result<WatchResponse, Status>>,
}

/// Hands each stream to the test.
pub struct Streams(pub UnboundedSender<Stream>);

type Responses = UnboundedReceiverStream<Result<WatchResponse, Status>>;

#[tonic::async_trait]
impl watch_server::Watch for Streams {
    type WatchStream = Responses;
    type WatchOneStream = Responses;

    async fn watch(&self, request: Request<Streaming<WatchRequest>>) -> Result<Response<Responses>, Status> {
        let (responses, outbound) = unbounded_channel();
        let stream = Stream { requests: request.into_inner(), responses };
        self.0.send(stream).map_err(|_| Status::unavailable("the test has ended"))?;
        Ok(Response::new(outbound.into()))
    }

    async fn watch_one(&self, _: Request<WatchCreate>) -> Result<Response<Responses>, Status> {
        Err(Status::unimplemented("the client multiplexes"))
    }
}

impl Stream {
    async fn request(&mut self) -> (u64, Op) {
        let WatchRequest { id, op } = self.requests.message().await.unwrap().unwrap();
        (id, op.unwrap())
    }

    /// Accepts the next watch, and returns its id. The present is timestamp 10.
    async fn accept(&mut self, after_ts: u64) -> u64 {
        loop {
            if let (id, Op::Create(create)) = self.request().await {
                assert_eq!(create.after_ts, after_ts);
                self.send(id, [], after_ts.max(10));
                return id;
            }
        }
    }

    fn send<const N: usize>(&self, id: u64, events: [WatchEvent; N], resolved_ts: u64) {
        let fragment = events.last().is_some_and(|event| event.commit_ts > resolved_ts);
        let response = WatchResponse { id, events: events.into(), resolved_ts, fragment, ..WatchResponse::default() };
        self.responses.send(Ok(response)).unwrap();
    }

    fn fail(&self, id: u64, reason: Reason) {
        let error = drover_wire::error_to_status_bytes(&Error::definite(reason, "scripted"));
        self.responses.send(Ok(WatchResponse { id, error, ..WatchResponse::default() })).unwrap();
    }
}

fn put(key: &'static str, commit_ts: u64) -> WatchEvent {
    let version = Some(Version { value: "v".into(), commit_ts, expire_at: 0 });
    WatchEvent { key: key.into(), commit_ts, version, previous: None }
}

fn all() -> WatchQuery {
    WatchQuery::new(Interval::all())
}

/// Starts watch 1. A scan at its start finds `a` and `b` in a page each, which expire at timestamp 20.
async fn start(query: WatchQuery) -> (Server, Client, Stream, Watch) {
    let mut server = single_server(script(|call| {
        let Call::Scan(scan) = call else { panic!("{call:?} is not expected") };
        assert_eq!(scan.options.as_ref().unwrap().read_ts, 10);
        let (key, cursor) = if scan.cursor.is_empty() { ("a", "more") } else { ("b", "") };
        let version = Some(Version { value: "v".into(), commit_ts: 5, expire_at: 20 });
        let entries = vec![KeyValue { key: key.into(), version }];
        Action::Answer(Answer::Scan(ScanResponse { entries, count: 1, cursor: cursor.into(), read_ts: 10 }), 0)
    }))
    .await;
    let client = Client::connect([server.endpoint()]).await.unwrap();
    let (watch, stream) = tokio::join!(client.watch(query), async {
        let mut stream = server.watches.recv().await.unwrap();
        stream.accept(0).await;
        stream
    });
    (server, client, stream, watch.unwrap())
}

async fn next(watch: &mut Watch) -> String {
    let batch = watch.next().await.unwrap();
    let events = batch.events.iter();
    let events = events.map(|event| format!("{:?} {} {}", event.kind, event.key.escape_ascii(), event.timestamp.raw()));
    events.chain([format!("resolved {}", batch.resolved_ts.raw())]).collect::<Vec<_>>().join(", ")
}

/// Hazard H71.
#[tokio::test]
async fn a_watch_that_is_cut_between_fragments_returns_the_transaction_whole_and_once() {
    let (mut server, _, stream, mut watch) = start(all()).await;
    stream.send(1, [put("z", 11), put("a", 15)], 14);
    assert_eq!(next(&mut watch).await, "Put z 11, resolved 14");
    stream.send(1, [put("b", 15)], 14);
    drop(stream);
    watch.request_progress();
    let reading = async {
        loop {
            match next(&mut watch).await {
                notice if notice == "resolved 14" => {}
                batch => return batch,
            }
        }
    };
    let (batch, _stream) = tokio::join!(reading, async {
        let mut stream = server.watches.recv().await.unwrap();
        let id = stream.accept(14).await;
        stream.send(id, [put("a", 15)], 14);
        stream.send(id, [put("b", 15), put("c", 15)], 14);
        stream.send(id, [], 16);
        stream
    });
    assert_eq!(batch, "Put a 15, Put b 15, Put c 15, resolved 16");
}

/// Hazard H72.
#[tokio::test]
async fn a_renewal_that_arrives_late_causes_no_expiry() {
    let (_server, _, mut stream, mut watch) = start(all().initial().expiries()).await;
    assert_eq!(next(&mut watch).await, "Initial a 5, resolved 0");
    assert_eq!(next(&mut watch).await, "Initial b 5, resolved 10");
    let (batch, ()) = tokio::join!(next(&mut watch), async {
        // By the client's clock both values are overdue.
        for _ in 0..2 {
            assert_eq!(stream.request().await, (1, Op::Progress(Unit {})));
            stream.send(1, [], 18);
        }
        stream.send(1, [put("a", 19), put("b", 20)], 25);
    });
    assert_eq!(batch, "Put a 19, Expire b 20, Put b 20, resolved 25");
}

#[tokio::test]
async fn watches_share_a_stream_and_only_those_that_are_read_return_credit() {
    let (_server, client, mut stream, mut slow) = start(all()).await;
    let (fast, id) = tokio::join!(client.watch(all()), stream.accept(0));
    let large =
        WatchEvent { previous: Some(Version { value: vec![0; 1 << 20].into(), ..<_>::default() }), ..put("a", 11) };
    let credit = Op::CreditBytes(drover_wire::watch_event_cost(&large));
    assert!(slow.next().now_or_never().is_none());
    stream.send(1, [large.clone()], 11);
    (12..100).for_each(|resolved_ts| stream.send(1, [], resolved_ts));
    stream.send(1, [put("b", 100)], 100);
    stream.send(id, [large], 10);
    let (batch, ()) = tokio::join!(async { next(&mut fast.unwrap()).await }, async {
        // The rest of a large transaction cannot come before the credit for its first fragment.
        assert_eq!(stream.request().await, (id, credit));
        stream.send(id, [put("b", 11)], 11);
    });
    assert_eq!(batch, "Put a 11, Put b 11, resolved 11");
    assert_eq!(stream.request().await, (id, Op::Cancel(Unit {})));
    assert_eq!(next(&mut slow).await, "Put a 11, Put b 100, resolved 100");
}

#[tokio::test]
async fn a_transient_error_resumes_a_watch_and_a_final_one_follows_its_events() {
    let (_server, client, mut stream, mut watch) = start(all()).await;
    stream.fail(1, Reason::ShuttingDown);
    let (batch, ()) = tokio::join!(next(&mut watch), async {
        let id = stream.accept(10).await;
        stream.send(id, [put("a", 11), put("b", 12)], 11);
        stream.fail(id, Reason::SnapshotTooOld);
    });
    assert_eq!(batch, "Put a 11, resolved 11");
    let from_zero = client.watch(all().after(Timestamp::ZERO)).await.unwrap_err();
    for error in [watch.next().await.unwrap_err(), watch.next().await.unwrap_err(), from_zero] {
        assert_eq!(error.reason, Reason::SnapshotTooOld);
    }
}

#[tokio::test]
async fn events_out_of_order_are_an_error() {
    let table = [([("a", 10), ("b", 11)], 11), ([("a", 11), ("a", 11)], 11), ([("a", 11), ("b", 11)], 9)];
    for (events, resolved_ts) in table {
        let (_server, _, stream, mut watch) = start(all()).await;
        stream.send(1, events.map(|(key, commit_ts)| put(key, commit_ts)), resolved_ts);
        assert_eq!(watch.next().await.unwrap_err().reason, Reason::Internal, "{events:?}");
    }
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_watch_leaves_a_node_that_only_repeats_its_notice() {
    let interval = Duration::from_millis(100);
    let (_server, _, mut stream, mut watch) = start(all().progress(interval)).await;
    tokio::join!(async { while next(&mut watch).await != "resolved 11" {} }, async {
        while tokio::time::timeout(interval, stream.request()).await.is_err() {
            stream.send(1, [], 10);
        }
        let id = stream.accept(10).await;
        stream.send(id, [], 11);
    });
    assert_eq!(watch.interruption(), None);
}
