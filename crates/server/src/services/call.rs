//! What the port passes to a generated service, and what comes back.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_front::budget::Charge;
use drover_front::{Answer, Caller, Front, Received, Session};
use drover_types::Error;
use drover_wire::{WireError, error_to_status};
use futures::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tonic::{Request, Response, Status};

use super::mask::{self, HasKeys};

/// The extension that the port attaches to a request.
pub struct Call {
    session: Option<Session>,
    /// The charge of the first message. Generated services do not hold on to later ones.
    pub received: OnceLock<Received>,
    /// Passes the charge of a unary response to the connection.
    pub response: Mutex<Option<Charge>>,
}

impl Call {
    pub fn new(session: Option<Session>) -> Arc<Self> {
        Arc::new(Self { session, received: OnceLock::new(), response: Mutex::default() })
    }
}

/// The session in a request's [`Call`]. A request without one is denied.
pub fn session_of<M>(request: &Request<M>) -> Result<Session, Status> {
    let session = request.extensions().get::<Arc<Call>>().and_then(|call| call.session.clone());
    let missing = || Error::unauthenticated("the request has no authenticated session; nothing was changed");
    session.ok_or_else(|| error_to_status(&missing()))
}

pub fn caller_of<M>(request: &Request<M>) -> Result<Caller, Status> {
    session_of(request).map(|session| session.caller().clone())
}

/// Runs a unary management call, and hides the keys that its caller may not read.
pub async fn masked<M, T: HasKeys, F: Future<Output = Result<T, Error>>>(
    front: &Front,
    request: Request<M>,
    method: impl FnOnce(M) -> F,
) -> Reply<T> {
    let caller = caller_of(&request)?;
    respond(mask::masked(&caller, front, method(request.into_inner())).await)
}

/// Runs a unary data call, and converts its answer with `encode`.
pub async fn execute<M, R>(request: Request<M>, encode: fn(Answer) -> Result<R, Error>) -> Reply<R>
where
    drover_front::Request: TryFrom<M, Error = WireError>,
{
    let session = session_of(&request)?;
    let (metadata, mut extensions, message) = request.into_parts();
    let answer = run(session, message.try_into(), grpc_timeout(&metadata), extensions.remove()).await;
    respond(answer.and_then(encode))
}

async fn run(
    session: Session,
    request: Result<drover_front::Request, WireError>,
    timeout: Option<Duration>,
    call: Option<Arc<Call>>,
) -> Result<Answer, Error> {
    let received = call.as_ref().and_then(|call| call.received.get().cloned());
    let reply = session.run_received(request?, timeout, received).await?;
    if let Some(call) = call {
        *call.response.lock() = reply.charge;
    }
    Ok(reply.answer)
}

pub type Reply<T> = Result<Response<T>, Status>;
pub type ReplyStream<T> = BoxStream<'static, Result<T, Status>>;

pub fn respond<T>(result: Result<T, Error>) -> Reply<T> {
    result.map(Response::new).map_err(|error| error_to_status(&error))
}

pub fn respond_stream<T>(
    result: Result<impl Stream<Item = Result<T, Error>> + Send + 'static, Error>,
) -> Reply<ReplyStream<T>> {
    respond(result.map(|items| items.map_err(|error| error_to_status(&error)).boxed()))
}

/// The shorter of a request's `timeout_ms` (0 if unset) and its gRPC timeout.
pub fn timeout_of<M>(request: &Request<M>, timeout_ms: u32) -> Option<Duration> {
    let requested = (timeout_ms != 0).then(|| Duration::from_millis(timeout_ms.into()));
    requested.into_iter().chain(grpc_timeout(request.metadata())).min()
}

/// The gRPC timeout of a request.
pub fn grpc_timeout(metadata: &tonic::metadata::MetadataMap) -> Option<Duration> {
    drover_kit::socket::grpc::timeout(metadata.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_no_port_authenticated_is_denied() {
        let mut probe = Request::new(());
        probe.extensions_mut().insert(Call::new(None));
        for request in [Request::new(()), probe] {
            assert_eq!(session_of(&request).err().unwrap().code(), tonic::Code::Unauthenticated);
        }
    }

    #[test]
    fn the_timeout_header_is_read_as_grpc_defines_it() {
        let table = [
            ("5S", Some(Duration::from_secs(5))),
            ("20m", Some(Duration::from_millis(20))),
            ("99999999n", Some(Duration::from_nanos(99_999_999))),
            ("1H", Some(Duration::from_secs(3_600))),
            ("123456789S", None),
            ("S", None),
            ("", None),
            ("5x", None),
            ("-5S", None),
            ("+5S", None),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3_600))),
        ];
        for (text, expect) in table {
            let mut metadata = tonic::metadata::MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap());
            assert_eq!(grpc_timeout(&metadata), expect, "{text}");
        }
        assert_eq!(grpc_timeout(&tonic::metadata::MetadataMap::new()), None);
    }
}
