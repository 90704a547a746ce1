//! HTTP requests to a node's admin port.

use std::time::Duration;

use drover_tls::{Dialer, Protocol};
use http_body_util::BodyExt;
use hyper::header::HOST;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio_util::task::AbortOnDropHandle;

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpResponse {
    /// Status code.
    pub status: u16,
    /// Body, with invalid UTF-8 replaced.
    pub body: String,
}

/// Sends a GET request for `path` to `address` (`host:port`).
///
/// # Errors
/// If no valid HTTP response arrives within five seconds.
pub async fn get(address: &str, path: &str) -> std::io::Result<HttpResponse> {
    get_with(&Dialer::default(), address, path).await
}

/// Like [`get`], through `dialer`.
///
/// # Errors
/// As [`get`].
pub async fn get_with(dialer: &Dialer, address: &str, path: &str) -> std::io::Result<HttpResponse> {
    let get = Request::get(path).body(String::new()).map_err(std::io::Error::other)?;
    let response = tokio::time::timeout(Duration::from_secs(5), request(dialer, address, get)).await??;
    Ok(HttpResponse { status: response.status().as_u16(), body: response.into_body() })
}

/// Sends a request, whose URI is a path, to `address`. Adds `Host` if it is missing.
///
/// # Errors
/// If no valid HTTP response arrives within [`TIMEOUT`](super::TIMEOUT).
pub async fn request(
    dialer: &Dialer,
    address: &str,
    mut request: Request<String>,
) -> std::io::Result<Response<String>> {
    let call = async {
        request.headers_mut().entry(HOST).or_insert(address.parse()?);
        let stream = TokioIo::new(dialer.open(address, Protocol::Http).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        anyhow::Ok(Response::from_parts(head, String::from_utf8_lossy(&body).into_owned()))
    };
    tokio::time::timeout(super::TIMEOUT, call).await?.map_err(|error| std::io::Error::other(format!("{error:#}")))
}
