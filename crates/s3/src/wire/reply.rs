//! A response, before the port charges and sends it.

use bytes::Bytes;
use futures::stream::BoxStream;
use hyper::http::response::Builder;

use super::checksum;
use super::xml::Xml;
use crate::error::Error;
use crate::store::{self, Digests};

pub(crate) struct Reply {
    pub head: Builder,
    pub content: Content,
}

pub(crate) enum Content {
    Text(String),
    /// Needs a `Content-Length`.
    Data(BoxStream<'static, store::Result<Bytes>>),
}

impl Reply {
    pub fn new(status: u16) -> Self {
        Self::with_id(status, &request_id())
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
        self.header("last-modified", super::time(ms).format("%a, %d %b %Y %H:%M:%S GMT").to_string())
    }

    pub fn etag(self, digests: &Digests) -> Self {
        self.header("etag", format!("\"{}\"", digests.etag))
    }

    pub fn checksum(self, digests: &Digests) -> Self {
        let Some((checksum, text)) = checksum::text(digests) else { return self };
        self.header(&format!("x-amz-checksum-{}", checksum.algorithm), text)
            .header(checksum::TYPE, checksum::type_name(checksum))
    }
}

impl From<&mut Xml> for Reply {
    fn from(xml: &mut Xml) -> Self {
        Self::new(200).xml(xml.finish())
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        let id = request_id();
        Self::with_id(error.status, &id).xml(Xml::failure(&error, &id))
    }
}

fn request_id() -> String {
    format!("{:016X}", rand::random::<u64>())
}
