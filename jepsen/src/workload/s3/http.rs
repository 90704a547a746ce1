//! Unsigned requests, and what each failure proves.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Error, Reason};
use drover_workloads::unexpected_value;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Longer than the nodes' deadlines for the steps of a put and the settling that follows, so that the history has their
/// errors.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A complete response.
pub struct Response {
    pub status: u16,
    /// Empty if the header is absent.
    pub etag: String,
    pub body: Bytes,
}

impl Response {
    /// The error's code. Empty if there is none.
    pub fn code(&self) -> &str {
        let code = || Some(str::from_utf8(&self.body).ok()?.split_once("<Code>")?.1.split_once('<')?.0);
        code().unwrap_or_default()
    }

    pub fn error(&self) -> Error {
        let message = format!("{} {}", self.status, String::from_utf8_lossy(&self.body));
        match self.code() {
            "OutcomeUnknown" => Error::unknown(Reason::TimeoutIndefinite, message),
            "ServiceUnavailable" | "SlowDown" | "RequestTimeout" => Error::definite(Reason::Unavailable, message),
            "DiskFull" => Error::definite(Reason::DiskFull, message),
            // Also definite, but no fault explains a missing bucket, an invalid request or an internal error.
            _ => unexpected_value(message.as_bytes()),
        }
    }
}

/// Uses a new connection, so that a dead node is a definite failure.
pub async fn send(
    address: &str,
    method: &str,
    path: &str,
    header: Option<(&str, String)>,
    body: Bytes,
) -> Result<Response, Error> {
    let stream = async { timeout(TIMEOUT, TcpStream::connect(address)).await? }.await;
    let stream = stream.map_err(|error| Error::definite(Reason::Unavailable, format!("{address}: {error}")))?;
    let mut request = Request::builder().method(method).uri(format!("/{path}")).header("host", address);
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    let request = request.body(Full::new(body)).expect("the request is well-formed");
    let response = async { timeout(TIMEOUT, exchange(stream, request)).await? }.await;
    response.map_err(|error| Error::unknown(Reason::TimeoutIndefinite, format!("{address}: {error:#}")))
}

async fn exchange(stream: TcpStream, request: Request<Full<Bytes>>) -> anyhow::Result<Response> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let etag = head.headers.get("etag").and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned();
    Ok(Response { status: head.status.as_u16(), etag, body: body.collect().await?.to_bytes() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_error_code_leaves_the_outcome_unknown() {
        for code in ["ServiceUnavailable", "SlowDown", "InternalError", "OutcomeUnknown", "DiskFull", "InvalidRequest"]
        {
            let body = format!("<Error><Code>{code}</Code></Error>").into();
            let error = Response { status: 400, etag: String::new(), body }.error();
            assert_eq!(error.is_unknown(), code == "OutcomeUnknown", "{code}");
        }
    }
}
