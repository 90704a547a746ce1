//! Serves one socket, and takes each request to its service.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use drover_front::trace::{self, Command, RequestResult};
use drover_front::{Connection as Slot, Session};
use drover_kit::socket::{ConnectionInfo, Flow, Inbound, Outbound, Version, serve_http};
use drover_tls::Protocol;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::USER_AGENT;
use hyper::{Request, Response};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::body::{Body, Format, Upload};
use crate::head::{RequestHead, session_token};
use crate::hosted::HostedApi;
use crate::signature::{Pending, check_link, names_access_key};
use crate::{Call, Dialect, Error, Reply, Result, Server, body, kombu, repeat, response};

struct Connection {
    server: Arc<Server>,
    slot: Arc<Slot>,
    flow: Arc<Flow>,
    info: Arc<ConnectionInfo>,
    /// A child of the server's token, so that connections share no lock.
    stopping: CancellationToken,
    /// Whether it has sent a valid signature.
    has_signed: AtomicBool,
}

/// The state of authentication after the headers have been read.
enum Login<'a> {
    Complete(Session),
    /// The request is signed with an access key, and the signature can be verified only with the body.
    Signed(Dialect, Box<Pending<'a>>),
}

pub(crate) async fn serve(server: Arc<Server>, socket: TcpStream, slot: Slot) {
    let flow = Flow::new(&slot, &server.http);
    let slot = Arc::new(slot);
    let serving = pin!(async {
        let stop = server.listener.stopping().child_token();
        let opening = timeout(server.http.handshake_timeout, server.acceptor.accept(socket, Protocol::Http));
        let Some(opened) = stop.run_until_cancelled(opening).await else { return Ok(()) };
        let (stream, info) = opened.inspect_err(|_| slot.record_close("handshake_timeout"))??;
        let _counted = (!info.is_tls).then(|| server.metrics.tls.plaintext());
        let stopping = stop.clone();
        let has_signed = AtomicBool::new(false);
        let connection =
            Connection { server, slot: Arc::clone(&slot), flow: Arc::clone(&flow), info, stopping, has_signed };
        serve_http(Box::new(stream), Version::Http1, Box::new(Router(Arc::new(connection))), stop).await
    });
    flow.supervise(&slot, serving).await;
}

struct Router(Arc<Connection>);

impl drover_kit::socket::Service for Router {
    fn call(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Outbound>> {
        let connection = Arc::clone(&self.0);
        let (head, body) = request.into_parts();
        let mut body = Inbound::new(Arc::clone(&connection.flow), body);
        body.linger();
        Box::pin(async move { connection.respond(&RequestHead(head), body).await.map(|text| connection.charge(text)) })
    }
}

impl Connection {
    async fn respond(&self, head: &RequestHead, body: Inbound) -> Response<Vec<u8>> {
        self.slot.name_client(|| Some(head.0.headers.get(USER_AGENT)?.as_bytes()));
        let (dialect, operation) = match head.target() {
            Ok(target) => target,
            Err(_) if head.expects_xml() => {
                let response = self.traced(Dialect::Sqs, Box::pin(self.run_query(head, body)).as_mut()).await;
                return response.unwrap_or_else(|error| response::xml_failure(&error));
            }
            Err(_) if head.is_probe() => return response::greeting(),
            Err(error) => return response::failure(Dialect::DynamoDb, &error),
        };
        let api = match self.api(dialect) {
            Ok(api) => api,
            Err(error) => return response::failure(dialect, &error),
        };
        let is_kombu = kombu::is_poll(head, operation);
        let (operation, timer) = api.start(operation, &self.server.metrics);
        let run = pin!(self.run(api, operation, head, body));
        let run = pin!(async move { if is_kombu { kombu::in_time(run).await } else { run.await } });
        match self.traced(dialect, run).await {
            Ok(reply) => response::success(reply),
            Err(error) => {
                timer.fail(error.name(dialect));
                if is_kombu && (error.status(dialect) >= 500 || error.name(dialect) == "DiskFullException") {
                    return response::success(Reply::empty());
                }
                response::failure(dialect, &error)
            }
        }
    }

    async fn traced<T>(&self, dialect: Dialect, work: Pin<&mut impl Future<Output = Result<T>>>) -> Result<T> {
        let mut command = Command::start(self.slot.memory(), dialect.protocol(), "");
        let result = command.run(work).await;
        command.finish(result.as_ref().map_or_else(Error::result, |_| RequestResult::Ok));
        result
    }

    fn api(&self, dialect: Dialect) -> Result<&HostedApi> {
        self.server.apis.iter().find(|api| api.dialect == dialect).ok_or_else(|| Error::unsupported(dialect.protocol()))
    }

    async fn run(
        &self,
        api: &HostedApi,
        operation: Result<&'static str>,
        head: &RequestHead,
        body: Inbound,
    ) -> Result<Reply> {
        trace::describe(operation.as_ref().unwrap_or(&""), &[], false);
        let login = self.log_in(api.dialect, head).await?;
        let operation = operation?;
        let (session, mut body) = self.read(login, head, body, Format::Json(api.bulky)).await?;
        if kombu::is_poll(head, operation) {
            kombu::shorten_wait(&mut body.members);
        }
        self.call(api, operation, head, session, body).await
    }

    /// Runs a request of SQS's query protocol. Its operation is named in the form, so metrics count a failure to read
    /// that under the operation `unknown`.
    async fn run_query(&self, head: &RequestHead, body: Inbound) -> Result<Response<Vec<u8>>> {
        let api = self.api(Dialect::Sqs)?;
        let read = self.read_form(head, body).await;
        let action = read.as_ref().ok().and_then(|(_, body)| body.members.get("Action")?.as_str());
        let (operation, timer) = api.start(action.unwrap_or_default(), &self.server.metrics);
        let run = async {
            let (session, body) = read?;
            let operation = operation?;
            trace::describe(operation, &[], false);
            Ok(response::xml_success(operation, self.call(api, operation, head, session, body).await?))
        };
        run.await.inspect_err(|error: &Error| timer.fail(error.name(Dialect::Sqs)))
    }

    async fn read_form(&self, head: &RequestHead, body: Inbound) -> Result<(Session, Body<'_>)> {
        let login = self.log_in(Dialect::Sqs, head).await?;
        let (session, body) = self.read(login, head, body, Format::Form(head.0.uri.clone())).await?;
        if !body.members.contains_key("Action") {
            return Err(Error::new(
                "MissingAction",
                "a form needs the parameter Action, and JSON an X-Amz-Target header",
            ));
        }
        Ok((session, body))
    }

    async fn call(
        &self,
        api: &HostedApi,
        operation: &'static str,
        head: &RequestHead,
        session: Session,
        body: Body<'_>,
    ) -> Result<Reply> {
        let body = body.members;
        let endpoint = head.endpoint(self.info.is_tls)?;
        let trace = head.trace();
        let (attachment, service) = api.service.current(None).await?;
        let session = attachment.bind(&session);
        let region = head.region();
        let stopping = self.stopping.clone();
        let echo = self.server.echo;
        let result = service.call(Call { operation, body, session, endpoint, region, trace, stopping, echo }).await;
        if repeat::is_harmless(operation) { result.map_err(repeat::allow) } else { result }
    }

    async fn read(
        &self,
        login: Login<'_>,
        head: &RequestHead,
        body: Inbound,
        format: Format,
    ) -> Result<(Session, Body<'_>)> {
        let limiter = &self.server.limiter;
        let memory = self.slot.memory();
        let (session, upload) = match login {
            Login::Complete(session) => (session, Upload::read(head, body, limiter, memory).await?),
            Login::Signed(dialect, pending) => Box::pin(self.read_signed(dialect, *pending, head, body)).await?,
        };
        Ok((session, body::decode(head, upload, format, limiter, memory).await?))
    }

    async fn read_signed(
        &self,
        dialect: Dialect,
        pending: Pending<'_>,
        head: &RequestHead,
        body: Inbound,
    ) -> Result<(Session, Upload<'_>)> {
        let limiter = &self.server.limiter;
        let memory = self.slot.memory();
        if self.has_signed.load(Ordering::Relaxed) {
            let mut upload = Upload::read(head, body, limiter, memory).await?;
            let (session, _) =
                pending.finish(&upload.digest().await?).await.map_err(|error| error.in_dialect(dialect))?;
            return Ok((session, upload));
        }
        let (text, digest) = body::read_unverified(head, body, &self.server.unverified).await?;
        let (session, _) = pending.finish(&digest).await.map_err(|error| error.in_dialect(dialect))?;
        self.has_signed.store(true, Ordering::Relaxed);
        Ok((session, Upload::admit(text, limiter, memory).await?))
    }

    async fn log_in<'a>(&'a self, dialect: Dialect, head: &'a RequestHead) -> Result<Login<'a>> {
        head.refuse_browser()?;
        self.server
            .acceptor
            .check_transport(&self.info, "an https:// endpoint, and the cluster's ca.crt as AWS_CA_BUNDLE")?;
        check_link(&head.0, &self.slot, &self.info).await.map_err(|error| error.in_dialect(dialect))?;
        let token = session_token(&head.0, self.info.enforces);
        if token.is_none() && names_access_key(&head.0) {
            let pending = Box::pin(Pending::start(&head.0, dialect.protocol(), &self.slot, &self.info)).await;
            return Ok(Login::Signed(dialect, Box::new(pending.map_err(|error| error.in_dialect(dialect))?)));
        }
        Ok(Login::Complete(self.authenticate(token).await?))
    }

    async fn authenticate(&self, token: Option<&[u8]>) -> Result<Session, drover_types::Error> {
        let credentials = match token {
            Some(token) => self.info.credentials().with_token(token),
            None => self.info.credentials(),
        };
        self.slot.log_in(credentials).await.map_err(|error| match error.is_unauthenticated() {
            // Replace Drover's usual message, which names headers and flags that AWS clients do not have.
            true => drover_types::Error::unauthenticated(
                "the Drover token or certificate is missing, unknown, expired or revoked; nothing was changed; set \
                 AWS_SESSION_TOKEN to the output of `drover token create`, or unset it and use a key from `drover \
                 access-key create`",
            ),
            false => error,
        })
    }

    /// Charges a response to the memory budget without waiting, since it is already in memory. If that exceeds the
    /// budget, later requests are held back.
    fn charge(&self, text: Vec<u8>) -> Outbound {
        let charge = self.slot.memory().charge_computed_response(text.capacity());
        Full::new(self.flow.charge(text.into(), Some(charge))).map_err(|never| match never {}).boxed_unsync()
    }
}
