//! Runs one call, whether it arrived as gRPC or as JSON.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use drover_front::Operation;
use drover_front::budget::{Charge, SMALL_BYTES};
use drover_front::trace::{self, Command, RequestResult};
use drover_kit::socket::grpc;
use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use hyper::HeaderMap;
use hyper::header::USER_AGENT;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use super::connection::Connection;
use super::methods::Handler;
use super::reader::{PUBLIC_BYTES, Reader};
use super::{Endpoint, LongResponse, Node, PROTOCOL};
use crate::schema::decode;
use crate::watch::OnOutage;
use crate::{Call, Error, Responses, Result, auth};

/// How long a [`Handler::Local`] without a timeout waits for the cluster.
const LOCAL_WAIT: Duration = Duration::from_secs(5);

/// The responses of a call. Each is encoded protobuf, preceded by the gRPC message header.
pub(crate) enum Reply {
    /// A single response, with its memory charge if it is large.
    One(Bytes, Option<Charge>),
    Long(Box<LongResponse>),
    Stream(Responses<Bytes>),
}

/// Runs a call and records its metrics.
pub(super) async fn run(
    connection: &Connection,
    endpoint: &Endpoint,
    headers: &HeaderMap,
    body: Reader,
) -> Result<Reply> {
    let open = endpoint.metrics.start();
    let count = move |error: &Error| open.fail(&format!("{:?}", error.code));
    connection.slot.name_client(|| Some(headers.get(USER_AGENT)?.as_bytes()));
    // A stream counts as one command, which ends once the stream is open.
    let mut command = Command::start(connection.slot.memory(), PROTOCOL, endpoint.name);
    let result = command.run(pin!(handle(connection, endpoint, headers, body))).await;
    command.finish(result.as_ref().map_or_else(Error::result, |_| RequestResult::Ok));
    match result.inspect_err(&count)? {
        Reply::Stream(responses) => Ok(Reply::Stream(responses.inspect_err(count).boxed())),
        reply => Ok(reply),
    }
}

async fn handle(connection: &Connection, endpoint: &Endpoint, headers: &HeaderMap, body: Reader) -> Result<Reply> {
    let Connection { server, slot, info, .. } = connection;
    server.acceptor.check_transport(info, "an https:// endpoint and the cluster's ca.crt")?;
    let head = RequestHead { connection, node: server.started_node().await?, headers, timeout: grpc::timeout(headers) };
    let read = |body: Reader, limit| body.into_one(endpoint.request, limit, slot.memory());
    match endpoint.method.handler {
        Handler::Unary(handler) => {
            refuse_endless_retries(&head, endpoint)?;
            let (timeout, backstop) = head.timeout.map(grpc::stagger).unzip();
            let running = pin!(async {
                let mut call = head.admit(timeout).await?;
                let (request, _charge) = read(body, server.message_bytes).await?;
                let queued_at = Instant::now();
                let _turn = connection.flow.streams().turn().await?;
                if timeout.is_none() {
                    // The default timeout limits only the call's own work.
                    call.deadline += queued_at.elapsed();
                }
                let message = handler(head.node, &call, request)?.await?;
                let deferred = call.held.lock().deferred.take().unwrap_or_default();
                if deferred.is_empty() {
                    return charged(&call, message).await;
                }
                Ok(Reply::Long(Box::new(LongResponse { message, schema: endpoint.response, deferred, call })))
            });
            match backstop {
                Some(backstop) => tokio::time::timeout(backstop, running).await.unwrap_or(Err(Error::TIMED_OUT)),
                None => running.await,
            }
        }
        Handler::Local(handler) => {
            let until = Instant::now() + head.timeout.map_or(LOCAL_WAIT, |timeout| timeout / 2);
            Box::pin(auth::admit_by_last_known(slot, info, headers)).await?;
            if head.node.is_leaderless() && head.requires_leader() {
                return Err(Error::NO_LEADER);
            }
            let (request, _charge) = read(body, server.message_bytes).await?;
            Ok(Reply::One(handler(head.node, until.into_std(), request)?.await?, None))
        }
        Handler::Waiting(handler) => {
            let call = head.admit(None).await?;
            let (request, _charge) = read(body, server.message_bytes).await?;
            let _waiting = connection.flow.streams().long_lived();
            tokio::select! {
                biased;
                response = handler(head.node, &call, request)? => Ok(Reply::One(response?, None)),
                error = head.interrupted(&call, OnOutage::End) => Err(error),
            }
        }
        Handler::Following(handler) => {
            let call = head.admit(None).await?;
            let (request, _charge) = read(body, server.message_bytes).await?;
            Ok(until(head.interrupted(&call, OnOutage::End), handler(call, request)?))
        }
        Handler::Streaming(handler) => {
            let (call, interrupted) = head.admit_stream(OnOutage::End).await?;
            Ok(until(interrupted, handler(call, body.into_stream(endpoint.request))))
        }
        Handler::Watching(handler) => {
            let on_outage = head.on_outage();
            let (call, interrupted) = head.admit_stream(on_outage).await?;
            Ok(until(interrupted, handler(call, body.into_stream(endpoint.request), on_outage)))
        }
        Handler::Authenticate => {
            let (request, _charge) = read(body, PUBLIC_BYTES).await?;
            let response = Box::pin(auth::authenticate(head.node, slot, info, decode(&request)?)).await?;
            Ok(Reply::One(grpc::encode(&response), None))
        }
    }
}

/// Fails `LeaseLeases` with a non-retryable code if it has no timeout and there is no leader. etcd lists leases without
/// a leader, so etcdctl sets no timeout, and would retry `Unavailable` for the whole outage.
fn refuse_endless_retries(head: &RequestHead<'_>, endpoint: &Endpoint) -> Result<()> {
    if head.timeout.is_none() && endpoint.method.request == "LeaseLeasesRequest" && head.node.is_leaderless() {
        trace::blame_server();
        let message = "etcdserver: no leader; listing leases needs a majority; run `drover status`";
        return Err(Error::new(Code::FailedPrecondition, message));
    }
    Ok(())
}

/// Waits until a large response can be charged to the memory budget. Its rows stay charged to `call` meanwhile, which
/// limits how many such responses can pile up.
async fn charged(call: &Call, message: Bytes) -> Result<Reply> {
    if message.len() <= SMALL_BYTES {
        return Ok(Reply::One(message, None));
    }
    match Box::pin(timeout_at(call.deadline, call.session.memory().wait_for_response(message.len()))).await {
        Ok(Ok(charge)) => Ok(Reply::One(message, Some(charge))),
        // The call may have written, so this must not look like a refusal.
        Ok(Err(_)) | Err(_) => Err(Error::TIMED_OUT),
    }
}

/// A call's request head: its headers and its connection, which are known before its body is read.
struct RequestHead<'a> {
    connection: &'a Connection,
    node: &'a Arc<Node>,
    headers: &'a HeaderMap,
    timeout: Option<Duration>,
}

impl RequestHead<'_> {
    async fn admit(&self, timeout: Option<Duration>) -> Result<Call> {
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let remaining = || deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let session = auth::session(&self.connection.slot, &self.connection.info, self.headers).await?;
        if self.node.is_leaderless() && self.requires_leader() {
            return Err(Error::NO_LEADER);
        }
        Ok(Call::new(self.node.stores.current(remaining()).await?, &session, remaining()))
    }

    /// Admits a stream in both directions. Also returns the future of [`Self::interrupted`].
    async fn admit_stream(&self, on_outage: OnOutage) -> Result<(Call, BoxFuture<'static, Error>)> {
        // As in etcd, a stream fails with `no leader` only if its client asked for that.
        let requires_leader = self.requires_leader();
        let reword = move |error: Error| if requires_leader { error } else { error.resumable() };
        let call = self.admit(None).await.map_err(reword)?;
        let interrupted = self.interrupted(&call, on_outage).map(reword).boxed();
        Ok((call, interrupted))
    }

    /// Only etcd's Go client is known to resume its watches. Its metadata identifies it, whereas a plain gRPC stub has
    /// the same user agent.
    fn on_outage(&self) -> OnOutage {
        let resumes = self.headers.contains_key("client-api-version");
        if resumes || self.requires_leader() { OnOutage::End } else { OnOutage::Wait }
    }

    fn requires_leader(&self) -> bool {
        ["hasleader", "grpc-metadata-hasleader"]
            .into_iter()
            .filter_map(|name| self.headers.get(name))
            .any(|value| value == "true")
    }

    /// Completes with an error when a stream or a blocking call must end. Clients resume a stream after `Unavailable`.
    fn interrupted(&self, call: &Call, on_outage: OnOutage) -> BoxFuture<'static, Error> {
        let node = Arc::clone(self.node);
        let stopping = self.connection.server.listener.stopping().child_token();
        let store = Arc::clone(&call.store);
        let caller = call.session.caller().clone();
        let requires_leader = self.requires_leader();
        let timeout = self.timeout;
        let revoked = async move {
            loop {
                let error = Error::from(caller.until_revoked(Operation::AUTHENTICATED).await);
                if !on_outage.outlasts(&error) {
                    return error;
                }
            }
        };
        async move {
            let expired = OptionFuture::from(timeout.map(sleep));
            tokio::select! {
                biased;
                () = stopping.cancelled() => Error::STOPPED,
                () = store.attachment.ended() => {
                    Error::new(Code::Unavailable, "etcdserver: the keyspace was detached; see `drover keyspace list`")
                }
                () = node.leader_lost(), if requires_leader => Error::NO_LEADER,
                Some(()) = expired => Error::new(Code::DeadlineExceeded, "context deadline exceeded"),
                error = revoked => error,
            }
        }
        .boxed()
    }
}

/// Ends `responses` after their first error, or with that of `interrupted`.
fn until(interrupted: BoxFuture<'static, Error>, responses: Responses<Bytes>) -> Reply {
    let mut open = Some((interrupted, responses));
    let responses = stream::poll_fn(move |cx| {
        let Some((interrupted, responses)) = &mut open else { return Poll::Ready(None) };
        let next = match interrupted.poll_unpin(cx) {
            Poll::Ready(error) => Some(Err(error)),
            Poll::Pending => std::task::ready!(responses.poll_next_unpin(cx)),
        };
        open.take_if(|_| !matches!(next, Some(Ok(_))));
        Poll::Ready(next)
    });
    Reply::Stream(responses.boxed())
}
