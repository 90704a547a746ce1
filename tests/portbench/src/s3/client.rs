//! One HTTP/1.1 connection whose requests have Signature Version 4, which here does not cover their bodies.

use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use ring::digest::{SHA256, digest};
use ring::hmac::{self, HMAC_SHA256, Key};
use tokio::net::TcpStream;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";

pub struct Client {
    sender: SendRequest<Full<Bytes>>,
    address: String,
    access_key: String,
    /// When it connected. Servers accept that for 15 minutes.
    time: String,
    scope: String,
    signing_key: Key,
}

impl Client {
    pub async fn connect(address: &str, access_key: &str, secret_key: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        // Its error reaches the request in flight.
        tokio::spawn(driver);
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
        let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
        let derive = |key: Key, part: &str| Key::new(HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        let signing_key = scope.split('/').fold(Key::new(HMAC_SHA256, format!("AWS4{secret_key}").as_bytes()), derive);
        Ok(Self { sender, address: address.to_owned(), access_key: access_key.to_owned(), time, scope, signing_key })
    }

    /// Fails unless the status is 200. The target must be encoded, with its parameters in order.
    pub async fn send(&mut self, method: Method, target: &str, body: Bytes) -> Result<Response<Incoming>> {
        let request = Request::builder()
            .method(&method)
            .uri(target)
            .header("host", &self.address)
            .header("content-length", body.len())
            .header("x-amz-content-sha256", PAYLOAD)
            .header("x-amz-date", &self.time)
            .header("authorization", self.authorization(&method, target))
            .body(Full::new(body))?;
        self.sender.ready().await?;
        let response = self.sender.send_request(request).await.with_context(|| format!("{method} {target}"))?;
        match response.status() {
            StatusCode::OK => Ok(response),
            status => bail!("{method} {target}: {status}: {}", text(response).await?),
        }
    }

    fn authorization(&self, method: &Method, target: &str) -> String {
        let Self { address, access_key, time, scope, .. } = self;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = format!("host:{address}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n");
        let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED_HEADERS}\n{PAYLOAD}");
        let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex(digest(&SHA256, canonical.as_bytes())));
        let signature = hex(hmac::sign(&self.signing_key, signed.as_bytes()));
        format!("{ALGORITHM} Credential={access_key}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}")
    }
}

pub async fn text(response: Response<Incoming>) -> Result<String> {
    Ok(String::from_utf8(response.collect().await?.to_bytes().into())?)
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    format!("{:x}", Bytes::copy_from_slice(bytes.as_ref()))
}
