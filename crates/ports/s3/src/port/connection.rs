//! Serves one socket, and takes each request to its operation.

use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_aws::signature::{self, Authenticated};
use drover_front::Connection as Slot;
use drover_front::trace::{self, Command, RequestResult};
use drover_guards::{self as guards, Guard};
use drover_kit::socket::{ConnectionInfo, Flow, Inbound, Outbound, Version, serve_http};
use drover_tls::Protocol;
use drover_types::protocols::S3;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_SECURITY_POLICY, EXPECT, USER_AGENT, X_CONTENT_TYPE_OPTIONS};
use hyper::{Method, Request, Response};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{PREFLIGHT, Server, UNKNOWN};
use crate::body::Body;
use crate::error::{Error, Result};
use crate::operations::{Call, Operation};
use crate::wire::head::RequestHead;
use crate::wire::link::{Link, check_coverage};
use crate::wire::reply::{Content, Reply};
use crate::wire::{cors, supported};

/// How long a copy that has passed its checks may run before the port sends the status 200.
const MAX_SILENCE: Duration = Duration::from_secs(5);

struct Connection {
    server: Arc<Server>,
    slot: Arc<Slot>,
    flow: Arc<Flow>,
    info: Arc<ConnectionInfo>,
}

/// What a running request tells its response, which may start before the request ends.
#[derive(Default)]
struct Progress {
    /// See [`Call::accepted`].
    accepted: Notify,
    /// Set for a request from a browser. Empty unless a CORS rule allows it.
    cors: OnceLock<cors::Headers>,
}

pub(super) async fn serve(server: Arc<Server>, socket: TcpStream, slot: Slot, stop: CancellationToken) {
    let flow = Flow::new(&slot, &server.http);
    let slot = Arc::new(slot);
    let shared = Arc::clone(&server);
    let is_needed = || shared.storage.cached().is_some_and(|(_, storage)| storage.downloads.is_starved());
    let serving = pin!(async {
        let opening = timeout(server.http.handshake_timeout, server.acceptor.accept(socket, Protocol::Http));
        let Some(opened) = stop.run_until_cancelled(opening).await else { return Ok(()) };
        let (stream, info) = opened.inspect_err(|_| slot.record_close("handshake_timeout"))??;
        let _counted = (!info.is_tls).then(|| server.metrics.tls.plaintext());
        let connection = Connection { server, slot: Arc::clone(&slot), flow: Arc::clone(&flow), info };
        // Send header names in lower case, because SDKs expose the names of user metadata exactly as they arrive.
        serve_http(Box::new(stream), Version::Http1LowerCase, Box::new(Router(Arc::new(connection))), stop).await
    });
    tokio::select! {
        () = flow.supervise(&slot, serving) => {}
        () = flow.stalls_while(is_needed) => slot.record_close("slow_client"),
    }
}

struct Router(Arc<Connection>);

impl drover_kit::socket::Service for Router {
    fn call(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Outbound>> {
        Box::pin(Arc::clone(&self.0).respond(request))
    }
}

impl Connection {
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Response<Outbound> {
        let expects_continue = request.headers().contains_key(EXPECT);
        let progress = Arc::new(Progress::default());
        let url = request.uri().clone();
        let mut call = Box::pin(Arc::clone(&self).answer(request, Arc::clone(&progress)));
        let (mut reply, has_read) = tokio::select! {
            biased;
            (result, has_read) = &mut call => (result.unwrap_or_else(|error| Reply::failure(&error, url.path())), has_read),
            () = progress.accepted.notified().then(|()| sleep(MAX_SILENCE)) => {
                (Reply::pending(call.map(|(result, _)| result).boxed(), url.path().to_owned()), false)
            }
        };
        if let Some(headers) = progress.cors.get() {
            // Send `Vary` even without a rule, or a cache could reuse this response for an origin that has one.
            reply = reply.header("vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method");
            reply = headers.iter().fold(reply, |reply, (name, value)| reply.header(name, value));
        }
        // Close the connection if the body was never requested. Without a `100 Continue`, the client's next bytes could
        // be either the body or another request.
        self.send(if expects_continue && !has_read { reply.header("connection", "close") } else { reply }, url.path())
    }

    /// Runs and records a request. Also returns whether it read any of the body.
    async fn answer(self: Arc<Self>, request: Request<Incoming>, progress: Arc<Progress>) -> (Result<Reply>, bool) {
        let (parts, body) = request.into_parts();
        let mut body = Inbound::new(Arc::clone(&self.flow), body);
        body.linger();
        self.slot.name_client(|| Some(parts.headers.get(USER_AGENT)?.as_bytes()));
        let routed = RequestHead::parse(parts, &self.server.domains).and_then(|head| {
            let operation = (head.parts.method != Method::OPTIONS).then(|| Operation::find(&head)).transpose()?;
            Ok((operation, head))
        });
        let name = routed.as_ref().map_or(UNKNOWN, |(operation, _)| operation.map_or(PREFLIGHT, |it| it.name));
        let timer = self.server.time(name);
        let mut command = Command::start(self.slot.memory(), S3.name, name);
        let result = match routed {
            Ok((operation, head)) => command.run(pin!(self.run(operation, head, &mut body, &progress))).await,
            Err(error) => Err(error),
        };
        command.finish(result.as_ref().map_or_else(|error| error.result, |_| RequestResult::Ok));
        (result.inspect_err(|error| timer.fail(error.code)), body.has_parts())
    }

    /// Runs `operation`, or answers a preflight if there is none.
    async fn run(
        &self,
        operation: Option<&Operation>,
        mut head: RequestHead,
        inbound: &mut Inbound,
        progress: &Progress,
    ) -> Result<Reply> {
        let how = "an https:// endpoint, and the cluster's ca.crt as AWS_CA_BUNDLE";
        self.server.acceptor.check_transport(&self.info, how)?;
        let mut info = ConnectionInfo::clone(&self.info);
        if self.server.browsers.is_browser(&head, info.is_tls) && guards::on(Guard::PagesConfined) {
            let headers = Box::pin(self.admit_browser(&head)).await?;
            progress.cors.get_or_init(|| headers);
            // Require a signature, because any page can use the browser's client certificate.
            info.subject = None;
        }
        let Some(operation) = operation else { return preflight(&head, progress) };
        let audit = |_: &_| self.slot.record_failed_login(info.remote, None, "the link is malformed or has expired");
        let link = match Link::is_in(&head) {
            true => Link::parse(&head, self.slot.cluster_time().await?).inspect_err(audit)?,
            false => None,
        };
        if link.is_some() && signature::is_verified(&head.parts, &info) {
            check_coverage(&head).inspect_err(audit)?;
        }
        let link = link.as_ref().map(|link| link as &dyn signature::Version2);
        let Authenticated { session, payload, chunks, .. } =
            signature::authenticate(&head.parts, link, &self.slot, &info).await?;
        if !head.bucket.is_empty() {
            trace::key(format!("{}/{}", head.bucket, head.key).as_bytes());
        }
        head.adopt_parameters()?;
        supported::check(&head, operation.takes_conditions)?;
        let body = Body::new(&head, inbound, payload, chunks)?;
        let (attachment, storage) = self.server.storage.current(None).await?;
        let user = &attachment.bind(&session);
        let max_object_bytes = self.server.max_object_bytes;
        let is_tls = info.is_tls;
        let accepted = &progress.accepted;
        operation.run(Call { head: &head, body, user, storage: &storage, max_object_bytes, is_tls, accepted }).await
    }

    /// Returns the CORS headers for a browser's request. A node that verifies no signatures refuses it, because any
    /// page could otherwise use the browser's network access.
    async fn admit_browser(&self, head: &RequestHead) -> Result<cors::Headers> {
        if !self.info.enforces {
            let why = "a node without TLS refuses web pages; omit Origin, Sec-Fetch-Site and Accept-Language, or, for \
                       Node's fetch, add the host's name to s3.domains";
            return Err(Error::refused(403, "AccessDenied", why));
        }
        if head.header("origin").is_none() {
            return Ok(Vec::new());
        }
        let rules = match self.server.storage.existing(None).await {
            Ok(Some((_, storage))) => storage.cors_rules(&head.bucket).await,
            Ok(None) => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        };
        // The caller is not authenticated yet, so it gets no details about the cluster.
        let message = "cannot read the bucket's CORS rules; nothing was changed";
        let rules = rules.map_err(|error| Error { message: message.into(), ..Error::from(error) })?;
        Ok(cors::evaluate(&rules, head).unwrap_or_default())
    }

    fn send(&self, Reply { mut head, content }: Reply, resource: &str) -> Response<Outbound> {
        if guards::on(Guard::PagesConfined) {
            head = head.header(X_CONTENT_TYPE_OPTIONS, "nosniff").header(CONTENT_SECURITY_POLICY, "sandbox");
        }
        head.body(self.charge(content)).unwrap_or_else(|error| {
            let error = Error::new(500, "InternalError", &format!("a stored header is invalid: {error}"));
            self.send(Reply::failure(&error, resource), resource)
        })
    }

    fn charge(&self, content: Content) -> Outbound {
        let flow = Arc::clone(&self.flow);
        match content {
            Content::Text(text) => {
                // The response is already in memory, so charge it without waiting. If that exceeds the budget, later
                // requests are held back.
                let charge = self.slot.memory().charge_computed_response(text.capacity());
                Full::new(flow.charge(text.into(), Some(charge))).map_err(|never| match never {}).boxed_unsync()
            }
            Content::Data(data) => {
                let slot = Arc::clone(&self.slot);
                BodyExt::boxed_unsync(StreamBody::new(data.map(move |bytes| match bytes {
                    Ok(bytes) => Ok(Frame::data(flow.chunk(bytes, Vec::new()))),
                    // The status is sent, so only a broken connection can tell the client.
                    Err(error) => {
                        slot.record_close("failed_download");
                        Err(io::Error::other(error.message).into())
                    }
                })))
            }
        }
    }
}

/// Answers an `OPTIONS` request. It is anonymous, so its refusal does not show whether the bucket exists.
fn preflight(head: &RequestHead, progress: &Progress) -> Result<Reply> {
    if head.header("origin").is_none() || head.header("access-control-request-method").is_none() {
        return Err(Error::bad("BadRequest", "OPTIONS needs the headers Origin and Access-Control-Request-Method"));
    }
    if progress.cors.get().is_none_or(Vec::is_empty) {
        return Err(Error::refused(403, "AccessForbidden", "no CORS rule allows this origin, method and headers"));
    }
    Ok(Reply::new(200))
}
