//! An in-memory server that implements enough of `Kv` to test the command line.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::pin::Pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use drover_types::{Error, Expectation, Limits, Reason, ScanLimits, TxnUpdate, Update, WriteKind};
use drover_wire::proto::v1::distribution_server::{Distribution, DistributionServer};
use drover_wire::proto::v1::kv_server::{Kv, KvServer};
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::*;
use drover_wire::{Request as WireRequest, ScanPageRequest};
use futures::{Stream, StreamExt};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::{Request, Response, Status, Streaming};

/// Maximum rows per page. Small, so that scans span many pages.
const PAGE_ROWS: u64 = 7;

#[derive(Default)]
struct Rows {
    versions: BTreeMap<Bytes, Version>,
    clock: u64,
}

#[derive(Clone, Default)]
pub struct Memory {
    rows: Arc<Mutex<Rows>>,
    /// A write to this key, or a range delete with this cursor, aborts the stream without a response.
    losing: Option<&'static str>,
    /// Notified of each request for [`SILENT`].
    received: Option<Sender<()>>,
}

/// Requests for this key never get a response.
pub const SILENT: &str = "silent";

impl Memory {
    /// Starts a server on its own port and thread.
    pub fn start() -> SocketAddr {
        Self::serve(Memory::default())
    }

    /// Like [`start`](Self::start), but loses writes to `key`.
    pub fn start_losing(key: &'static str) -> SocketAddr {
        Self::serve(Memory { losing: Some(key), ..Memory::default() })
    }

    /// Like [`start`](Self::start), but never responds to requests for [`SILENT`] or to node removals. Notifies the
    /// receiver of each one.
    pub fn start_silent() -> (SocketAddr, Receiver<()>) {
        let (sender, received) = channel();
        // Start the clock above zero, so that transactions get a snapshot.
        let rows = Rows { clock: 1 << 16, ..Rows::default() };
        let memory = Memory { rows: Arc::new(Mutex::new(rows)), losing: None, received: Some(sender) };
        (Self::serve(memory), received)
    }

    fn serve(memory: Memory) -> SocketAddr {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            runtime.block_on(async move {
                let incoming =
                    tonic::transport::server::TcpIncoming::from(tokio::net::TcpListener::from_std(listener).unwrap())
                        .with_nodelay(Some(true));
                tonic::transport::Server::builder()
                    .add_service(SilentCluster(memory.received.clone()))
                    .add_service(DistributionServer::new(NoRoutes))
                    .add_service(KvServer::new(memory).max_decoding_message_size(64 << 20))
                    .serve_with_incoming(incoming)
                    .await
                    .unwrap();
            });
        });
        address
    }

    /// Whether to drop this request without a response.
    fn is_silent(&self, request: &SessionRequest) -> bool {
        let targets_silent = |call: &SessionCall| match WireRequest::try_from(call.clone()) {
            Ok(WireRequest::Get { key, .. }) => key == SILENT,
            Ok(WireRequest::BatchGet { keys, .. }) => keys.iter().any(|key| key == SILENT),
            Ok(WireRequest::Write { kind, .. }) => kind.record_key() == SILENT,
            Ok(WireRequest::DeleteRange { interval, .. }) => interval.start() == SILENT,
            Ok(WireRequest::Commit(commit)) => commit.mutations.iter().any(|mutation| mutation.key == SILENT),
            _ => false,
        };
        let silent = self.received.is_some() && request.calls.iter().any(targets_silent);
        if let (true, Some(received)) = (silent, &self.received) {
            received.send(()).unwrap();
        }
        silent
    }

    fn handle_all(&self, request: SessionRequest) -> Result<SessionResponse, Status> {
        let mut rows = self.rows.lock().unwrap();
        let answers = request.calls.into_iter().map(|call| {
            let id = call.id;
            let received = WireRequest::try_from(call).map_err(|error| Status::invalid_argument(error.to_string()))?;
            let position = match &received {
                WireRequest::Write { kind, .. } => Some(kind.record_key()),
                WireRequest::DeleteRange { cursor, .. } => cursor.as_ref(),
                WireRequest::Commit(commit) => commit.mutations.first().map(|primary| &primary.key),
                _ => None,
            };
            if position.zip(self.losing).is_some_and(|(position, losing)| position == losing) {
                return Err(Status::aborted("lost"));
            }
            let answer =
                rows.handle(received).unwrap_or_else(|error| Answer::Error(drover_wire::error_to_status_bytes(&error)));
            Ok(SessionAnswer { id, leader_hint: 0, answer: Some(answer) })
        });
        Ok(SessionResponse { answers: answers.collect::<Result<_, Status>>()? })
    }
}

impl Rows {
    fn handle(&mut self, received: WireRequest) -> Result<Answer, Error> {
        Ok(match received {
            WireRequest::Get { key, .. } => {
                Limits::default().check_key(&key)?;
                Answer::Get(GetResponse { version: self.versions.get(&key).cloned(), read_ts: 0 })
            }
            WireRequest::BatchGet { keys, .. } => {
                let versions = keys
                    .iter()
                    .map(|key| MaybeVersion { version: self.versions.get(key).cloned() })
                    .collect::<Vec<_>>();
                let found = versions.iter().filter_map(|maybe| maybe.version.as_ref());
                Limits::default().check_response(found.map(|version| version.value.len()).sum())?;
                // Zero is not a snapshot that a transaction can commit from.
                Answer::BatchGet(BatchGetResponse { versions, read_ts: self.clock.max(1) })
            }
            WireRequest::Write { kind, .. } => self.write(kind),
            WireRequest::Scan(scan) => Answer::Scan(self.scan(&scan)),
            WireRequest::DeleteRange { interval, .. } => {
                let keys: Vec<Bytes> =
                    self.versions.keys().filter(|key| interval.contains(key)).take(5).cloned().collect();
                keys.iter().for_each(|key| drop(self.versions.remove(key)));
                let cursor = if keys.len() == 5 { Bytes::from("more") } else { Bytes::new() };
                Answer::DeleteRange(DeleteRangeResponse { deleted: keys.len() as u64, cursor, commit_ts: self.clock })
            }
            WireRequest::Settle { .. } => {
                let verdict = settle_response::Verdict::Never.into();
                Answer::Settle(SettleResponse { verdict, succeeded: false, commit_ts: 0 })
            }
            WireRequest::Commit(commit) => {
                for mutation in commit.mutations {
                    let TxnUpdate::Put { value, .. } = mutation.update else {
                        unreachable!("these tests commit only puts")
                    };
                    self.put(mutation.key, value);
                }
                Answer::Commit(TxnCommitResponse { commit_ts: self.clock })
            }
            WireRequest::LatestCommitTs { .. } | WireRequest::Changes { .. } | WireRequest::InKeyspace { .. } => {
                return Err(Error::definite(Reason::FailedPrecondition, "not served"));
            }
        })
    }

    fn put(&mut self, key: Bytes, value: Bytes) -> u64 {
        self.clock += 1 << 16;
        self.versions.insert(key, Version { value, commit_ts: self.clock, expire_at: 0 });
        self.clock
    }

    fn write(&mut self, kind: WriteKind) -> Answer {
        match kind {
            WriteKind::Put { key, value, .. } => Answer::Put(PutResponse { commit_ts: self.put(key, value) }),
            WriteKind::Delete { key } => {
                self.clock += 1 << 16;
                self.versions.remove(&key);
                Answer::Delete(DeleteResponse { commit_ts: self.clock })
            }
            WriteKind::CompareAndSet { key, expect, update } => {
                let current = self.versions.get(&key).cloned();
                let holds = match (&expect, &current) {
                    (Expectation::Absent, current) => current.is_none(),
                    (Expectation::Present, current) => current.is_some(),
                    (Expectation::Value(value), current) => current.as_ref().is_some_and(|c| c.value == value),
                    (Expectation::Version(at), current) => current.as_ref().is_some_and(|c| c.commit_ts == at.raw()),
                };
                let commit_ts = match update {
                    _ if !holds => 0,
                    Update::Put { value, .. } => self.put(key, value),
                    Update::Delete => {
                        self.versions.remove(&key);
                        self.clock
                    }
                };
                let current = if holds { None } else { current };
                Answer::CompareAndSet(CompareAndSetResponse { succeeded: holds, commit_ts, current })
            }
            WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } | WriteKind::Txn(_) => {
                unreachable!("decoded as other requests")
            }
            WriteKind::Atomic { .. } => unreachable!("these tests send no atomic operation"),
        }
    }

    /// Returns one page. The cursor is the last key of the previous page.
    fn scan(&self, scan: &ScanPageRequest) -> ScanResponse {
        let ScanLimits { rows, .. } = scan.limits;
        let limit = if rows == 0 { PAGE_ROWS } else { rows.min(PAGE_ROWS) };
        let inside = |(key, _): &(&Bytes, &Version)| scan.interval.contains(key);
        let found: Vec<(&Bytes, &Version)> = match (&scan.cursor, scan.reverse) {
            (None, false) => self.versions.iter().filter(inside).take(limit as usize).collect(),
            (None, true) => self.versions.iter().rev().filter(inside).take(limit as usize).collect(),
            (Some(last), false) => {
                let rest = self.versions.range((Bound::Excluded(last.clone()), Bound::Unbounded));
                rest.filter(inside).take(limit as usize).collect()
            }
            (Some(last), true) => {
                self.versions.range(..last.clone()).rev().filter(inside).take(limit as usize).collect()
            }
        };
        let count = found.len() as u64;
        let cursor = if count == limit { found[found.len() - 1].0.clone() } else { Bytes::new() };
        let shown = if scan.count_only { Vec::new() } else { found };
        let entries = shown.into_iter().map(|(key, version)| {
            let value = if scan.keys_only { Bytes::new() } else { version.value.clone() };
            KeyValue { key: key.clone(), version: Some(Version { value, ..version.clone() }) }
        });
        ScanResponse { entries: entries.collect(), count, cursor, read_ts: self.clock }
    }
}

/// A client asks for routes when it connects. Without any, it sends every request to its endpoint.
struct NoRoutes;

#[tonic::async_trait]
impl Distribution for NoRoutes {
    type WatchRoutesStream = futures::stream::Pending<Result<RouteEvent, Status>>;
    type WatchSplitJobStream = futures::stream::Pending<Result<SplitJobStatus, Status>>;

    async fn list_routes(&self, _: Request<ListRoutesRequest>) -> Result<Response<ListRoutesResponse>, Status> {
        Ok(Response::new(ListRoutesResponse::default()))
    }
}

/// A `Cluster` service that implements nothing. On a silent server, `RemoveNode` hangs.
#[derive(Clone)]
struct SilentCluster(Option<Sender<()>>);

impl NamedService for SilentCluster {
    const NAME: &'static str = "drover.v1.Cluster";
}

impl Service<http::Request<Body>> for SilentCluster {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let received = self.0.clone().filter(|_| request.uri().path().ends_with("/RemoveNode"));
        Box::pin(async move {
            if let Some(received) = received {
                received.send(()).unwrap();
                std::future::pending::<()>().await;
            }
            Ok(Status::unimplemented("there is no cluster").into_http())
        })
    }
}

/// The client uses only sessions.
#[tonic::async_trait]
impl Kv for Memory {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<SessionResponse, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let this = self.clone();
        let answers = request.into_inner().filter_map(move |request| {
            let answer = match request {
                Ok(request) if this.is_silent(&request) => None,
                request => Some(request.and_then(|request| this.handle_all(request))),
            };
            std::future::ready(answer)
        });
        Ok(Response::new(Box::pin(answers)))
    }
}
