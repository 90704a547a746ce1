//! The Watch service.

mod history;
mod limits;
mod order;
mod pipeline;
mod protocol;
mod streams;

use bytes::Bytes;
use drover_etcdtypes::pb::watch_request::RequestUnion;
use drover_etcdtypes::pb::{WatchCreateRequest as Create, WatchResponse};
use drover_etcdtypes::{Client, pb};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::channel::mpsc;
use tonic::{Code, Status, Streaming};

use super::{Etcd, put, range, range_all};
use crate::watch_service::wait_metric;

struct Stream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Stream {
    /// Opens a stream whose watch 0 is created.
    async fn open(client: &Client, create: Create) -> Self {
        let (requests, queued) = mpsc::unbounded();
        requests.unbounded_send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).unwrap();
        let mut stream = Self { requests, responses: client.stream(queued).await.unwrap() };
        assert_eq!(stream.said().await, "0 created");
        stream
    }

    fn send(&self, request: RequestUnion) {
        // If the stream has ended, its responses say why.
        let _ = self.requests.unbounded_send(pb::WatchRequest { request_union: Some(request) });
    }

    fn create(&self, create: Create) {
        self.send(RequestUnion::CreateRequest(create));
    }

    fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
    }

    fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    }

    async fn try_next(&mut self) -> Result<WatchResponse, Status> {
        let message = tokio::time::timeout(TIMEOUT, self.responses.message()).await.expect("a response");
        message.map(|response| response.expect("a stream ends only with an error"))
    }

    async fn next(&mut self) -> WatchResponse {
        self.try_next().await.unwrap()
    }

    /// The next response's id, flags, reason and events.
    async fn said(&mut self) -> String {
        let response = self.next().await;
        let flags = [(response.created, "created"), (response.canceled, "canceled")];
        let mut words = vec![response.watch_id.to_string()];
        words.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_string()));
        words.extend(
            response.events.iter().map(|event| format!("{:?} {}", event.r#type(), kv(event).key.escape_ascii())),
        );
        format!("{} {}", words.join(" "), response.cancel_reason).trim().to_owned()
    }

    async fn events(&mut self, count: usize) -> Vec<pb::Event> {
        let mut events = Vec::new();
        while events.len() < count {
            events.extend(self.next().await.events);
        }
        events
    }
}

fn key(key: impl Into<Bytes>) -> Create {
    Create { key: key.into(), ..Default::default() }
}

/// Watches all keys.
fn all_from(start_revision: i64) -> Create {
    Create { range_end: "\0".into(), start_revision, ..Default::default() }
}

fn kv(event: &pb::Event) -> &pb::KeyValue {
    event.kv.as_ref().unwrap()
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.unwrap().revision
}

/// Puts values of `bytes` in one revision, and returns it.
async fn write(client: &Client, keys: &[impl ToString], bytes: usize) -> i64 {
    let success = keys.iter().map(|key| put(key.to_string(), vec![7; bytes]).into()).collect();
    revision(client.call(pb::TxnRequest { success, ..Default::default() }).await.unwrap().header)
}

async fn delete_all(client: &Client) -> i64 {
    let request = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    revision(client.call(request).await.unwrap().header)
}

async fn compact(client: &Client, revision: i64) {
    client.call(pb::CompactionRequest { revision, physical: false }).await.unwrap();
}

/// Waits until a single node has this many watches.
pub async fn wait_watches(etcd: &Etcd, count: u32) {
    wait_metric(&etcd.cluster, "drover_watchers", count).await;
}
