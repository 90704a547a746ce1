//! One watch on a stream of its own.

use std::time::Duration;

use drover_etcdtypes::pb::watch_request::RequestUnion;
use drover_etcdtypes::{Client, pb};
use drover_testkit::cluster::TIMEOUT;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use tokio::time::{Instant, timeout};
use tonic::{Status, Streaming};

/// What a watch received, however the events were divided into responses.
#[derive(Debug, PartialEq)]
pub struct Watched {
    pub created: pb::WatchResponse,
    pub events: Vec<pb::Event>,
    /// The response to a progress request, or the cancellation.
    pub last: pb::WatchResponse,
}

pub struct Watch {
    requests: UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    created: pb::WatchResponse,
}

impl Watch {
    pub async fn open(client: &Client, request: pb::WatchCreateRequest) -> Result<Self, Status> {
        let (requests, receiver) = unbounded();
        requests
            .unbounded_send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) })
            .unwrap();
        let mut responses = client.stream(receiver).await?;
        Ok(Self { requests, created: next(&mut responses).await?, responses })
    }

    /// Reads all events up to now. Repeats the progress request after `retry`, because etcd ignores it while a watch is
    /// behind.
    pub async fn finish(mut self, retry: Duration) -> Result<Watched, Status> {
        let mut watched = Watched { last: self.created.clone(), created: self.created, events: Vec::new() };
        let deadline = Instant::now() + TIMEOUT;
        let mut must_ask = true;
        while !watched.last.canceled && watched.last.watch_id != -1 {
            if must_ask {
                let request_union = Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
                // The responses say why a stream has closed.
                let _ = self.requests.unbounded_send(pb::WatchRequest { request_union });
            }
            let response = timeout(retry, next(&mut self.responses)).await;
            must_ask = response.is_err();
            match response {
                Ok(response) => watched.add(response?)?,
                Err(_) if Instant::now() >= deadline => return Err(Status::unknown("no progress response")),
                Err(_) => {}
            }
        }
        Ok(watched)
    }
}

impl Watched {
    fn add(&mut self, mut response: pb::WatchResponse) -> Result<(), Status> {
        if self.events.last().zip(response.events.first()).is_some_and(|(old, new)| revision(old) >= revision(new)) {
            return Err(Status::unknown("a response does not start with a new revision"));
        }
        self.events.append(&mut response.events);
        self.last = response;
        Ok(())
    }
}

pub fn revision(event: &pb::Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

async fn next(responses: &mut Streaming<pb::WatchResponse>) -> Result<pb::WatchResponse, Status> {
    responses.message().await?.ok_or_else(|| Status::unknown("the stream ended"))
}
