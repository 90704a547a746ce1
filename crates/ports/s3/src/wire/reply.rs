//! A response, before the port charges and sends it.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use hyper::http::response::Builder;
use tokio::time::timeout;

use super::checksum;
use super::xml::{DECLARATION, Xml};
use crate::error::{Error, Result};
use crate::store::Digests;

/// How often a pending reply sends a space, so that the client does not time out.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

pub(crate) struct Reply {
    pub head: Builder,
    pub content: Content,
}

pub(crate) enum Content {
    Text(String),
    /// A streamed body, whose source charges its memory. An error breaks the connection.
    Data(BoxStream<'static, Result<Bytes>>),
}

impl Reply {
    pub fn new(status: u16) -> Self {
        Self::with_id(status, &request_id())
    }

    /// An error response. `resource` is the path of the request.
    pub fn failure(error: &Error, resource: &str) -> Self {
        let id = request_id();
        Self::with_id(error.status, &id).xml(Xml::failure(error, resource, &id))
    }

    /// Sends 200 at once, white space while `call` runs, and then its XML or its error.
    pub fn pending(call: BoxFuture<'static, Result<Self>>, resource: String) -> Self {
        let late = move |error: Error| error.late().map(|late| Self::failure(&late, &resource)).ok_or(error);
        let rest = stream::try_unfold(Some(call.map(|result| result.or_else(late))), |call| async move {
            let Some(mut call) = call else { return Ok(None) };
            let Ok(result) = timeout(KEEP_ALIVE, &mut call).await else { return Ok(Some((" ".into(), Some(call)))) };
            match result?.content {
                Content::Text(xml) => Ok(Some((Bytes::from(xml).slice(DECLARATION.len()..), None))),
                Content::Data(_) => unreachable!("a long call returns XML"),
            }
        });
        // XML allows no white space before its declaration.
        let content = Content::Data(stream::iter([Ok(DECLARATION.into())]).chain(rest).boxed());
        Self { content, ..Self::new(200).xml(String::new()) }
    }

    fn with_id(status: u16, id: &str) -> Self {
        Self {
            head: Builder::new().status(status).header("x-amz-request-id", id),
            content: Content::Text(String::new()),
        }
    }

    fn xml(self, text: String) -> Self {
        Self { content: Content::Text(text), ..self.header("content-type", "application/xml") }
    }

    pub fn header(self, name: &str, value: impl AsRef<[u8]>) -> Self {
        Self { head: self.head.header(name, value.as_ref()), ..self }
    }

    pub fn modified(self, ms: u64) -> Self {
        self.date("last-modified", ms)
    }

    /// Says when which lifecycle rule aborts an upload.
    pub fn abort_date(self, abort: Option<(u64, String)>) -> Self {
        let Some((due_ms, rule)) = abort else { return self };
        // Clients cannot parse a date after the year 9999.
        self.date("x-amz-abort-date", due_ms.min(253_402_214_400_000)).header("x-amz-abort-rule-id", rule)
    }

    fn date(self, name: &str, ms: u64) -> Self {
        self.header(name, super::time(ms).format("%a, %d %b %Y %H:%M:%S GMT").to_string())
    }

    pub fn etag(self, digests: &Digests) -> Self {
        self.header("etag", format!("\"{}\"", digests.etag))
    }

    /// An object's checksum, with its type.
    pub fn checksum(self, digests: &Digests) -> Self {
        let Some(kind) = &digests.checksum else { return self };
        self.checksum_value(digests).header(checksum::TYPE, checksum::type_name(kind))
    }

    pub fn checksum_value(self, digests: &Digests) -> Self {
        let Some((checksum, text)) = checksum::text(digests) else { return self };
        self.header(&format!("x-amz-checksum-{}", checksum.algorithm), text)
    }
}

impl From<&mut Xml> for Reply {
    fn from(xml: &mut Xml) -> Self {
        Self::new(200).xml(xml.finish())
    }
}

fn request_id() -> String {
    format!("{:016X}", rand::random::<u64>())
}
