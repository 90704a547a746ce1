//! HTTP requests to a node's admin port.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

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
    let call = async {
        let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
        let response = client.get(format!("http://{address}{path}").parse()?).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        anyhow::Ok(HttpResponse { status, body: String::from_utf8_lossy(&body).into_owned() })
    };
    tokio::time::timeout(Duration::from_secs(5), call)
        .await?
        .map_err(|error| std::io::Error::other(format!("{error:#}")))
}
