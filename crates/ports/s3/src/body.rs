//! Reads a request's body, and verifies it against the length, checksums and signatures that its headers declare.

use bytes::Bytes;
use drover_aws::signature::{ChunkVerifier, Payload};
use drover_front::trace::{self, Phase};
use drover_front::{Memory, Received};
use drover_guards::{self as guards, Guard};
use drover_kit::socket::{Inbound, ReadError};
use ring::digest::{Context, SHA256};

use crate::error::{Error, Result};
use crate::store::{CHUNK_BYTES, Checksum, Digests, Writer};
use crate::wire::checksum::{self, Algorithm, Hasher};
use crate::wire::chunked::Decoder;
use crate::wire::document::Element;
use crate::wire::head::RequestHead;
use crate::wire::metadata::{AWS_CHUNKED, ENCODING};

/// The largest XML body that lists parts or keys.
pub(crate) const LONG_XML_BYTES: usize = 4 << 20;
/// The largest XML body of any other request. Longer documents are parsed on a blocking thread, so that they do not
/// delay other tasks.
pub(crate) const SHORT_XML_BYTES: usize = 64 << 10;

/// An unread body. The first read sends `100 Continue`.
pub(crate) struct Body<'a> {
    inbound: &'a mut Inbound,
    decoder: Option<Box<Decoder>>,
    /// The declared size, without any `aws-chunked` framing. hyper or the decoder enforces it.
    pub size: Option<u64>,
    /// The checksum from an `x-amz-checksum-*` header.
    pub checksum: Option<Checksum>,
    algorithm: Option<Algorithm>,
    trailer: Option<Algorithm>,
    etag: Option<String>,
    payload: Payload,
}

enum Sink<'a> {
    Store(&'a mut Writer),
    Text(&'a mut Vec<u8>),
}

impl<'a> Body<'a> {
    pub fn new(
        head: &RequestHead,
        inbound: &'a mut Inbound,
        payload: Payload,
        chunks: Option<ChunkVerifier>,
    ) -> Result<Self> {
        let trailer = head.header("x-amz-trailer").map(|name| {
            Algorithm::of_header(name).ok_or_else(|| Error::unsupported(format_args!("the trailer {name}")))
        });
        let trailer = trailer.transpose()?;
        let decoded_size = head.header_number("x-amz-decoded-content-length")?;
        let is_framed = decoded_size.is_some() && head.header(ENCODING).is_some_and(|list| list.contains(AWS_CHUNKED));
        let (size, decoder) = match payload {
            Payload::Chunked { has_trailer, .. } if has_trailer || trailer.is_none() => {
                (decoded_size, Some(Box::new(Decoder::new(decoded_size.ok_or_else(missing_length)?, chunks))))
            }
            _ if trailer.is_some() || is_framed => {
                return Err(Error::request("x-amz-content-sha256 must name the streaming mode of chunks and trailers"));
            }
            _ if head.parts.headers.contains_key("transfer-encoding") => (None, None),
            _ => (Some(head.header_number("content-length")?.unwrap_or(0)), None),
        };
        let checksum = checksum::given(head)?;
        let etag = checksum::given_etag(head)?;
        let mut body = Self { inbound, decoder, size, checksum, algorithm: trailer, trailer, etag, payload };
        body.compute(Algorithm::of(body.checksum.as_ref())?)?;
        body.compute(Algorithm::requested(head)?)?;
        Ok(body)
    }

    fn compute(&mut self, algorithm: Option<Algorithm>) -> Result<()> {
        match algorithm {
            Some(algorithm) if *self.algorithm.get_or_insert(algorithm) != algorithm => Err(checksum::several()),
            _ => Ok(()),
        }
    }

    /// Streams the body into `writer`, verifies it, and returns its digests. After an error, the writer must not
    /// publish what it has.
    pub async fn store(mut self, writer: &mut Writer) -> Result<Digests> {
        self.compute(Algorithm::of(writer.upload().and_then(|upload| upload.checksum.as_ref()))?)?;
        self.algorithm.get_or_insert(Algorithm::DEFAULT);
        // Count the transfer as blocked time, because its duration depends on the size and the client, not on the
        // port's health.
        let _transfer = trace::span(Phase::Blocked);
        // Any number of short bodies may wait for memory, so they wait unread. A longer one is requested at once: the
        // socket's buffers fill while it waits, which shortens its turn.
        if self.size <= Some(CHUNK_BYTES as u64) {
            writer.reserve(0).await?;
        }
        self.read(Sink::Store(writer)).await
    }

    /// Reads an XML document of up to `limit` bytes.
    pub async fn document(self, root: &'static str, limit: usize, memory: &Memory) -> Result<(Element, Received)> {
        let bytes = usize::try_from(self.size.ok_or_else(missing_length)?).unwrap_or(usize::MAX);
        if bytes > limit {
            return Err(ReadError::Oversized { bytes, limit }.into());
        }
        let charge = memory.receive(Element::memory_bytes(bytes))?;
        let mut text = Vec::with_capacity(bytes);
        self.read(Sink::Text(&mut text)).await?;
        let parse = move || Ok((Element::parse(&text, root)?, charge));
        if bytes <= SHORT_XML_BYTES {
            return parse();
        }
        tokio::task::spawn_blocking(parse).await.map_err(|error| Error::refused(500, "InternalError", error))?
    }

    async fn read(mut self, mut sink: Sink<'_>) -> Result<Digests> {
        let mut hasher = Hasher::new(self.algorithm);
        let mut unread = Bytes::new();
        let mut sha256 = matches!(self.payload, Payload::Sha256(_)).then(|| Context::new(&SHA256));
        while let Some(data) = self.next(&mut unread, &sink).await? {
            hasher.update(&data);
            if let Some(sha256) = &mut sha256 {
                sha256.update(&data);
            }
            match &mut sink {
                Sink::Store(writer) => writer.write(&data).await?,
                Sink::Text(text) => text.extend_from_slice(&data),
            }
        }
        let digests = hasher.finish();
        if guards::on(Guard::BodyVerified) {
            self.verify(&digests, sha256)?;
        }
        Ok(digests)
    }

    async fn next(&mut self, unread: &mut Bytes, sink: &Sink<'_>) -> Result<Option<Bytes>> {
        let blocks_others = || matches!(sink, Sink::Store(writer) if writer.blocks_others());
        let Some(decoder) = &mut self.decoder else { return Ok(self.inbound.next_part_with(blocks_others).await?) };
        loop {
            if let Some(data) = decoder.next(unread)? {
                return Ok(Some(data));
            }
            let Some(part) = self.inbound.next_part_with(blocks_others).await? else { return Ok(None) };
            *unread = part;
        }
    }

    fn verify(mut self, digests: &Digests, sha256: Option<Context>) -> Result<()> {
        let mismatch = |code, what| Err(Error::bad(code, format_args!("the body does not match its {what}")));
        let trailing = match &mut self.decoder {
            Some(decoder) => self.trailer.zip(decoder.finish(self.trailer.map(|algorithm| algorithm.header))?),
            None => None,
        };
        let trailing = trailing.map(|(algorithm, text)| algorithm.parse(text)).transpose()?;
        if let (Payload::Sha256(expected), Some(sha256)) = (self.payload, sha256)
            && sha256.finish().as_ref() != expected
        {
            return mismatch("XAmzContentSHA256Mismatch", "x-amz-content-sha256");
        }
        if self.etag.is_some_and(|etag| etag != digests.etag) {
            return mismatch("BadDigest", "Content-MD5");
        }
        if [self.checksum, trailing].iter().any(|given| given.is_some() && *given != digests.checksum) {
            return mismatch("BadDigest", "checksum");
        }
        Ok(())
    }
}

pub(crate) fn missing_length() -> Error {
    Error::refused(
        411,
        "MissingContentLength",
        "a body needs Content-Length, or x-amz-decoded-content-length for chunks",
    )
}
