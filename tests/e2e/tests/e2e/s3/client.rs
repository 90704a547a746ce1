//! Sends unsigned requests exactly as they are written, each on its own connection.

use std::error::Error;

use drover_testkit::cluster::TIMEOUT;
use drover_tls::{Dialer, Protocol};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
type Headers<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone)]
pub struct Client {
    dialer: Dialer,
    address: String,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Client {
    /// The dialer's certificate names the user.
    pub fn new(dialer: Dialer, address: &str) -> Self {
        Self { dialer, address: address.to_owned() }
    }

    /// Returns the response with its body unread. `url` is an encoded path with any query, such as `/bucket/key?uploads`.
    pub async fn open(&self, method: &str, url: &str, headers: Headers<'_>, body: &[u8]) -> Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(url);
        let request = headers.iter().fold(request, |request, &(name, value)| request.header(name, value));
        let mut request = request.body(Full::new(Bytes::copy_from_slice(body)))?;
        request.headers_mut().entry("host").or_insert(self.address.parse()?);
        request.headers_mut().entry("content-length").or_insert(body.len().into());
        let stream = self.dialer.open(&self.address, Protocol::Http).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(tokio::time::timeout(3 * TIMEOUT, sender.send_request(request)).await??)
    }

    /// Fails only if the connection does.
    pub async fn try_send(
        &self,
        method: &str,
        url: &str,
        headers: Headers<'_>,
        body: impl AsRef<[u8]>,
    ) -> Result<Reply> {
        let (head, body) = self.open(method, url, headers, body.as_ref()).await?.into_parts();
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, body: body.collect().await?.to_bytes() })
    }

    pub async fn send(&self, method: &str, url: &str, headers: Headers<'_>, body: impl AsRef<[u8]>) -> Reply {
        self.try_send(method, url, headers, body).await.unwrap_or_else(|error| panic!("{method} {url}: {error}"))
    }

    /// Sends a request that must succeed.
    pub async fn ok(&self, method: &str, url: &str, headers: Headers<'_>, body: impl AsRef<[u8]>) -> Reply {
        let reply = self.send(method, url, headers, body).await;
        assert!(reply.status < 300, "{method} {url}: {} {}", reply.status, reply.text());
        reply
    }

    /// Stores an object or a part, or creates a bucket.
    pub async fn put(&self, url: &str, body: impl AsRef<[u8]>) -> Reply {
        self.ok("PUT", url, &[], body).await
    }

    pub async fn get(&self, url: &str) -> Reply {
        self.ok("GET", url, &[], "").await
    }

    /// Starts a multipart upload, and returns `path?uploadId=ID`.
    pub async fn start_upload(&self, path: &str, headers: Headers<'_>) -> String {
        format!("{path}?uploadId={}", self.ok("POST", &format!("{path}?uploads"), headers, "").await.all("UploadId")[0])
    }
}

impl Reply {
    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap_or("(binary)")
    }

    /// Empty if the header is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| str::from_utf8(value.as_bytes()).unwrap())
    }

    /// With its quotes.
    pub fn etag(&self) -> &str {
        self.header("etag")
    }

    /// The escaped content of each XML element called `name`.
    pub fn all(&self, name: &str) -> Vec<&str> {
        let open = format!("<{name}>");
        let close = format!("</{name}>");
        self.text().split(&open).skip(1).map(|rest| rest.split_once(&close).unwrap().0).collect()
    }

    /// The error's code, such as `NoSuchKey`. Empty if there is none.
    pub fn code(&self) -> &str {
        self.all("Code").first().unwrap_or(&"")
    }
}
